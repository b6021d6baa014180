//! Some metadata cannot be restored at all on a given file system, or by a given user, and that may affect every file.
//! Such limits are no failures. They are counted by kind, with a few example paths, so that each kind is reported once.

use crate::extract::{MissingProperty, MissingPropertyWarning};

/// Example paths for each kind.
const EXAMPLES: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingPropertyGroup {
    pub lack: MissingProperty,
    pub files: u64,
    pub dirs: u64,
    /// The first of their paths.
    pub paths: Vec<Vec<u8>>,
}

#[derive(Clone, Debug, Default)]
pub struct MissingPropertyGroups(Vec<MissingPropertyGroup>);

impl MissingPropertyGroups {
    pub fn all(&self) -> &[MissingPropertyGroup] {
        &self.0
    }

    /// How much was omitted on purpose. An entry counts once for each kind.
    pub fn withheld(&self) -> u64 {
        self.0.iter().filter(|l| l.lack.is_withheld()).map(|l| l.files + l.dirs).sum()
    }

    /// Counts those warnings of an entry that are permanent limits, once for each kind.
    pub(super) fn note(&mut self, path: &[u8], is_dir: bool, lacks: &[MissingPropertyWarning]) {
        for (i, warning) in lacks.iter().enumerate() {
            let is_counted = lacks[..i].iter().any(|before| before.is_natural() && before.lack == warning.lack);
            if warning.is_natural() && !is_counted {
                self.count(warning.lack, path, is_dir);
            }
        }
    }

    pub(super) fn count(&mut self, lack: MissingProperty, path: &[u8], is_dir: bool) {
        let (files, dirs) = if is_dir { (0, 1) } else { (1, 0) };
        self.merge(&MissingPropertyGroup { lack, files, dirs, paths: vec![path.to_vec()] });
    }

    pub fn add(&mut self, other: &Self) {
        for limit in &other.0 {
            self.merge(limit);
        }
    }

    fn merge(&mut self, more: &MissingPropertyGroup) {
        let Some(limit) = self.0.iter_mut().find(|l| l.lack == more.lack) else {
            self.0.push(more.clone());
            return;
        };
        limit.files += more.files;
        limit.dirs += more.dirs;
        let space = EXAMPLES.saturating_sub(limit.paths.len());
        limit.paths.extend(more.paths.iter().take(space).cloned());
    }
}

#[cfg(test)]
mod tests {
    use zoneward_base::message::Text;

    use super::*;
    use rustix::io::Errno;

    #[test]
    fn each_entry_counts_once_for_each_kind_of_limit_and_three_are_named() {
        let lack = |lack, e: Errno| MissingPropertyWarning { lack, what: Text::default(), source: e.into() };
        let (mut one, mut two) = (MissingPropertyGroups::default(), MissingPropertyGroups::default());
        let lacks = [
            lack(MissingProperty::Owner, Errno::PERM),
            lack(MissingProperty::Attribute, Errno::NOTSUP),
            lack(MissingProperty::Attribute, Errno::NOTSUP),
            lack(MissingProperty::Mode, Errno::IO),
        ];
        for name in ["a", "b", "c", "d"] {
            one.note(name.as_bytes(), false, &lacks);
        }
        two.note(b"dir", true, &lacks[..1]);
        two.add(&one);
        let reported: Vec<_> = two.all().iter().map(|l| (l.lack, l.files, l.dirs, l.paths.len())).collect();
        assert_eq!(reported, [(MissingProperty::Owner, 4, 1, 3), (MissingProperty::Attribute, 4, 0, 3)]);
    }
}
