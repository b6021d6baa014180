//! Paths that several nodes have: whether the zone can accept one more.

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::NodeId;
use zoneward_sources::devices_of;

use crate::OpContext;
use crate::errors::{Failure, table};
use crate::i18n::next_commands;
use crate::text::units::show_path;

/// Checks a source against those of other nodes, before it is added or gets other readers.
pub(super) fn make_way(cx: &OpContext, source: &Source) -> Result<(), Failure> {
    let state = cx.state();
    check(&state, source).map_err(|e| {
        let parts: Vec<&Text> = [Some(&e.what), e.why.as_ref(), e.help.as_ref()].into_iter().flatten().collect();
        let why = Text::join(parts, "; ");
        e.conflict(why)
    })?;
    if !state.separates_devices() && state.sources.values().any(|other| other.clashes(source)) {
        cx.propose(Command::SeparateDevices { former_nodes: Vec::new() })?;
    }
    Ok(())
}

fn check(state: &State, source: &Source) -> Result<(), Failure> {
    let taken = |s: &Source| {
        let of = if s.nodes.is_empty() { t!("all nodes") } else { Text::plain(devices_of(state, s)) };
        Failure::new(table::SOURCE_OF_OTHER_DEVICE, t!("{} is a source on {of}", show_path(&s.path)))
    };
    if let Some(s) = state.sources_at(&source.path).into_iter().find(|s| s.id != source.id && !s.clashes(source)) {
        let help = t!("remove that source first: zoneward source remove {}", next_commands::path(&state.full_name(s)));
        return Err(taken(s).why("a node cannot read two sources with the same path").help(help));
    }
    let old = state.sources.get(&source.id);
    if let Some((old, other)) = old.and_then(|old| Some((old, mixed_with(state, old, source)?))) {
        let name = show_path(&state.full_name(old));
        let word = next_commands::path(&state.full_name(old));
        return Err(taken(other)
            .why(t!("existing checkpoints would show its files and those of {name} as one folder tree"))
            .help(t!("run zoneward source remove {word}, and add the path as a new source. The backups are kept")));
    }
    Ok(())
}

/// A source whose stored files would mix with those of `old`, if that got the readers of `new`.
fn mixed_with<'s>(state: &'s State, old: &Source, new: &Source) -> Option<&'s Source> {
    let is_stored = |s: &Source| state.layers.values().any(|l| l.source == s.id);
    // Nested sources of one node move one after the other.
    let same_reader = |s: &Source| old.grounds.len() == 1 && s.grounds.keys().eq(old.grounds.keys());
    let mut met = state.sources.values().filter(|s| s.clashes(old) && !s.clashes(new));
    met.find(|s| is_stored(old) && is_stored(s) && !same_reader(s))
}

/// The next step for a node that took over a source with backups. `before` are the earlier readers.
pub fn restore_step(state: &State, source: &Source, before: &[NodeId]) -> Option<Text> {
    if source.workload().is_some() {
        return None;
    }
    let successor = source.nodes.iter().find(|n| !before.is_empty() && !before.contains(n))?;
    let device = state.label(*successor);
    let path = crate::i18n::next_commands::path(&source.path);
    let is_stored = state.layers.values().any(|l| l.source == source.id);
    is_stored
        .then(|| t!("next, if the files are missing on {device}, run there: zoneward restore latest {path} --in-place"))
}
