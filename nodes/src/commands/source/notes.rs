//! Prints the consequences of a change to a source.

use zoneward_base::message::Text;
use zoneward_model::records::{MemberState, Source, State};
use zoneward_ops::i18n::next_commands;
use zoneward_ops::sources::{ChangedSource, SourceNote};
use zoneward_ops::text::escape::one_line;
use zoneward_ops::text::units::show_path;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;

use crate::output::{Out, tell};

pub(crate) fn report_path(change: &ChangedSource) {
    let path = show_path(&change.source.path);
    for note in &change.notes {
        tell(&match note {
            SourceNote::HoldsTarget(target) => {
                t!("note: {path} contains files of target {target}: the zone's own backups are skipped")
            }
            SourceNote::SameShare(whose) => {
                t!("note: {whose}, on the same network share. To let any node read it: --shared")
            }
            SourceNote::SamePath(whose) => t!("note: {whose} too. Each node's folder is backed up separately"),
            SourceNote::NeedsDaemon { is_missing: true } => {
                t!("note: changes are recorded only while the daemon is running, and it is not running on this \
                     node. Start it: zoneward up")
            }
            SourceNote::NeedsDaemon { .. } => {
                t!("note: changes are recorded while the daemon on the source's node is running. That daemon runs a \
                     backup first")
            }
            SourceNote::Workload(text) | SourceNote::Choice(text) => t!("note: {text}"),
        });
    }
}

/// Explains the effects of newly enabled drills.
pub(super) fn report_drills(state: &State, out: Out, change: &ChangedSource) {
    let was_on = change.before.as_ref().is_some_and(Source::has_auto_drill);
    match state.sources.get(&change.source.id).filter(|source| source.has_auto_drill() && !was_on) {
        Some(source) if source.write_only => out.say("the source is write-only, so only a manual drill can verify it"),
        Some(source) if state.drills_unasked(source) => {
            out.say(
                "a weekly drill verifies its backup in a temporary test instance of the server. --auto-drill=no \
                 turns this off",
            );
        }
        Some(_) => out.say("its drills are run by a schedule"),
        None => {}
    }
}

/// Prints how the typed patterns are understood, and which match nothing.
pub(crate) fn report_patterns(change: &ChangedSource, is_try: bool) {
    let path = show_path(&change.source.path);
    for n in change.pattern_notes.texts(is_try) {
        tell(t!("warning: {path}: {n}"));
    }
}

/// Names the readers, commands and patterns that a change removed, so that nobody loses one by mistake.
pub(super) fn report_dropped(state: &State, change: &ChangedSource) {
    let Some(old) = &change.before else { return };
    let new = &change.source;
    let path = show_path(&new.path);
    let gone = state.nodes.keys().filter(|id| old.is_on(**id) && !new.is_on(**id));
    let gone: Vec<String> = gone.map(|id| state.label(*id)).collect();
    if !gone.is_empty() {
        tell(t!("note: {path}: no longer read by: {}", Text::join(gone.iter(), ", ")));
    }
    for (_, text) in old.reading.commands().filter(|old| !new.reading.commands().any(|new| new == *old)) {
        tell(t!("note: {path}: this command no longer runs: {}", one_line(text)));
    }
    let gone = old.excludes.iter().filter(|p| !new.excludes.contains(p)).map(String::as_str);
    let (negated, gone): (Vec<&str>, Vec<&str>) = gone.partition(|pattern| pattern.starts_with('!'));
    if !gone.is_empty() {
        tell(t!("note: {path}: no longer excluded: {}", one_line(&gone.join(", "))));
    }
    if !negated.is_empty() {
        tell(t!("note: {path}: these exceptions no longer apply: {}", one_line(&negated.join(", "))));
    }
}

/// Explains that a switch to or from write-only does not change earlier backups.
pub(super) fn report_write_only(state: &State, me: zoneward_sectors::ids::NodeId, out: Out, change: &ChangedSource) {
    let s = &change.source;
    let is_switched = change.before.as_ref().is_some_and(|old| old.write_only != s.write_only);
    if is_switched && !s.write_only && state.nodes.keys().any(|n| *n != me && state.can_read(*n, s)) {
        out.warn("other nodes that read this source stop backing it up until you run the same command on them");
    }
    if !is_switched || !state.layers.values().any(|l| l.source == s.id) {
        return;
    }
    match s.write_only {
        true => out.say(t!(
            "the zone can still read the source's earlier checkpoints. To prevent that: zoneward source forget-keys {}",
            zoneward_ops::i18n::next_commands::path(&state.full_name(s))
        )),
        false => out.say("its earlier data is unchanged: only the owner's key can decrypt it"),
    }
}

/// Explains that the source's other readers have to allow its new commands.
pub(super) fn report_commands(zone: &Zone, out: Out, source: &Source) {
    let state = zone.state();
    if state.nodes.keys().any(|n| *n != zone.node() && state.can_read(*n, source)) {
        out.say(
            t!(
                "other nodes that read this source run these commands only after you allow it there: zoneward source \
                 allow {}",
                zoneward_ops::i18n::next_commands::path(&state.full_name(source))
            )
            .elsewhere(),
        );
    }
}

/// Names the other nodes that got a source, and what they need. `before` are its earlier readers.
pub(crate) fn report_readers(zone: &Zone, out: Out, source: &Source, before: Option<&Source>) {
    let state = zone.state();
    let is_new = |id: NodeId| id != zone.node() && source.is_on(id) && !before.is_some_and(|s| s.is_on(id));
    let others = state.nodes.values().filter(|n| n.standing != MemberState::Witness && is_new(n.id));
    let others: Vec<String> = others.map(|n| state.label(n.id)).collect();
    if !others.is_empty() && source.workload().is_some() {
        report_commands(zone, out, source);
    } else if !others.is_empty() && state.is_folder(source) {
        out.say(
            t!(
                "next, on {} (not needed for the same machine and user, or the same network share): zoneward source \
             allow {}",
                Text::join(others.iter(), ", "),
                next_commands::path(&source.path)
            )
            .elsewhere(),
        );
    }
}
