//! The settings of a source as a form. It shows only those that apply to the source's kind.

use maud::{Html, html};
use zoneward_http::api::Problem;
use zoneward_http::api::views::SourceView;
use zoneward_model::records::Source;
use zoneward_model::sources::workloads::Workload;
use zoneward_ops::sources::has_parts;

use crate::PageRequest;
use crate::widgets::form::{Field, Fields};
use crate::widgets::retry::{FormRetry, untrimmed, with_stored};

/// The fields that the forms for a new and for a known source share.
#[derive(Default)]
pub struct SourceSettingsForm {
    pub priority: i32,
    pub copies: Option<u8>,
    pub excludes: Vec<String>,
    pub exclude_caches: bool,
    pub one_file_system: bool,
    pub continuous: bool,
    /// Its kind or its other settings rule that out.
    pub hides_continuous: bool,
    pub hides_excludes: bool,
    /// It reads no folders of this node.
    pub hides_mounts: bool,
    pub kind: Option<Workload>,
    /// The form shows it only for a database.
    pub auto_drill: Option<bool>,
}

impl SourceSettingsForm {
    pub fn of(s: &SourceView) -> Self {
        let SourceView { priority, copies, exclude_caches, one_file_system, continuous, .. } = *s;
        let source =
            Source { write_only: s.write_only, ..Source::new(Default::default(), s.path.clone().into(), Vec::new()) };
        let hides_continuous = !continuous && (!source.can_be_continuous() || s.kind == "bucket");
        Self {
            priority,
            copies,
            excludes: s.excludes.clone(),
            exclude_caches,
            one_file_system,
            continuous,
            hides_continuous,
            hides_excludes: !has_parts(&source),
            hides_mounts: s.kind != "folder" && s.workload() != Some(Workload::Docker),
            kind: s.workload(),
            auto_drill: source.is_database().then_some(s.auto_drill),
        }
    }

    pub fn typed(fields: &Fields) -> Result<Self, Problem> {
        let copies = Some(fields.text("copies")).filter(|n| !n.is_empty());
        Ok(Self {
            priority: fields.text("priority").parse().map_err(|_| Problem::value("/priority", "-50 … 50"))?,
            copies: copies.map(|n| n.parse().map_err(|_| Problem::value("/copies", "1 … 3"))).transpose()?,
            excludes: untrimmed(fields, "excludes")
                .lines()
                .filter(|l| !l.trim().is_empty())
                .map(str::to_owned)
                .collect(),
            exclude_caches: fields.has("exclude_caches"),
            one_file_system: fields.has("one_file_system"),
            continuous: fields.has("continuous"),
            auto_drill: Some(fields.has("auto_drill")),
            ..Self::default()
        })
    }

    pub fn fields(&self, v: &PageRequest, retry: &FormRetry) -> Html {
        let priority = self.priority;
        let stored_copies = self.copies.map(|n| n.to_string()).unwrap_or_default();
        let priorities = vec![
            ("10".into(), say!(v, "High: irreplaceable (3 copies)")),
            ("0".into(), say!(v, "Normal (a copy on each target, up to 3)")),
            ("-20".into(), say!(v, "Low: replaceable (1 copy)")),
        ];
        let priorities = with_stored(priorities, &priority.to_string(), say!(v, "Keep current setting: {priority}"));
        let copies = [
            (String::new(), say!(v, "Based on priority")),
            ("1".into(), say!(v, "1: lost if its target fails")),
            ("2".into(), say!(v, "2: survives the loss of one target")),
            ("3".into(), say!(v, "3: survives the loss of two targets")),
        ];
        let tick = |field: &str, stored: bool, label: String| {
            html! {
                label.tick { input type="checkbox" name=(field) checked[retry.is_ticked(field, "priority", stored)]; (label) }
            }
        };
        let example = |text| html! { code translate="no" { (text) } };
        let patterns = html! { @match self.kind {
            Some(Workload::Database(_)) => (say!(v, "One database name per line")),
            Some(Workload::Vm) => { (say!(v, "One disk per line, such as ")) (example("vdb")) },
            Some(Workload::Docker) => { (say!(v, "One volume name per line, or a pattern such as ")) (example("*.tmp")) },
            _ => { (say!(v, "One name or pattern per line, such as ")) (example("*.tmp")) (say!(v, " or ")) (example("Downloads/")) },
        } };
        html! {
            (Field::new("priority", say!(v, "Priority"))
                .hint(say!(v, "Sources with a higher priority are backed up first and restored first."))
                .select(&priorities, &retry.value("priority", priority)))
            (Field::new("copies", say!(v, "Copies")).select(&copies, &retry.value("copies", stored_copies)))
            @if self.hides_excludes { input type="hidden" name="excludes" value=(self.excludes.join("\n")); }
            @else { (Field::new("excludes", say!(v, "Exclude"))
                .hint(patterns)
                .fault(retry.fault(v, "excludes", say!(v, "One of the patterns is not valid.")))
                .lines(&retry.value("excludes", self.excludes.join("\n")))) }
            div.stack {
                @if !self.hides_mounts {
                    (tick("exclude_caches", self.exclude_caches, say!(v, "Exclude folders that are marked as caches")))
                    (tick("one_file_system", self.one_file_system, say!(v, "Exclude other disks mounted inside this folder")))
                }
                @if let Some(is_on) = self.auto_drill {
                    (tick("auto_drill", is_on, say!(v, "Verify its backups with a weekly drill")))
                }
                @if !self.hides_continuous {
                    (tick("continuous", self.continuous, say!(v, "Continuous protection: record each change within seconds while the node is on")))
                }
            }
        }
    }
}
