//! The names of a system's users and groups (`docs/dev/format.md` §4.1). Catalogs hold only their IDs, which another
//! system may have assigned differently.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;

use crate::ids::LayerId;
use crate::path_display::show_path;
use crate::tree::ancestors::ParentFolder;
use crate::tree::entry::Entry;

/// Longest list of the system that is read.
const LIST_MAX: u64 = 4 << 20;
/// The most bytes in JSON that a backup keeps of either list: about 800 names.
const KEPT_LEN_MAX: usize = 16 << 10;
/// JSON overhead of one name, in bytes.
const NAME_EXTRA: usize = 14;
/// The most bytes of names in the index of one sector. Later layers in it keep none.
const INDEX_SHARE: u64 = 4 << 20;
/// Bytes of the id of a layer in JSON.
const LAYER_LEN: u64 = 35;
/// IDs from here on belong to people, lower ones to services.
const PEOPLE: u32 = 1000;
/// The IDs that systems give to `nobody`.
const NOBODY: [u32; 3] = [65_534, 65_535, u32::MAX - 1];
const SET_UID: u32 = 0o4000;
const SET_GID: u32 = 0o2000;

/// The tags of ACL entries that name a user, and a group.
const ACL_USER: [u8; 2] = [2, 0];
const ACL_GROUP: [u8; 2] = [8, 0];

type Numbers = BTreeMap<String, u32>;

/// User and group IDs by name. Root is omitted: it is 0 everywhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SystemAccounts {
    pub users: Numbers,
    pub groups: Numbers,
}

/// The text of `/etc/passwd` or `/etc/group`.
pub(crate) fn system_list(path: &str) -> Option<String> {
    crate::fsx::read_limited(Path::new(path), LIST_MAX).ok().map(|list| String::from_utf8_lossy(&list).into_owned())
}

fn numbers(list: &str) -> Numbers {
    let account = |line: &str| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let number = fields.nth(1)?.parse().ok()?;
        let is_plain = !name.is_empty() && !name.contains(|c: char| c.is_control() || "\\\"".contains(c));
        (is_plain && number != 0).then(|| (name.to_owned(), number))
    };
    // The first line of a name counts.
    list.lines().rev().filter_map(account).collect()
}

/// As many as a backup keeps, those of people first.
fn kept(all: Numbers) -> Numbers {
    let mut all: Vec<_> = all.into_iter().collect();
    all.sort_by_key(|(_, number)| (*number < PEOPLE, *number));
    let mut len = 0;
    let fits = |(name, _): &(String, u32)| {
        len += name.len() + NAME_EXTRA;
        len <= KEPT_LEN_MAX
    };
    all.into_iter().take_while(fits).collect()
}

impl SystemAccounts {
    /// Those in this system's own lists. Accounts on a server are not among them.
    pub fn here() -> Self {
        let of = |path| numbers(&system_list(path).unwrap_or_default());
        Self { users: of("/etc/passwd"), groups: of("/etc/group") }
    }

    /// Those of this system that a backup keeps.
    pub fn to_keep() -> Self {
        let Self { users, groups } = Self::here();
        Self { users: kept(users), groups: kept(groups) }
    }

    pub fn is_empty(&self) -> bool {
        self.users.is_empty() && self.groups.is_empty()
    }

    /// The most bytes that they take in JSON.
    fn json_len_max(&self) -> u64 {
        self.users.keys().chain(self.groups.keys()).map(|name| (name.len() + NAME_EXTRA) as u64).sum::<u64>() + 64
    }
}

/// The accounts of the layers that begin in one sector. Layers with the same ones share them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IndexAccounts {
    all: Vec<Shared>,
    #[serde(skip)]
    json_len_max: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Shared {
    layers: Vec<LayerId>,
    #[serde(flatten)]
    accounts: SystemAccounts,
}

impl IndexAccounts {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn add(&mut self, layer: LayerId, accounts: SystemAccounts) {
        if accounts.is_empty() || self.json_len_max > INDEX_SHARE {
            return;
        }
        self.json_len_max += LAYER_LEN;
        match self.all.iter_mut().find(|shared| shared.accounts == accounts) {
            Some(shared) => shared.layers.push(layer),
            None => {
                self.json_len_max += accounts.json_len_max();
                self.all.push(Shared { layers: vec![layer], accounts });
            }
        }
    }

    /// The most bytes in JSON of what was added.
    pub(crate) fn json_len_max(&self) -> u64 {
        self.json_len_max
    }

    /// Those of a layer; empty if it has none.
    pub fn of(self, layer: LayerId) -> SystemAccounts {
        self.all.into_iter().find(|shared| shared.layers.contains(&layer)).map(|s| s.accounts).unwrap_or_default()
    }
}

/// Which users and groups are matched by name. All others keep their stored IDs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OwnerMapping {
    /// Personal accounts. Service accounts often stand for an account in a container.
    #[default]
    Personal,
    All,
    Numeric,
}

