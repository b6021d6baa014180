//! The state that a recovery finds may be forged by a stolen node, or rolled back by a target.
//!
//! This file decides whether `recover` proceeds with it. The evidence is the signatures of the zone's voters, and the
//! head code that the user may have kept. A state that is older than that code, or contradicts it, is always refused.
//! The file also warns of sources that are incomplete on the reachable targets.

use std::collections::BTreeSet;

use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, State};
use zoneward_restore::recover::{FoundState, IncompleteCheckpoint, IncompleteSource, SearchNote, SourceFallback, gap};
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::keys::head_code::HeadCode;

use super::{RecoveryUi, ZoneSearch};
use crate::Reporter;
use crate::errors::{Failure, table};
use crate::i18n::next_commands;
use crate::text::units::{local_time, plural, show_path};

pub(super) fn head_code(typed: Option<&str>) -> Result<Option<HeadCode>, Failure> {
    typed.map(HeadCode::parse).transpose().map_err(|e| {
        Failure::new(table::BAD_HEAD_CODE, Text::of(&e))
            .help("omit --head if the code is lost: the newest zone metadata on any target is then used")
    })
}

/// Refuses a state that contradicts the known head, or that neither the voters nor the user vouch for. If the voters
/// changed in a removal that the owner never signed, a user is asked about it; a script proceeds.
pub(super) fn judge(
    person: &dyn RecoveryUi,
    search: &ZoneSearch<'_>,
    is_list: bool,
    known: Option<HeadCode>,
    found: &FoundState,
) -> Result<(), Failure> {
    if let Some(known) = &known {
        compare(known, found)?;
        if found.head_code().as_ref() == Some(known) {
            return Ok(());
        }
    }
    // The person has chosen to trust this target, or nothing will be written.
    let only_warns = search.only_this_target || is_list;
    let is_mandated = found.notes.iter().any(|note| matches!(note, SearchNote::Mandated { .. }));
    if is_mandated && !only_warns && !person.removed_a_device() {
        return Err(
            forgeable().help("nothing was recovered. Specify another target, which may have the genuine zone metadata")
        );
    }
    let Some(signer) = &found.lone_signer else { return Ok(()) };
    let time = local_time(found.time_ms);
    let why = t!("{signer} signed this zone metadata on {time}, but there is no proof that a quorum agreed");
    if only_warns {
        person.warn(&why);
        return Ok(());
    }
    let option = match found.head_code() {
        Some(code) => format!("--head {code}"),
        None => "--only-this-target".to_owned(),
    };
    Err(forgeable()
        .why(why)
        .help(t!("nothing was recovered. Specify another target, or, if the date and node are correct, add {option}")))
}

fn forgeable() -> Failure {
    Failure::new(table::STATE_UNBACKED, "the zone metadata that was found could have been forged on a stolen node")
}

/// Refuses a head that is older than the one the user knows, or of another history.
fn compare(known: &HeadCode, found: &FoundState) -> Result<(), Failure> {
    let help = "nothing was recovered. Specify another target, or omit --head to use this zone metadata anyway";
    let Some(code) = found.head_code() else {
        return Err(Failure::new(
            table::TARGETS_BEHIND,
            "no target has a head record that can be compared with your head code",
        )
        .why(t!("your code is for head record {}", known.n))
        .help(help));
    };
    if code.n < known.n {
        let text = t!("the targets have head record {}, but your code is for a newer one: {}", code.n, known.n);
        return Err(Failure::new(table::TARGETS_BEHIND, text)
            .why("they are out of date, or were rolled back")
            .help(help));
    }
    if code.n == known.n && code != *known {
        return Err(Failure::new(
            table::HISTORIES_DIFFER,
            t!("head record {} on the targets does not match your head code", code.n),
        )
        .why("the code was mistyped, or someone wrote a different history for this zone")
        .help(help));
    }
    Ok(())
}

/// Warns of a checkpoint that is incomplete on these targets. Names its incomplete sources, and older backups of them.
pub(super) fn report_gap(
    reporter: &dyn Reporter,
    state: &State,
    checkpoint: &Checkpoint,
    available: &BTreeSet<TargetId>,
) {
    let Some(IncompleteCheckpoint { sectors, whole, sources }) = gap(state, checkpoint, available) else { return };
    let seq = checkpoint.seq;
    let sectors = plural(sectors as u64, "sector", "sectors");
    reporter.warn(&t!("checkpoint {seq} is missing {sectors} on the reachable targets"));
    for IncompleteSource { source, on, whole } in sources {
        let name = state.full_name(source);
        let shown = show_path(&name);
        let on = on.iter().map(|t| &*t.name).collect::<Vec<_>>().join(", ");
        if on.is_empty() {
            reporter.warn(&t!("{shown} is incomplete, and no target has the rest"));
        } else {
            reporter.warn(&t!("{shown} is incomplete without the target {on}"));
        }
        if let Some(whole) = whole {
            let seq = whole.seq;
            let time = local_time(whole.content_ms());
            let typed = next_commands::path(&name);
            reporter.warn(&t!(
                "it is complete in checkpoint {seq} of {time}: run zoneward recover with --checkpoint {seq} --only \
                 {typed}"
            ));
        }
    }
    if let Some(whole) = whole {
        let seq = whole.seq;
        let time = local_time(whole.content_ms());
        reporter
            .warn(&t!("checkpoint {seq} of {time} is complete there: run zoneward recover with --checkpoint {seq}"));
    }
}

/// Names the sources that come from an older backup or not at all, and how to get the rest.
pub(super) fn report_fallbacks(reporter: &dyn Reporter, state: &State, fallbacks: &[SourceFallback]) {
    for fallback in fallbacks {
        let Some(source) = state.source_ever(fallback.source) else { continue };
        let name = state.full_name(source);
        let shown = show_path(&name);
        let newest = fallback.newest;
        let seq = fallback.taken.unwrap_or(0);
        match state.checkpoints.of(seq).find_map(|c| c.task(source.id)) {
            Some(task) => {
                let time = local_time(task.as_of_ms);
                reporter
                    .warn(&t!("{shown} comes from checkpoint {seq} of {time}: later ones had not reached the target"));
            }
            None => reporter.warn(&t!("{shown} is skipped: no complete backup of it had reached the target")),
        }
        let key = if source.write_only { " --with-owner-key" } else { "" };
        let command = t!("zoneward restore {newest} {} --to DIR{key}", next_commands::path(&name));
        reporter
            .warn(&t!("to restore those of its newest files that were uploaded or are on another target: {command}"));
    }
}
