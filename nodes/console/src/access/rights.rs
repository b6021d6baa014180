//! Access control for the console. A check inside each handler could be forgotten, so one table lists every route with
//! the least role that may use it, and `front` consults the table before any handler runs.
//!
//! A route that the table lacks is for owners only, and a test compares the table with the handlers. The table decides
//! only which pages open: the backups that a member reads there are limited by their `SourceShare`.

use zoneward_http::console_auth::audit_log::ConsoleAct;
use zoneward_http::console_auth::people::PersonRole;

use self::RouteNeed::{AnySignIn, Anybody, Least};

/// Who may use a route. A later value is stricter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteNeed {
    Anybody,
    /// Also with a password that has expired.
    AnySignIn,
    Least(PersonRole),
}

const VIEWER: RouteNeed = Least(PersonRole::Viewer);
const MEMBER: RouteNeed = Least(PersonRole::Member);
const OWNER: RouteNeed = Least(PersonRole::Owner);

/// A route, who may use it, and its entry in the audit log.
const TABLE: &[(&str, RouteNeed, Option<ConsoleAct>)] = &[
    ("GET /assets/{name}", Anybody, None),
    ("GET /login", Anybody, None),
    ("POST /login", Anybody, None),
    ("GET /account", AnySignIn, None),
    ("POST /account", AnySignIn, Some(ConsoleAct::ChangePassword)),
    ("POST /account/out", AnySignIn, Some(ConsoleAct::SignOut)),
    ("GET /language", AnySignIn, None),
    ("GET /live", AnySignIn, None),
    ("POST /live", AnySignIn, None),
    ("GET /", VIEWER, None),
    ("GET /files", MEMBER, None),
    ("GET /files/versions", MEMBER, None),
    ("GET /files/content", MEMBER, Some(ConsoleAct::Download)),
    ("GET /files/archive", MEMBER, Some(ConsoleAct::Download)),
    ("GET /files/parts", MEMBER, None),
    ("GET /files/preview", MEMBER, Some(ConsoleAct::Preview)),
    ("GET /files/picture", MEMBER, Some(ConsoleAct::Preview)),
    ("GET /files/thumbnail", MEMBER, Some(ConsoleAct::Preview)),
    ("GET /sources/{id}/history", MEMBER, None),
    ("POST /sources/{id}/history", OWNER, Some(ConsoleAct::ChangeBackup)),
    ("GET /sources/{id}/moments", MEMBER, None),
    ("GET /sources/{id}/alarm", MEMBER, None),
    ("GET /sources/{id}/alarm/archive", MEMBER, Some(ConsoleAct::Download)),
    ("POST /sources/{id}/alarm", OWNER, Some(ConsoleAct::ThatWasMe)),
    ("GET /restores/new", MEMBER, None),
    ("POST /restores/back", MEMBER, Some(ConsoleAct::PutBack)),
    ("GET /restores/{id}", MEMBER, None),
    ("POST /restores/{id}/stop", MEMBER, Some(ConsoleAct::StopRestore)),
    ("POST /restores/{id}/retry", MEMBER, Some(ConsoleAct::Restore)),
    // The daemon may write anywhere, so only an owner names a new folder.
    ("POST /restores/new", OWNER, Some(ConsoleAct::Restore)),
    ("GET /safety", OWNER, None),
    ("POST /later", OWNER, Some(ConsoleAct::PutOff)),
    ("GET /activity", OWNER, None),
    ("GET /activity/{id}", OWNER, None),
    ("POST /activity/{id}/stop", OWNER, Some(ConsoleAct::StopBackup)),
    ("POST /activity/{id}", OWNER, Some(ConsoleAct::ChangeBackup)),
    ("GET /checks", OWNER, None),
    ("POST /checks", OWNER, Some(ConsoleAct::Check)),
    ("POST /checks/audits", OWNER, Some(ConsoleAct::ChangeChecks)),
    ("POST /pause", OWNER, Some(ConsoleAct::Pause)),
    ("POST /resume", OWNER, Some(ConsoleAct::Resume)),
    ("POST /backups", OWNER, Some(ConsoleAct::BackUp)),
    ("GET /recovery", OWNER, None),
    ("GET /recovery/sheet", OWNER, None),
    ("GET /setup", OWNER, None),
    ("GET /stats", OWNER, None),
    ("GET /schedule", OWNER, None),
    ("POST /schedule", OWNER, Some(ConsoleAct::ChangeSchedule)),
    ("POST /schedule/remove", OWNER, Some(ConsoleAct::ChangeSchedule)),
    ("GET /speed", OWNER, None),
    ("POST /speed", OWNER, Some(ConsoleAct::ChangeSchedule)),
    ("GET /rules", OWNER, None),
    ("POST /rules", OWNER, Some(ConsoleAct::ChangeRules)),
    ("GET /notices", OWNER, None),
    ("GET /notices/new", OWNER, None),
    ("POST /notices/new", OWNER, Some(ConsoleAct::ChangeNotices)),
    ("POST /notices/test", OWNER, Some(ConsoleAct::TestNotices)),
    ("POST /notices/report", OWNER, Some(ConsoleAct::ChangeNotices)),
    ("POST /notices/remove", OWNER, Some(ConsoleAct::ChangeNotices)),
    ("GET /phones", OWNER, None),
    ("POST /phones", OWNER, Some(ConsoleAct::LetPhoneIn)),
    ("POST /phones/close", OWNER, Some(ConsoleAct::ShutPhonesOut)),
    ("GET /sources/computer", OWNER, None),
    ("POST /sources/computer", OWNER, Some(ConsoleAct::AddSource)),
    ("GET /sources/applications", OWNER, None),
    ("POST /sources/applications", OWNER, Some(ConsoleAct::AddSource)),
    ("GET /sources/{id}/load", OWNER, None),
    ("GET /sources/{id}/mirrors", OWNER, None),
    ("POST /sources/{id}/jobs", OWNER, Some(ConsoleAct::BeginJob)),
    ("GET /jobs/{id}", OWNER, None),
    ("POST /jobs/{id}/stop", OWNER, Some(ConsoleAct::StopJob)),
    ("GET /sources/new", OWNER, None),
    ("POST /sources/new", OWNER, Some(ConsoleAct::AddSource)),
    ("GET /sources/{id}", OWNER, None),
    ("POST /sources/{id}", OWNER, Some(ConsoleAct::ChangeSource)),
    ("POST /sources/{id}/allow", OWNER, Some(ConsoleAct::ChangeSource)),
    ("POST /sources/{id}/remove", OWNER, Some(ConsoleAct::RemoveSource)),
    ("GET /targets/new", OWNER, None),
    ("POST /targets/new", OWNER, Some(ConsoleAct::TestTarget)),
    ("GET /providers/{id}", OWNER, None),
    ("POST /providers/{id}", OWNER, Some(ConsoleAct::TestTarget)),
    ("POST /targets/picture", OWNER, None),
    ("POST /targets/add", OWNER, Some(ConsoleAct::AddTarget)),
    ("GET /targets/{id}", OWNER, None),
    ("POST /targets/{id}", OWNER, Some(ConsoleAct::ChangeTarget)),
    ("POST /targets/{id}/credentials", OWNER, Some(ConsoleAct::ChangeTarget)),
    ("POST /targets/{id}/switch", OWNER, Some(ConsoleAct::ChangeTarget)),
    ("POST /targets/{id}/test", OWNER, Some(ConsoleAct::TestTarget)),
    ("GET /targets/{id}/remove", OWNER, None),
    ("POST /targets/{id}/remove", OWNER, Some(ConsoleAct::RemoveTarget)),
    ("GET /devices/new", OWNER, None),
    ("GET /devices/{id}", OWNER, None),
    ("POST /devices/{id}", OWNER, Some(ConsoleAct::ChangeDevice)),
    ("POST /devices/here/put-back", OWNER, Some(ConsoleAct::ChangeDevice)),
    ("GET /browsers", OWNER, None),
    ("POST /browsers", OWNER, Some(ConsoleAct::ChangePassword)),
    ("POST /browsers/no-password", OWNER, Some(ConsoleAct::ChangePassword)),
    ("POST /browsers/lock", OWNER, None),
    ("POST /browsers/{id}/out", OWNER, Some(ConsoleAct::SignOut)),
    ("GET /people", OWNER, None),
    ("GET /people/new", OWNER, None),
    ("POST /people/new", OWNER, Some(ConsoleAct::AddPerson)),
    ("GET /people/{id}", OWNER, None),
    ("POST /people/{id}", OWNER, Some(ConsoleAct::ChangePerson)),
    ("POST /people/{id}/remove", OWNER, Some(ConsoleAct::RemovePerson)),
    ("GET /deeds", OWNER, None),
];

