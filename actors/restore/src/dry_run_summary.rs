//! A dry run in words and sums, for the command and for REST.

use zoneward_sectors::entry::Kind;
use zoneward_sectors::restore::{Fate, Wish};

/// The fate of one path.
#[derive(Debug)]
pub struct DryRunItem<'a> {
    /// `new`, `same`, `replaces`, `stays`, `goes` or `cannot`
    pub action: &'static str,
    /// The place to which the present entry would be put aside.
    pub kept: Option<&'a [u8]>,
    /// The reason for `cannot`.
    pub why: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Sums {
    /// Wanted entries, and the sizes of the files among them.
    pub entries: u64,
    pub bytes: u64,
    pub put_aside: u64,
    pub impossible: u64,
}

impl Sums {
    /// Counts a path of [`super::foresee_checkpoint`], and puts its fate into words.
    pub fn add<'a>(&mut self, fate: &'a Fate, wish: Option<&Wish>) -> DryRunItem<'a> {
        let (action, kept, why) = match fate {
            Fate::New => ("new", None, None),
            Fate::Same => ("same", None, None),
            Fate::Replaces { kept } => ("replaces", kept.as_deref(), None),
            Fate::Stays => ("stays", None, None),
            Fate::Goes { kept } => ("goes", Some(&kept[..]), None),
            Fate::Cannot(why) => ("cannot", None, Some(&why[..])),
        };
        self.entries += u64::from(wish.is_some());
        self.bytes +=
            wish.map(|wish| &wish.entry.meta).filter(|meta| meta.kind == Kind::File).map_or(0, |meta| meta.size);
        self.put_aside += u64::from(kept.is_some());
        self.impossible += u64::from(why.is_some());
        DryRunItem { action, kept, why }
    }
}
