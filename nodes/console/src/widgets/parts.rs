//! The pieces that pages are made of. `assets/app.css` has their look.

use maud::{Html, ToHtml, html};
use zoneward_base::message::Text;
use zoneward_ops::errors::convert::doubt_text;
use zoneward_ops::health::issues::{Headline, sentences};
use zoneward_ops::i18n::capital;
use zoneward_ops::moments::TakenView;
use zoneward_ops::text::units::bytes;

use crate::PageRequest;

/// The colour of a state. A shape and words always go with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusColor {
    Plain,
    Good,
    Warn,
    Bad,
}

impl StatusColor {
    pub fn of_level(level: u8) -> Self {
        match level {
            ..=2 => Self::Good,
            3 | 4 => Self::Warn,
            _ => Self::Bad,
        }
    }

    pub fn class(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }

    pub fn icon(self) -> Icon {
        match self {
            Self::Plain => Icon::Clock,
            Self::Good => Icon::Tick,
            Self::Warn => Icon::Triangle,
            Self::Bad => Icon::Octagon,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Icon {
    Shield,
    ShieldTick,
    ShieldHalf,
    ShieldBar,
    Triangle,
    Octagon,
    Tick,
    Clock,
    Folder,
    File,
    Photo,
    Film,
    Disk,
    Device,
}

impl Icon {
    pub fn of_level(level: u8) -> Self {
        match level {
            ..=1 => Self::ShieldTick,
            2 => Self::ShieldHalf,
            3 => Self::ShieldBar,
            4 | 5 => Self::Triangle,
            _ => Self::Octagon,
        }
    }

    /// Strokes on a square of 24.
    fn paths(self) -> &'static [&'static str] {
        const SHIELD: &str = "M12 2.5l8 3v6c0 5-3.5 8.3-8 10-4.5-1.7-8-5-8-10v-6z";
        const RING: &str = "M12 3a9 9 0 100 18 9 9 0 000-18z";
        match self {
            Self::Shield => &[SHIELD],
            Self::ShieldTick => &[SHIELD, "M8.5 12l2.5 2.5 4.5-5"],
            Self::ShieldHalf => &[SHIELD, "M12 3v18"],
            Self::ShieldBar => &[SHIELD, "M8.5 11.5h7"],
            Self::Triangle => &["M12 3.5l9.5 16.5h-19z", "M12 10v4m0 3v.1"],
            Self::Octagon => &["M8 3h8l5 5v8l-5 5H8l-5-5V8z", "M9 9l6 6m0-6l-6 6"],
            Self::Tick => &[RING, "M8 12.5l2.5 2.5 5.5-5.5"],
            Self::Clock => &[RING, "M12 7v5l3 2"],
            Self::Folder => &["M3 5h6l2 3h10v11H3z"],
            Self::Photo => &["M3 5h18v14H3z", "M3 16l5-5 5 5 3-3 5 5M16 9v.1"],
            Self::Film => &["M8 5l11 7-11 7z"],
            Self::File => &["M6 3h8l4 4v14H6zm8 0v4h4"],
            Self::Disk => &["M3 13l3-8h12l3 8v6H3zm0 0h18m-4 3v.1"],
            Self::Device => &["M5 5h14v10H5zM2 19h20"],
        }
    }
}

pub fn icon(icon: Icon) -> Html {
    html! { svg.icon viewBox="0 0 24 24" aria-hidden="true" { @for d in icon.paths() { path d=(d) {} } } }
}

/// A name, a path or another text of the user's own: never translated, and broken anywhere if it is too long.
pub fn name(text: impl ToHtml) -> Html {
    html! { span.name translate="no" { (text) } }
}

/// The computers of a row, after its name: ` on nas, laptop`. Nothing if there are none.
pub fn on_devices(v: &PageRequest, devices: &[String]) -> Html {
    html! { @if !devices.is_empty() { (named(say!(v, " on @"), &[&devices.join(&say!(v, ", "))])) } }
}

/// The space between two sentences. Some languages have none.
pub fn gap(v: &PageRequest) -> String {
    say!(v, "{sentence} {next_sentence}", sentence = "", next_sentence = "")
}

/// A message of the program in the visitor's language. Words that have no translation are marked as English.
pub fn english(v: &PageRequest, text: impl Into<Text>) -> Html {
    told(v, &v.shown(text))
}

/// The same as a sentence of its own.
pub fn english_sentence(v: &PageRequest, text: impl Into<Text>) -> Html {
    sentence(v, text, "")
}

/// A message as a sentence. One that begins with the name `subject` or with a command keeps its small letter.
pub fn sentence(v: &PageRequest, text: impl Into<Text>, subject: &str) -> Html {
    let text = v.shown(text);
    let is_typed = ["zoneward ", "sudo ", "--"].iter().any(|start| text.starts_with(start));
    let text = if is_typed
        || !subject.is_empty() && text.starts_with(subject)
        || text.split(' ').next().is_some_and(|w| w.contains(":/"))
    {
        text
    } else {
        capital(&text)
    };
    let stop = say!(v, ".");
    let has_end = text.ends_with(['.', '?']) || text.ends_with(&stop) || text.ends_with(&say!(v, "?"));
    told(v, &if has_end { text } else { text + &stop })
}

/// A finished text that holds names and paths. In a language with another script, the words of the system or of a
/// server are marked as English.
pub fn told(v: &PageRequest, text: &str) -> Html {
    let is_latin = |c: char| c < '\u{2e80}';
    let has_other_script = !v.lang.name().starts_with(is_latin);
    let mut pieces: Vec<String> = Vec::new();
    for c in text.chars() {
        match pieces.last_mut().filter(|piece| piece.starts_with(is_latin) == is_latin(c)) {
            Some(piece) => piece.push(c),
            None => pieces.push(c.into()),
        }
    }
    html! {
        span.told translate="no" {
            @for piece in pieces {
                @if has_other_script && is_prose(&piece) { span lang="en" { (piece) } } @else { (piece) }
            }
        }
    }
}

/// Whether a text is English, and no name, path or command.
fn is_prose(text: &str) -> bool {
    let is_word = |word: &&str| {
        let letters = word.trim_matches(|c| "(),.:;".contains(c));
        letters.len() > 1 && letters.bytes().all(|b| b.is_ascii_alphabetic())
    };
    let words: Vec<_> = text.split(' ').take_while(|word| !["sudo", "zoneward"].contains(word)).collect();
    words.windows(2).any(|pair| pair.iter().all(is_word))
}

/// The first line of a page, which answers its question, and the sentence under it. It is live.
pub fn heading(first: impl ToHtml, second: impl ToHtml) -> Html {
    html! { div #heading .heading data-live { h1 { (first) } p { (second) } } }
}

/// A heading with a shape and a colour, and a place for the one button. It is live.
pub fn hero(tone: StatusColor, shape: Icon, first: impl ToHtml, second: impl ToHtml, action: Html) -> Html {
    html! {
        div #heading .hero.(tone.class()) data-live {
            div.mark { (icon(shape)) }
            div.heading { h1 { (first) } p { (second) } }
            div.action { (action) }
        }
    }
}

/// The hero of Home and Safety.
pub fn verdict(v: &PageRequest, headline: Headline, second: impl ToHtml, action: Html) -> Html {
    let (tone, shape) = match headline {
        Headline::Empty => (StatusColor::Plain, Icon::Shield),
        Headline::NoSources | Headline::Attention => (StatusColor::Warn, Icon::Triangle),
        Headline::Stopped | Headline::Unreadable => (StatusColor::Bad, StatusColor::Bad.icon()),
        Headline::Level(level) => (StatusColor::of_level(level), Icon::of_level(level)),
    };
    hero(tone, shape, v.shown(sentences::headline(headline)), second, action)
}

/// The link up from a page below a menu entry. It comes before the heading.
pub fn back(v: &PageRequest, page: &str, label: impl ToHtml) -> Html {
    html! { p.back { a href=(v.to(page)) { (label) } } }
}

/// A state in a cell or a line: shape, colour and words.
pub fn state(tone: StatusColor, words: impl ToHtml) -> Html {
    html! { span.state.(tone.class()) { (icon(tone.icon())) span { (words) } } }
}

pub fn callout(tone: StatusColor, content: Html) -> Html {
    html! { div.callout.(tone.class()) { (icon(tone.icon())) div { (content) } } }
}

/// Each of the program's warnings in a callout.
pub fn warnings(v: &PageRequest, all: &[Text]) -> Html {
    html! { @for warning in all { (callout(StatusColor::Warn, html! { p { (english_sentence(v, warning)) } })) } }
}

/// One figure, inside `dl.figures`.
pub fn figure(label: impl ToHtml, value: impl ToHtml, note: impl ToHtml) -> Html {
    html! { div { dt { (label) } dd.big { (value) } dd.hush { (note) } } }
}

/// A command to type, with a button that copies it.
pub fn command(v: &PageRequest, text: impl Into<Text>) -> Html {
    let text = v.shown(text);
    // A line must not end at a hyphen: on paper, nobody could tell whether a space follows.
    let words = html! {
        @for (n, word) in text.split(' ').enumerate() {
            @if n > 0 { " " }
            @if word.contains('-') { span { (word) } } @else { (word) }
        }
    };
    html! {
        div.command { code translate="no" { (words) } button.quiet.small type="button" data-copy { (say!(v, "Copy")) } }
    }
}

/// A button that posts to a page. `fields` are hidden.
pub fn post(v: &PageRequest, page: &str, label: impl ToHtml, quiet: bool, fields: &[(&str, &str)]) -> Html {
    html! {
        form method="post" action=(v.to(page)) {
            @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
            button.quiet[quiet] { (label) }
        }
    }
}

pub struct ByteProgress {
    pub done: u64,
    /// `None` while it is not known.
    pub total: Option<u64>,
    pub bytes_per_second: u64,
    pub seconds_left: Option<u64>,
}

/// A card with a bar: the work, its time left, its figures, and a link or a button. `id` is unique on the page.
pub fn running(v: &PageRequest, id: &str, label: Html, p: &ByteProgress, action: Html) -> Html {
    // 100 % is for work that has ended.
    let percent = p.total.and_then(|total| (u128::from(p.done) * 100).checked_div(total.into())).map(|n| n.min(99));
    let done = bytes(p.done);
    let speed = bytes(p.bytes_per_second);
    html! {
        div.running {
            span id=(id) { (label) }
            span.number { @if let Some(left) = p.seconds_left { (say!(v, "{left} left", left = v.span(left))) } }
            progress max="100" value=[percent] aria-labelledby=(id) {}
            span.hush.number {
                @match p.total {
                    Some(total) => (say!(v, "{done} of {total}", total = bytes(total))),
                    None => { @if p.done > 0 || p.bytes_per_second > 0 { (done) } }
                }
                @if p.bytes_per_second > 0 { " · " span.nowrap { (speed) "/s" } }
            }
            div { (action) }
        }
    }
}

/// One of several next steps, inside `ul.choices`. `to` is a full address.
pub fn choice(to: &str, label: impl ToHtml, note: impl ToHtml) -> Html {
    html! { li { a.card href=(to) { strong { (label) } span.hush { (note) } } } }
}

/// A text with each `@` replaced by a name.
pub fn named(text: String, names: &[&str]) -> Html {
    html! { @for (n, part) in text.split('@').enumerate() { (part) @if let Some(it) = names.get(n) { (name(it)) } } }
}

/// The link to a task that needs the owner's passphrase or the kit. `task` is its name in the assistant.
pub fn by_assistant(v: &PageRequest, device: &str, task: &str) -> Html {
    let text = say!(v, "On @, open “Zoneward Assistant” from the applications menu and choose “{task}”.");
    html! { p { (named(text, &[device])) } }
}

/// Warns of files whose last change a recovery point lacks, and of unreadable recovery points.
pub fn moment_warnings(v: &PageRequest, taken: &[TakenView], doubts: &[Text]) -> Html {
    let late: u64 = taken.iter().map(|taken| taken.late_count).sum();
    let content = html! {
        @if late > 0 {
            p { (say!(v, "This recovery point is missing the latest changes to {files}, such as:", files = v.many(late, "file", "files"))) }
            ul.paths { @for path in taken.iter().flat_map(|taken| &taken.late).take(5) { li { (name(path)) } } }
        }
        @for why in doubts.iter().take(3) { p { (english_sentence(v, doubt_text(why))) } }
    };
    html! { @if late > 0 || !doubts.is_empty() { (callout(StatusColor::Warn, content)) } }
}
