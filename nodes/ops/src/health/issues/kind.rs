//! The parts of a row of the [table](super::table), and the macro that makes [`HealthIssueKind`] of the rows.

use serde::Serialize;
use zoneward_base::message::Text;

use super::{HealthIssue, HealthIssueKind, Severity};
use crate::i18n::alternatives::{CommandLeadIns, of_next};
use crate::i18n::next_commands;
use crate::notifications::channels::delivery_state::CaseRepeat;

pub const MINUTE_MS: u64 = 60_000;
pub const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The check of `doctor` that a kind belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthIssueArea {
    Zone,
    Service,
    Devices,
    Clock,
    Target,
    Source,
    Store,
    Home,
    Kit,
    Notices,
}

pub(super) struct Row {
    pub name: &'static str,
    pub severity: Severity,
    pub area: HealthIssueArea,
    /// It is advice on how the zone is set up, which may stand for months. All other kinds report an event.
    pub is_advice: bool,
    /// Only the node that has this problem lists it. That includes upgrade problems, which nodes of an earlier release
    /// do not know.
    pub is_local: bool,
    /// Its full sentence says when to run which of its two commands, so the second needs no comment.
    pub explains_choice: bool,
}

/// When a problem is notified.
pub(super) struct AlertTiming {
    wait_ms: u64,
    repeat: CaseRepeat,
    even_if_info: bool,
}

impl AlertTiming {
    pub const ONCE: Self = Self { repeat: CaseRepeat::Event, ..Self::after(0) };

    pub const fn after(wait_ms: u64) -> Self {
        Self { wait_ms, repeat: CaseRepeat::Often, even_if_info: false }
    }

    pub fn monthly(wait_ms: u64) -> Self {
        Self { repeat: CaseRepeat::Monthly, ..Self::after(wait_ms) }
    }

    pub fn even_if_info(self) -> Self {
        Self { even_if_info: true, ..self }
    }
}

