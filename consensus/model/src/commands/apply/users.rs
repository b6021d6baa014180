//! A zone may back up the sources of several people. This module keeps each user's sources, rights and key.
//!
//! A source belongs to at most one user, and its settings must stay within that user's rights. While a user is locked,
//! their settings, key and sources cannot be edited. Removing a user removes no source and no backup.

use zoneward_base::ids::{SourceId, UserId};

use super::{ApplyResult, Refusal, StateChange, StateRow, name_ok};
use crate::limits::{USER_SOURCES_MAX, USERS_MAX};
use crate::records::Source;
use crate::records::users::{User, UserKey};

pub fn put(change: &mut StateChange<'_>, user: &User) -> ApplyResult {
    name_ok(&user.name)?;
    if let Some(what) = user.rights.fault() {
        return Err(Refusal::Range(what));
    }
    if change.state.users.values().any(|u| u.name == user.name && u.id != user.id) {
        return Err(Refusal::Exists("a user with this name"));
    }
    let old = change.state.users.get(&user.id);
    if old.is_none() && change.state.users.len() >= USERS_MAX {
        return Err(Refusal::Range("the number of users"));
    }
    if user.sources.len() > USER_SOURCES_MAX {
        return Err(Refusal::Range("the number of the user's sources"));
    }
    if let Some(old) = old
        && old.locked
        && user.locked
    {
        return Err(Refusal::State("the user, who is locked,"));
    }
    for id in &user.sources {
        if let Some(other) = change.state.user_of(*id)
            && other.id != user.id
        {
            return Err(Refusal::Exists("another user who owns this source"));
        }
        match change.state.sources.get(id) {
            Some(source) => check_rights(user, source)?,
            // A user keeps a source that is no longer backed up.
            None if old.is_some_and(|old| old.sources.contains(id)) => {}
            None => return Err(Refusal::Unknown("a source")),
        }
    }
    let record = match old {
        Some(old) => User { added_ms: old.added_ms, key: old.key.clone(), ..user.clone() },
        None => User { added_ms: change.now, key: None, ..user.clone() },
    };
    change.state.users.insert(user.id, record);
    change.rows.insert(StateRow::User(user.id));
    Ok(())
}

pub fn set_key(change: &mut StateChange<'_>, id: UserId, key: &UserKey) -> ApplyResult {
    if let Some(what) = key.fault() {
        return Err(Refusal::Range(what));
    }
    let user = change.state.users.get_mut(&id).ok_or(Refusal::Unknown("the user"))?;
    if user.locked {
        return Err(Refusal::State("the user, who is locked,"));
    }
    user.key = Some(key.clone());
    change.rows.insert(StateRow::User(id));
    Ok(())
}

/// Removes a user. Their sources stay, and belong to nobody.
pub fn remove(change: &mut StateChange<'_>, id: UserId) -> ApplyResult {
    change.state.users.remove(&id).ok_or(Refusal::Unknown("the user"))?;
    change.rows.insert(StateRow::User(id));
    Ok(())
}

/// Checks whether a source may have these settings: its user is not locked, and has the rights.
pub fn check_source(change: &StateChange<'_>, source: &Source) -> ApplyResult {
    check_unlocked(change, source.id)?;
    match change.state.user_of(source.id) {
        Some(user) => check_rights(user, source),
        None => Ok(()),
    }
}

fn check_rights(user: &User, source: &Source) -> ApplyResult {
    match user.rights.exceeded(source) {
        Some(what) => Err(Refusal::Range(what)),
        None => Ok(()),
    }
}

pub fn check_unlocked(change: &StateChange<'_>, source: SourceId) -> ApplyResult {
    match change.state.user_of(source) {
        Some(user) if user.locked => Err(Refusal::State("the source's user, who is locked,")),
        _ => Ok(()),
    }
}

