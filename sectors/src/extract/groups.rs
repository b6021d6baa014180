//! A symlink in a group-writable directory could have been planted by any member of the group. But many systems give
//! each user a private group, which may write in all their folders. This module tells the two apart, by `/etc/passwd`
//! and `/etc/group`. A group that cannot be looked up there is never private.

use crate::tree::accounts::system_list;

/// The fields of each line of `/etc/passwd` or `/etc/group`.
fn lines(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().map(|l| l.split(':').collect())
}

/// Whether all members of a group are `known`, by the contents of the two files. A group or member that is not listed
/// gives `false`, because it may come from a directory server.
fn all_known(users: &str, groups: &str, gid: u32, known: &dyn Fn(u32) -> bool) -> bool {
    let number = |f: &[&str], i: usize| f.get(i).and_then(|n| n.parse::<u32>().ok());
    let uid_of = |name: &str| lines(users).find(|f| f.first() == Some(&name)).and_then(|f| number(&f, 2));
    let Some(group) = lines(groups).find(|f| number(f, 2) == Some(gid)) else { return false };
    let members = group.get(3).copied().unwrap_or_default();
    let mut supplementary = members.split(',').filter(|name| !name.is_empty());
    let mut primary = lines(users).filter(|user| number(user, 3) == Some(gid));
    supplementary.all(|name| uid_of(name).is_some_and(known)) && primary.all(|user| number(&user, 2).is_some_and(known))
}

pub(super) fn is_private(gid: u32, known: &dyn Fn(u32) -> bool) -> bool {
    match (system_list("/etc/passwd"), system_list("/etc/group")) {
        (Some(users), Some(groups)) => all_known(&users, &groups, gid, known),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_private_if_only_known_users_are_in_it() {
        let users =
            "root:x:0:0::/root:/bin/sh\nann:x:1000:1000::/home/ann:/bin/sh\nben:x:1001:100::/home/ben:/bin/sh\n";
        let groups = "root:x:0:\nann:x:1000:\nusers:x:100:\nboth:x:50:ann,ben\nodd:x:51:gone\nhers:x:52:ann\n";
        let hers = |gid| all_known(users, groups, gid, &|uid| uid == 0 || uid == 1000);
        assert!(hers(1000) && hers(52) && hers(0));
        assert!(!hers(100), "it is the first group of another user");
        assert!(!hers(50) && !hers(51) && !hers(7), "another member, one that is not known, and no such group");
    }
}