/// The role and audit action of a request. `path` is as the router reads it, with its first slash.
pub fn of(is_post: bool, path: &str) -> (RouteNeed, Option<ConsoleAct>) {
    let mut rows = TABLE.iter().filter(|(route, ..)| fits(route, is_post, path));
    let Some(&(_, mut need, act)) = rows.next() else { return (OWNER, None) };
    // Where two rows match, the stricter wins.
    for &(_, other, _) in rows {
        need = need.max(other);
    }
    (need, act)
}

/// Whether a request matches a route of the table. A segment such as `{id}` matches any non-empty segment.
fn fits(route: &str, is_post: bool, path: &str) -> bool {
    let method = if is_post { "POST " } else { "GET " };
    let Some(pattern) = route.strip_prefix(method) else { return false };
    if pattern.split('/').count() != path.split('/').count() {
        return false;
    }
    for (wanted, given) in pattern.split('/').zip(path.split('/')) {
        let fills_placeholder = wanted.starts_with('{') && !given.is_empty();
        if wanted != given && !fills_placeholder {
            return false;
        }
    }
    true
}

pub fn may_open(role: PersonRole, page: &str) -> bool {
    let (need, _) = of(false, &format!("/{page}"));
    need <= Least(role)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_request_gets_the_row_of_its_route_or_needs_an_owner() {
        for (is_post, path, need, act) in [
            (false, "/login", Anybody, None),
            (false, "/", VIEWER, None),
            (false, "/files/content", MEMBER, Some(ConsoleAct::Download)),
            (false, "/sources/1/alarm", MEMBER, None),
            (true, "/sources/1/alarm", OWNER, Some(ConsoleAct::ThatWasMe)),
            (false, "/sources//alarm", OWNER, None),
            (false, "/files/", OWNER, None),
            (true, "/people/new", OWNER, Some(ConsoleAct::AddPerson)),
        ] {
            assert_eq!(of(is_post, path), (need, act), "{path}");
        }
    }

    #[test]
    fn the_table_has_each_route_once_and_no_other() {
        let mut routes = BTreeSet::new();
        for (_, text) in crate::tests::sources() {
            let of_line = |line: &str| {
                let (method, path) = line.strip_prefix("#[")?.strip_suffix("\")]")?.split_once("(\"/")?;
                Some(format!("{} /{path}", method.to_uppercase()))
            };
            routes.extend(text.lines().filter_map(of_line));
        }
        let mut listed: Vec<_> = TABLE.iter().map(|(route, ..)| route.to_string()).collect();
        listed.sort();
        assert_eq!(listed, Vec::from_iter(routes));
        assert_eq!([of(false, "/files/other").0, of(true, "/files").0], [OWNER, OWNER]);
    }
}
