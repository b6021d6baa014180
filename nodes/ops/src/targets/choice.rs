//! A source may choose the targets that get its data, for example to keep it out of a cloud. These checks refuse to
//! remove a source's last chosen target, and warn where older data is not bound by the choice.

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State, TargetRecord};

use crate::errors::{Failure, table};
use crate::i18n::next_commands;
use crate::text::units::{bytes, show_path};

/// A warning if some of a source's data is in sectors that any target gets, although the source has chosen.
pub(crate) fn unbound(state: &State, source: &Source) -> Option<Text> {
    if source.targets.is_empty() {
        return None;
    }
    let layers = state.layers.values().filter(|l| l.source == source.id);
    let own = state.needed_by(layers.map(|l| &l.id)).0;
    let len: u64 =
        own.iter().filter_map(|id| state.sectors.get(id)).filter(|s| s.targets.is_empty()).map(|s| s.raw_len).sum();
    let path = show_path(&source.path);
    if len == 0 {
        return None;
    }
    Some(t!(
        "older checkpoints store {path} together with other sources, in {} of data. That data may be copied to any \
         target until those checkpoints are forgotten and pruned",
        bytes(len)
    ))
}

/// Refuses to take a source's last target away. Returns a warning if other data that has chosen only this target
/// will go to any.
pub(super) fn before_leaving(state: &State, target: &TargetRecord) -> Result<Option<Text>, Failure> {
    if let Some(source) = state.sources.values().find(|s| state.is_last_of(&s.targets, target.id)) {
        let name = state.full_name(source);
        let what = t!("{} is restricted to target {}", show_path(&name), target.name);
        return Err(Failure::new(table::LAST_TARGET, &what)
            .help(t!("choose its new targets first: zoneward source set {} --target NAME", next_commands::path(&name)))
            .conflict(what));
    }
    let len: u64 = state.sectors.values().filter(|s| state.is_last_of(&s.targets, target.id)).map(|s| s.raw_len).sum();
    if len == 0 {
        return Ok(None);
    }
    Ok(Some(t!(
        "{} in older checkpoints was restricted to this target, and may now be stored on any target",
        bytes(len)
    )))
}