/// A fact that can be redacted before a problem leaves the zone.
pub(super) trait PrivateText {
    fn replace_with(&mut self, instead: &'static str);
}

impl PrivateText for String {
    fn replace_with(&mut self, instead: &'static str) {
        instead.clone_into(self);
    }
}

impl PrivateText for Text {
    fn replace_with(&mut self, instead: &'static str) {
        *self = instead.into();
    }
}

impl<T: PrivateText> PrivateText for Option<T> {
    fn replace_with(&mut self, instead: &'static str) {
        if let Some(fact) = self {
            fact.replace_with(instead);
        }
    }
}

impl<T: PrivateText> PrivateText for Vec<T> {
    fn replace_with(&mut self, instead: &'static str) {
        self.iter_mut().for_each(|fact| fact.replace_with(instead));
    }
}

/// Defines [`HealthIssueKind`]. The first argument names the variables that rows may use besides their facts.
macro_rules! table {
    (
        $variables:tt
        kinds { $($kind:ident { $($fact:ident: $type:ty),* } = $head:tt $body:tt)* }
        levels { $($cause:ident { $($field:ident),* } $(of $source:ident)? = $cause_head:tt $cause_body:tt)* }
    ) => {
        /// The kind of a problem, with its facts. The subject is not repeated here.
        #[derive(Clone, Debug, PartialEq)]
        pub enum HealthIssueKind {
            /// A finding of the safety or availability rating.
            Level(RatingCause),
            $($kind { $($fact: $type),* },)*
        }

        impl HealthIssueKind {
            pub fn facts(&self) -> Value {
                match self {
                    $(Self::$kind { $($fact),* } => json!({ $((stringify!($fact)): $fact),* }),)*
                    $(Self::Level(RatingCause::$cause { $($field,)* $($source,)? .. }) => json!({
                        $((stringify!($field)): $field,)* $("path": show_path(&$source.path), "others": $source.others,)?
                    }),)*
                }
            }

            /// One of each kind, except those of the ratings. Facts vary with `n`.
            #[cfg(any(test, feature = "fixtures"))]
            pub fn examples(n: usize) -> Vec<Self> {
                vec![$(Self::$kind { $($fact: super::fixtures::Example::example(n)),* }),*]
            }
        }

        methods! {
            $variables
            $(Self::$kind { $($fact),* } = $head $body)*
            $(Self::Level(RatingCause::$cause { $($field,)* $($source,)? .. }) = $cause_head $cause_body)*
        }
    };
}

/// Makes a method of each column of the table.
macro_rules! methods {
    (
        ($subject:ident, $since_ms:ident, $text:ident, $me:ident, $sleeps:ident)
        $($kind:pat = ($name:literal, $severity:expr, $area:ident $(, $flag:ident)*) {
            $(if ($($case:tt)+) { text: $($case_sentence:expr),+; })*
            text: $($sentence:expr),+;
            $(full: $full:expr;)?
            $(commands: $commands:expr;)?
            $(choice: $choice:expr;)?
            $(notify: $pace:expr;)?
            $(private: [$($private:ident),+];)?
        })*
    ) => {
        // Most columns need only some of a row's facts.
        #[allow(unused_variables)]
        impl HealthIssueKind {
            pub(super) fn row(&self) -> Row {
                let plain = |name, severity, area| {
                    Row { name, severity, area, is_advice: false, is_local: false, explains_choice: false }
                };
                match self {
                    $($kind => Row { $($flag: true,)* ..plain($name, $severity, HealthIssueArea::$area) },)*
                }
            }

            pub(super) fn text(&self, $subject: &str, $since_ms: u64) -> Text {
                match self {
                    $($kind => $(if $($case)+ { t!($($case_sentence),+) } else)* { t!($($sentence),+) },)*
                }
            }

            /// Appends the commands to the result of [`Self::text`], if the row has the column `full`.
            pub(super) fn full_text(&self, $subject: &str, $text: Text) -> Text {
                match self {
                    $($kind => { $(let $text = $full;)? $text })*
                }
            }

            pub(super) fn own_commands(&self, $subject: &str) -> Vec<Text> {
                let mut all = Vec::new();
                match self {
                    $($kind => { $(all.extend($commands.into_iter().map(Text::from));)? })*
                }
                all
            }

            pub(super) fn own_choice(&self) -> Option<CommandLeadIns> {
                match self {
                    $($kind => None $(.or($choice))?,)*
                }
            }

            pub(super) fn pace(&self, $me: &str, $sleeps: &dyn Fn(&str) -> bool) -> Option<AlertTiming> {
                match self {
                    $($kind => None $(.or(Some($pace)))?,)*
                }
            }

            pub(super) fn replace_private(&mut self, instead: &'static str) {
                match self {
                    $($kind => { $($($private.replace_with(instead);)+)? })*
                }
            }
        }
    };
}

pub(super) use {methods, table};

impl HealthIssueKind {
    pub fn name(&self) -> &'static str {
        self.row().name
    }

    pub fn area(&self) -> HealthIssueArea {
        self.row().area
    }

    pub fn is_advice(&self) -> bool {
        self.row().is_advice
    }

    pub fn is_local(&self) -> bool {
        self.row().is_local
    }

    /// What each of its two commands is for, if they are alternatives. All other commands are steps.
    pub fn choice(&self) -> Option<CommandLeadIns> {
        match self {
            Self::Level(cause) => of_next(&cause.next()),
            _ => self.own_choice(),
        }
    }
}

impl HealthIssue {
    /// The commands, the most likely first. Words in capitals are placeholders.
    pub fn commands(&self) -> Vec<Text> {
        match &self.kind {
            HealthIssueKind::Level(cause) => next_commands::commands(&cause.next()),
            kind => kind.own_commands(self.subject.name()),
        }
    }

    /// The wait before a notification, and its reminders; `None` if none is sent. `sleeps` knows the nodes that are
    /// often off.
    pub(crate) fn pace(&self, me: &str, sleeps: impl Fn(&str) -> bool) -> Option<(u64, CaseRepeat)> {
        let pace = self.kind.pace(me, &sleeps).unwrap_or(AlertTiming::after(0));
        if self.severity > Severity::Info || pace.even_if_info { Some((pace.wait_ms, pace.repeat)) } else { None }
    }
}
