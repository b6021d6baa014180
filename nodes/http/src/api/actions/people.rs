//! Adding, changing and removing the people of this node's console.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;
use zoneward_model::records::State;
use zoneward_ops::text::units::show_path;
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::ids::hex;
use zoneward_zone::util::clock::now_ms;

use super::browsers::{SignInRefusal, new_password, save, try_password};
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};
use crate::console_auth::LoginAccount;
use crate::console_auth::browsers::Browsers;
use crate::console_auth::password::{Password, WeakPassword};
use crate::console_auth::people::{NAME_LEN_MAX, PEOPLE_MAX, Person, PersonRole, Profile, SOURCES_MAX};

/// Why a person or a password is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PersonFault {
    Name,
    NameTaken,
    TooMany,
    /// A folder of `inner` is in one of `outer`, who was not given it.
    Inside {
        folder: String,
        inner: String,
        outer: String,
    },
    Weak(WeakPassword),
    Differs,
    /// The new password is the old one.
    Unchanged,
    Old(SignInRefusal),
}

pub fn no_person() -> Problem {
    Problem::not_found(&t!("no such person exists on this node"))
}

/// A member gets all that is in their folders. That must not bring them another member's folder unasked.
fn inside(state: &State, inner: &Profile, outer: &Profile) -> Option<PersonFault> {
    let share = SourceShare::Only(outer.sources.clone());
    let mut others = inner.sources.difference(&outer.sources).filter_map(|id| state.source_ever(*id));
    let folder = show_path(&state.full_name(others.find(|source| share.covers(state, source))?));
    Some(PersonFault::Inside { folder, inner: inner.name.clone(), outer: outer.name.clone() })
}

fn check(state: &State, people: &[Person], id: &str, new: &Profile) -> Result<(), PersonFault> {
    let others = || people.iter().filter(|other| other.id != id);
    if !(1..=NAME_LEN_MAX).contains(&new.name.chars().count()) || new.name.contains(char::is_control) {
        return Err(PersonFault::Name);
    } else if others().any(|other| other.is_called(&new.name)) {
        return Err(PersonFault::NameTaken);
    } else if others().count() >= PEOPLE_MAX {
        return Err(PersonFault::TooMany);
    }
    for other in others() {
        if let Some(fault) = inside(state, new, &other.profile).or_else(|| inside(state, &other.profile, new)) {
            return Err(fault);
        }
    }
    Ok(())
}

fn new_id() -> String {
    hex(&Secret32::random().0[..8])
}

/// A change by the command line, which knows people by their names.
#[derive(Clone, Serialize, Deserialize)]
pub enum PersonChange {
    /// A person who is known keeps their password.
    Put {
        profile: Profile,
        first_password: Password,
    },
    Remove {
        name: String,
    },
}

impl PersonChange {
    pub fn apply(self, state: &State, all: &mut Browsers) -> Result<(), PersonFault> {
        let (Self::Put { profile: Profile { name, .. }, .. } | Self::Remove { name }) = &self;
        let known = all.people().iter().find(|person| person.is_called(name)).cloned();
        let person = match (self, known) {
            (Self::Put { profile, .. }, Some(known)) => Person { profile, ..known },
            (Self::Put { profile, first_password }, None) => {
                Person { id: new_id(), profile, password: first_password, password_ms: now_ms() }
            }
            (Self::Remove { .. }, known) => {
                if let Some(person) = known {
                    all.remove_person(&person.id, "");
                }
                return Ok(());
            }
        };
        check(state, all.people(), &person.id, &person.profile)?;
        all.put_person(person, "");
        Ok(())
    }
}

/// Adds a person, or changes the one with this id. An empty password leaves theirs. `by` is the browser that stays
/// signed in. Returns the id.
pub async fn put(
    api: &Api,
    id: Option<&str>,
    (mut profile, password): (Profile, Zeroizing<String>),
    by: &str,
) -> Result<Result<String, PersonFault>, Problem> {
    let state = api.node.cluster.view();
    profile.sources.retain(|id| profile.role == PersonRole::Member && state.source_ever(*id).is_some());
    if profile.sources.len() > SOURCES_MAX {
        return Err(Problem::value("sources", t!("at most {SOURCES_MAX}")));
    }
    let fresh = match id.is_some() && password.is_empty() {
        true => None,
        false => match new_password(api, password, &profile.name).await? {
            Ok(password) => Some((password, now_ms())),
            Err(weak) => return Ok(Err(PersonFault::Weak(weak))),
        },
    };
    let id = {
        let mut all = api.console_auth.browsers();
        let before = id.map(|id| all.person(id).ok_or_else(no_person)).transpose()?;
        let (password, password_ms) =
            fresh.or(before.map(|p| (p.password.clone(), p.password_ms))).ok_or_else(no_person)?;
        let id = id.map_or_else(new_id, str::to_owned);
        if let Err(fault) = check(&state, all.people(), &id, &profile) {
            return Ok(Err(fault));
        }
        all.put_person(Person { id: id.clone(), profile, password, password_ms }, by);
        id
    };
    api.console_auth.watchers.changed();
    save(api).await.map(|()| Ok(id))
}

/// Removes a person, and signs their browsers out. Their backups stay. `by` is the browser that asks.
pub async fn remove(api: &Api, id: &str, by: &str) -> Result<(), Problem> {
    api.console_auth.browsers().remove_person(id, by);
    api.console_auth.watchers.changed();
    save(api).await
}

/// A person changes their own password. `by` is their browser, and its address.
pub async fn change_password(
    api: &Api,
    id: &str,
    [old, new]: [Zeroizing<String>; 2],
    (by, from): (&str, Option<IpAddr>),
) -> Result<Result<(), PersonFault>, Problem> {
    let before = api.console_auth.browsers().person(id).cloned().ok_or_else(no_person)?;
    let is_unchanged = old == new;
    if let Err(refusal) = try_password(api, &LoginAccount::Person(id.to_owned()), old, from).await? {
        return Ok(Err(PersonFault::Old(refusal)));
    }
    let password = match new_password(api, new, &before.profile.name).await? {
        _ if is_unchanged => return Ok(Err(PersonFault::Unchanged)),
        Ok(password) => password,
        Err(weak) => return Ok(Err(PersonFault::Weak(weak))),
    };
    {
        let mut all = api.console_auth.browsers();
        // An owner may have changed the person meanwhile.
        let now = all.person(id).filter(|now| now.password == before.password).cloned().ok_or_else(Problem::stale)?;
        all.put_person(Person { password, password_ms: now_ms(), ..now }, by);
    }
    save(api).await.map(Ok)
}
