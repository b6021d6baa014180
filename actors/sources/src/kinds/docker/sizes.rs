//! The bytes of each volume of a project, and of each folder in the project's own.

use std::collections::BTreeMap;
use std::path::Path;

use zoneward_sectors::tree::entry::{EntryKind, Meta};

use super::project::ProjectRoot;
use crate::facts::{SourceFacts, birth_of};

/// Digits in the name of a volume that has none. It gets another one with each new container.
const UNNAMED_LEN: usize = 64;

/// By paths such as `volumes/NAME`.
#[derive(Default)]
pub(super) struct RootSizes(BTreeMap<String, u64>);

impl RootSizes {
    pub fn see(&mut self, path: &[u8], meta: &Meta) {
        let names = Vec::from_iter(path.splitn(3, |byte| *byte == b'/'));
        let [top, name, ..] = names[..] else { return };
        let is_unnamed = name.len() == UNNAMED_LEN && name.iter().all(u8::is_ascii_hexdigit);
        if !is_unnamed && (names.len() > 2 || meta.kind == EntryKind::Dir) {
            let part = String::from_utf8_lossy(&path[..top.len() + 1 + name.len()]).into_owned();
            *self.0.entry(part).or_default() += if meta.kind == EntryKind::Dir { 0 } else { meta.size };
        }
    }

    /// `roots` are those of the live project. A backup has none.
    pub fn facts(&self, roots: &[ProjectRoot]) -> SourceFacts {
        let mut facts = SourceFacts::default();
        for (part, bytes) in &self.0 {
            let meets =
                |root: &&ProjectRoot| Path::new(&root.at).starts_with(part) || Path::new(part).starts_with(&root.at);
            let birth = roots.iter().find(meets).and_then(|root| birth_of(&root.live));
            facts.add(part, "", Some(*bytes), birth.as_deref());
        }
        facts
    }
}