impl OwnerMapping {
    /// The mapping for the options `--owners-by-name` and `--numeric-owners`.
    pub fn of_options(by_name: bool, numeric: bool) -> Self {
        match (by_name, numeric) {
            (true, _) => Self::All,
            (false, true) => Self::Numeric,
            (false, false) => Self::Personal,
        }
    }
}

/// Maps the owners of entries to the IDs that their names have on this system.
#[derive(Debug)]
pub struct Renumbering {
    users: IdMapping,
    groups: IdMapping,
}

/// The same for users or for groups.
#[derive(Debug)]
struct IdMapping {
    kind: &'static str,
    stored: Numbers,
    here: Numbers,
    mapping: OwnerMapping,
    /// The ID that owns the destination now.
    present: Option<u32>,
    /// The stored IDs seen so far, with their new IDs. `None` if that would be another person's.
    met: BTreeMap<u32, Option<u32>>,
    warnings: BTreeSet<Text>,
}

fn names_of(all: &Numbers, number: u32) -> impl Iterator<Item = &String> {
    all.iter().filter(move |(_, n)| **n == number).map(|(name, _)| name)
}

fn is_personal(number: u32) -> bool {
    number >= PEOPLE && !NOBODY.contains(&number)
}

impl IdMapping {
    fn number(&mut self, was: u32) -> Option<u32> {
        if let Some(now) = self.met.get(&was) {
            return *now;
        }
        let now = self.judge(was);
        self.met.insert(was, now);
        now
    }

    fn judge(&mut self, was: u32) -> Option<u32> {
        let names = names_of(&self.stored, was).map(|name| (name, self.here.get(name).copied()));
        // Of several names for one ID, the one that differs least counts.
        let Some((name, now)) = names.min_by_key(|(_, now)| (*now != Some(was), now.is_none())) else {
            return Some(was);
        };
        let is_by_name = match self.mapping {
            OwnerMapping::Personal => is_personal(was),
            OwnerMapping::All => true,
            OwnerMapping::Numeric => false,
        };
        let kind = self.kind;
        let name = show_path(name.as_bytes());
        let fact = match now {
            Some(now) if now == was || is_by_name => return Some(now),
            Some(now) => t!("the {kind:t} {name} has the id {now} on this system"),
            None => t!("this system has no {kind:t} {name}"),
        };
        let holder = names_of(&self.here, was).next();
        if let Some(holder) = holder
            && is_by_name
            && is_personal(was)
        {
            let is_renamed = self.present == Some(was) && !self.stored.contains_key(holder);
            if is_renamed {
                return Some(was);
            }
            let whose = t!("its files are assigned to root, because the {kind:t} {holder} has its old id {was}");
            let advice = "create it and restore them again, or keep the numeric ids with --numeric-owners";
            self.warnings.insert(Text::join([fact, whose, advice.into()], "; "));
            return None;
        }
        let whose = match holder {
            Some(other) => t!("files with its old id {was} are assigned to the {kind:t} {other}"),
            None => t!("its files keep the old id {was}"),
        };
        let advice = match now {
            Some(_) => "restore them with --owners-by-name",
            None => "create it, and restore them with --owners-by-name",
        };
        self.warnings.insert(Text::join([fact, whose, advice.into()], "; "));
        Some(was)
    }

    /// Renumbers an owner. One without an account becomes root, and loses the bit `set_id`, which would now give root's
    /// rights.
    fn pass(&mut self, id: &mut u32, mode: &mut u32, set_id: u32) {
        match self.number(*id) {
            Some(now) => *id = now,
            None => {
                *id = 0;
                *mode &= !set_id;
            }
        }
    }
}

pub fn has_access_list(entry: &Entry) -> bool {
    entry.xattrs.iter().any(|(name, _)| is_access_list(name))
}

fn is_access_list(name: &[u8]) -> bool {
    name.starts_with(b"system.posix_acl_")
}

impl Renumbering {
    /// `present` has the user and the group that own the destination now. If one has a stored ID under a new name, it
    /// is the same account, renamed.
    pub fn new(
        stored: SystemAccounts,
        here: SystemAccounts,
        mapping: OwnerMapping,
        present: Option<(u32, u32)>,
    ) -> Self {
        let change = |kind, stored, here, present| IdMapping {
            kind,
            stored,
            here,
            mapping,
            present,
            met: BTreeMap::new(),
            warnings: BTreeSet::new(),
        };
        Self {
            users: change("user", stored.users, here.users, present.map(|(uid, _)| uid)),
            groups: change("group", stored.groups, here.groups, present.map(|(_, gid)| gid)),
        }
    }

    /// Renumbers the owner, the group and the ACLs of an entry.
    pub fn pass(&mut self, entry: &mut Entry) {
        self.users.pass(&mut entry.meta.uid, &mut entry.meta.mode, SET_UID);
        self.groups.pass(&mut entry.meta.gid, &mut entry.meta.mode, SET_GID);
        for (_, list) in entry.xattrs.iter_mut().filter(|(name, _)| is_access_list(name)) {
            self.pass_list(list);
        }
    }