/// Takes a source from its user, once no checkpoint holds it and it is not backed up.
pub fn forget_source(change: &mut StateChange<'_>, source: SourceId) {
    for user in change.state.users.values_mut().filter(|user| user.sources.contains(&source)) {
        user.sources.remove(&source);
        change.rows.insert(StateRow::User(user.id));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::records::State;
    use crate::records::users::Rights;
    use crate::samples as s;

    fn say(state: &mut State, command: &Command) -> CommandOutcome {
        let (index, now) = (state.revision + 1, state.last_time_ms);
        apply(state, index, now, s::node(), command).0
    }

    fn state() -> State {
        let mut state = s::state_after(&s::begin());
        s::all_done(&mut state, &[s::put_source(7, b"/u/ann", 0), s::put_source(8, b"/u/bob", 5)]);
        state
    }

    fn user(n: u8, name: &str, sources: &[u8]) -> User {
        let Command::PutUser { user } = s::put_user(n, name, sources) else { unreachable!() };
        user
    }

    fn range(o: &CommandOutcome) -> bool {
        matches!(o, CommandOutcome::Refused(Refusal::Range(_)))
    }

    #[test]
    fn sources_with_two_users_equal_names_and_exceeded_rights_are_refused() {
        let mut state = state();
        let put = |user: User| Command::PutUser { user };
        assert_eq!(say(&mut state, &put(user(1, "ann", &[7]))), CommandOutcome::Done);
        assert_eq!(
            say(&mut state, &put(user(2, "ann", &[]))),
            CommandOutcome::Refused(Refusal::Exists("a user with this name"))
        );
        assert!(matches!(say(&mut state, &put(user(2, "bob", &[7]))), CommandOutcome::Refused(Refusal::Exists(_))));
        assert_eq!(say(&mut state, &put(user(2, "bob", &[9]))), CommandOutcome::Refused(Refusal::Unknown("a source")));
        assert!(range(&say(&mut state, &put(user(2, "bob", &[8])))), "the priority is above the user's highest");
        let rights = Rights { priority_max: 5, copies_max: 1, quota_bytes: None };
        assert!(range(&say(&mut state, &put(User { rights, ..user(2, "bob", &[8]) }))), "two copies by priority");
        let rights = Rights { copies_max: 2, ..rights };
        assert_eq!(say(&mut state, &put(User { rights, ..user(2, "bob", &[8]) })), CommandOutcome::Done);
        // From then on, the settings of the user's sources must fit the rights too. Other sources are not affected.
        assert!(range(&say(&mut state, &s::put_source(8, b"/u/bob", 6))));
        assert_eq!(say(&mut state, &s::put_source(8, b"/u/bob", 4)), CommandOutcome::Done);
        assert_eq!(say(&mut state, &s::put_source(9, b"/srv", 50)), CommandOutcome::Done);
        assert!(say(&mut state, &put(user(3, "", &[]))) != CommandOutcome::Done);
        assert_eq!(state.user_of(s::source(8)).map(|u| u.name.as_str()), Some("bob"));
    }

    #[test]
    fn nothing_of_a_locked_user_can_change() {
        let mut state = state();
        let locked = User { locked: true, ..user(1, "ann", &[7]) };
        assert_eq!(say(&mut state, &Command::PutUser { user: locked.clone() }), CommandOutcome::Done);
        let before = state.clone();
        for command in [
            Command::PutUser { user: User { name: "anna".into(), ..locked } },
            Command::SetUserKey { user: s::user(1), key: s::user_key() },
            s::put_source(7, b"/u/ann", -3),
            s::set_reading(7, "true", 5),
            Command::RemoveSource { source: s::source(7) },
        ] {
            assert!(matches!(say(&mut state, &command), CommandOutcome::Refused(Refusal::State(_))), "{command:?}");
        }
        assert_eq!((&state.users, &state.sources), (&before.users, &before.sources));
        assert_eq!(say(&mut state, &Command::PutUser { user: user(1, "ann", &[7]) }), CommandOutcome::Done);
        assert_eq!(say(&mut state, &Command::RemoveSource { source: s::source(7) }), CommandOutcome::Done);
        assert_eq!(state.users[&s::user(1)].sources, BTreeSet::new(), "no checkpoint held it");
    }

    #[test]
    fn a_users_key_survives_new_settings_and_a_long_one_is_refused() {
        let mut state = state();
        let key = s::user_key();
        let set = |key: UserKey| Command::SetUserKey { user: s::user(1), key };
        assert_eq!(say(&mut state, &set(key.clone())), CommandOutcome::Refused(Refusal::Unknown("the user")));
        say(&mut state, &Command::PutUser { user: user(1, "ann", &[]) });
        assert!(range(&say(&mut state, &set(UserKey { file: "x".repeat(1 << 20), ..key.clone() }))));
        assert_eq!(say(&mut state, &set(key.clone())), CommandOutcome::Done);
        // A change of the user's settings leaves their key alone.
        say(&mut state, &Command::PutUser { user: user(1, "anna", &[7]) });
        assert_eq!(state.users[&s::user(1)].key, Some(key));
        assert_eq!(say(&mut state, &Command::RemoveUser { user: s::user(1) }), CommandOutcome::Done);
        assert!(state.users.is_empty() && state.sources.contains_key(&s::source(7)));
        for n in 0..USERS_MAX as u8 {
            assert_eq!(
                say(&mut state, &Command::PutUser { user: user(n, &format!("u{n}"), &[]) }),
                CommandOutcome::Done
            );
        }
        assert!(range(&say(&mut state, &Command::PutUser { user: user(200, "more", &[]) })));
    }
}
