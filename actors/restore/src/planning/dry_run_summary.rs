//! Turns a dry run's planned actions into text and totals, so that the command line and REST report the same.

use zoneward_base::message::Text;
use zoneward_sectors::restore::{PlannedAction, WantedEntry};
use zoneward_sectors::tree::entry::EntryKind;

#[derive(Debug)]
pub struct DryRunItem<'a> {
    /// `new`, `same`, `replaces`, `stays`, `goes` or `cannot`
    pub action: &'static str,
    /// Where the existing entry would be put aside.
    pub kept: Option<&'a [u8]>,
    pub why: Option<&'a Text>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct DryRunTotals {
    /// Wanted entries, and the sizes of the files among them.
    pub entries: u64,
    pub bytes: u64,
    pub put_aside: u64,
    pub impossible: u64,
}

impl DryRunTotals {
    /// Counts a path of [`crate::predict_checkpoint`], and describes its planned action.
    pub fn add<'a>(&mut self, planned_action: &'a PlannedAction, wish: Option<&WantedEntry>) -> DryRunItem<'a> {
        let (action, kept, why) = match planned_action {
            PlannedAction::New => ("new", None, None),
            PlannedAction::Same => ("same", None, None),
            PlannedAction::Replaces { kept } => ("replaces", kept.as_deref(), None),
            PlannedAction::Stays => ("stays", None, None),
            PlannedAction::Goes { kept } => ("goes", Some(&kept[..]), None),
            PlannedAction::Cannot(why) => ("cannot", None, Some(why)),
        };
        if let Some(wish) = wish {
            self.entries += 1;
            if wish.entry.meta.kind == EntryKind::File {
                self.bytes += wish.entry.meta.size;
            }
        }
        if kept.is_some() {
            self.put_aside += 1;
        }
        if why.is_some() {
            self.impossible += 1;
        }
        DryRunItem { action, kept, why }
    }
}