    pub fn pass_folder(&mut self, folder: &mut ParentFolder) {
        self.users.pass(&mut folder.uid, &mut folder.mode, SET_UID);
        self.groups.pass(&mut folder.gid, &mut folder.mode, SET_GID);
    }

    /// An ACL has a version, and entries of tag, permissions and ID. An entry that would name another person is
    /// removed.
    fn pass_list(&mut self, list: &mut Vec<u8>) {
        let number = |e: &[u8; 8]| u32::from_le_bytes([e[4], e[5], e[6], e[7]]);
        let (stored, _) = list.get(4..).unwrap_or_default().as_chunks::<8>();
        let mut entries = Vec::new();
        for mut entry in stored.iter().copied() {
            let now = match [entry[0], entry[1]] {
                ACL_USER => self.users.number(number(&entry)),
                ACL_GROUP => self.groups.number(number(&entry)),
                _ => Some(number(&entry)),
            };
            if let Some(now) = now {
                entry[4..].copy_from_slice(&now.to_le_bytes());
                entries.push(entry);
            }
        }
        if entries != stored {
            entries.sort_by_key(|entry| (entry[0], number(entry)));
            list.truncate(4);
            list.extend(entries.concat());
        }
    }

    /// A line for each user and group whose files do not get their name.
    pub fn warnings(self) -> impl Iterator<Item = Text> {
        self.users.warnings.into_iter().chain(self.groups.warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(users: &str, groups: &str) -> SystemAccounts {
        SystemAccounts { users: numbers(&users.replace(' ', "\n")), groups: numbers(&groups.replace(' ', "\n")) }
    }

    /// Ann and Ben have swapped their numbers. Cat and Fay have no account, and Gus has Fay's number.
    fn renumbering(mapping: OwnerMapping, present: Option<(u32, u32)>) -> Renumbering {
        let old = "root:x:0 ann:x:1000 ben:x:1001 cat:x:1002 al:x:1004 eve:x:1004 fay:x:1005 nobody:x:65534";
        let new = "root:x:0 ben:x:1000 ann:x:1001 eve:x:1004 gus:x:1005 nobody:x:99";
        Renumbering::new(system(old, "staff:x:50"), system(new, "staff:x:60"), mapping, present)
    }

    fn passed(renumbering: &mut Renumbering, uid: u32) -> ParentFolder {
        let mut folder = ParentFolder { mode: 0o6755, uid, gid: 50 };
        renumbering.pass_folder(&mut folder);
        folder
    }

    #[test]
    fn each_mapping_renumbers_its_own_accounts_and_warns_of_the_rest() {
        let stored = [0, 1000, 1002, 1004, 1005, 7, 65_534];
        for (mapping, users, group, warnings) in [
            (OwnerMapping::Numeric, stored, 50, 5),
            (OwnerMapping::Personal, [0, 1001, 1002, 1004, 0, 7, 65_534], 50, 4),
            (OwnerMapping::All, [0, 1001, 1002, 1004, 0, 7, 99], 60, 2),
        ] {
            let mut renumbering = renumbering(mapping, None);
            let owners = stored.map(|uid| passed(&mut renumbering, uid)).map(|folder| (folder.uid, folder.gid));
            assert_eq!(owners, users.map(|uid| (uid, group)), "{mapping:?}");
            assert_eq!(renumbering.warnings().count(), warnings, "{mapping:?}");
        }
    }

    #[test]
    fn a_missing_person_becomes_root_without_set_uid_unless_the_account_was_renamed() {
        let missing = passed(&mut renumbering(OwnerMapping::Personal, Some((1000, 50))), 1005);
        assert_eq!((missing.uid, missing.mode), (0, 0o2755));
        let renamed = passed(&mut renumbering(OwnerMapping::Personal, Some((1005, 50))), 1005);
        assert_eq!((renamed.uid, renamed.mode), (1005, 0o6755));
    }

    #[test]
    fn access_lists_follow_the_names_and_stay_in_order() {
        let list = |entries: &[(u8, u8, u32)]| {
            let bytes = entries.iter().flat_map(|(tag, rights, id)| [[*tag, 0, *rights, 0], id.to_le_bytes()].concat());
            Vec::from_iter([2, 0, 0, 0].into_iter().chain(bytes))
        };
        let mut acl = list(&[(1, 7, u32::MAX), (2, 6, 1000), (2, 4, 1001), (2, 7, 1005), (8, 5, 50)]);
        renumbering(OwnerMapping::All, None).pass_list(&mut acl);
        assert_eq!(acl, list(&[(1, 7, u32::MAX), (2, 4, 1000), (2, 6, 1001), (8, 5, 60)]));
    }

    #[test]
    fn of_a_long_list_people_are_kept_first_and_its_size_is_known() {
        let users = kept((1..5000).map(|n| (format!("user{n}"), n)).collect());
        assert!(users.contains_key("user1000") && !users.contains_key("user999"));
        let all = SystemAccounts { groups: [("g".into(), u32::MAX)].into(), users };
        let len = serde_json::to_vec(&all).unwrap().len() as u64;
        assert!(len <= all.json_len_max() && all.json_len_max() < 17 << 10);
    }
}
