//! Reasons why checkpoints are not forgotten without the owner.

use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_model::retention::retention_policy::{MassChange, RetentionHold};
use zoneward_model::sources::workloads::{SCHEMES, Workload};

use crate::text::units::{bytes, show_path};

pub(crate) const CHECK: &str = "zoneward check";
pub(crate) const CONFIRM: &str = "zoneward forget --apply --owner";

/// Whether the mass changes of the source with this name are measured in percent of its data, not in files.
pub(crate) fn is_measured_in_percent(name: &str) -> bool {
    SCHEMES.iter().any(|(scheme, kind)| {
        !matches!(kind, Workload::Docker | Workload::Remote(_)) && name.contains(&format!("{scheme}://"))
    })
}

pub(crate) fn mass_change_text(path: &str, seq: u64, files: u64, of: u64) -> Text {
    if is_measured_in_percent(path) {
        return t!("in checkpoint {seq}, {files} percent of the data in {path} was changed or deleted at once");
    }
    t!("in checkpoint {seq}, {files} of {of} files in {path} were changed or deleted at once")
}

/// The mass changes that a corruption alarm stands for. Scripts look for these sentences among the `concerns` of
/// `status`.
pub fn changes_under_corruption(state: &State) -> Vec<Text> {
    let mut all = Vec::new();
    for MassChange { source, seq, files, of } in state.unanswered_changes() {
        if state.alarm_records().any(|alarm| alarm.source == source && alarm.is_open() && alarm.is_of_corruption())
            && let Some(source) = state.source_ever(source)
        {
            all.push(mass_change_text(&show_path(&state.full_name(source)), seq, files, of));
        }
    }
    all
}

/// Why forgetting waits for the owner.
pub fn hold_text(state: &State, hold: &RetentionHold) -> Text {
    let path = |id| state.source_ever(id).map_or_else(|| id.to_string(), |s| show_path(&state.full_name(s)));
    match hold {
        RetentionHold::LastVerified(source) => {
            t!("{} has no other checkpoint that was verified as intact", path(*source))
        }
        RetentionHold::Pinned(MassChange { source, seq, files, of }) => {
            t!(
                "it contains the files from before a mass change: {}",
                mass_change_text(&path(*source), *seq, *files, *of)
            )
        }
        RetentionHold::Alarm(source) => t!("it is kept because of an alarm for {}", path(*source)),
        RetentionHold::Much { gone, of } => t!("{} of {} would no longer be needed", bytes(*gone), bytes(*of)),
    }
}

/// The command after which the zone's retention policy resumes.
pub fn way_on(hold: &RetentionHold) -> Text {
    Text::from(if matches!(hold, RetentionHold::LastVerified(_)) { CHECK } else { CONFIRM })
}
