//! `target`: adds, changes and removes the zone's targets.

pub(super) mod code;
mod ls;
mod place;
mod probe;
pub(super) mod serve;
pub(super) mod token;

use zoneward_actors::zone::Zone;
use zoneward_actors::zone::init::{Edit, add_target, edit_target, set_credentials};
use zoneward_consensus::command::Command;
use zoneward_consensus::edit_check;
use zoneward_consensus::model::State;
use zoneward_consensus::terms::Price;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::targets::place::is_free;
use zoneward_ops::targets::{free_name, name_fits};
use zoneward_ops::terms::Said;
use zoneward_ops::units::{bytes, plural};
use zoneward_sectors::ids::TargetId;

use super::open;
use super::target_place::{parse_url, read_credentials};
use crate::cli::{Global, SetTargetArgs, TargetCommand};
use crate::output::Out;
use code::{Given, given};

pub(super) fn find_target(state: &State, name: &str) -> Result<TargetId, Failure> {
    let found = state.targets.values().find(|t| t.name == name).map(|t| t.id);
    found.ok_or_else(|| {
        Failure::new(table::NO_SUCH_TARGET, format!("no target is called {name:?}"))
            .help("zoneward target ls lists them")
    })
}

fn pause(zone: &mut Zone, name: &str, paused: bool) -> Result<(), Failure> {
    let target = find_target(zone.state(), name)?;
    Ok(zone.propose(Command::SetTarget { target, paused: Some(paused), owner_key_hash: None })?)
}

fn set(zone: &mut Zone, a: SetTargetArgs) -> Result<String, Failure> {
    let id = find_target(zone.state(), &a.target)?;
    let moves = a.name.is_some() || a.url.is_some() || a.domain.is_some();
    let terms = a.price.is_some() || a.paid_until.is_some() || a.quota.is_some();
    if !moves && !terms {
        return Err(Failure::new(table::BAD_COMMAND_LINE, "there is nothing to set")
            .help("--name, --url, --domain, --price, --paid-until or --quota"));
    }
    a.name.as_deref().map_or(Ok(()), name_fits)?;
    let url = a.url.as_deref().map(parse_url).transpose()?;
    if let Some(url) = &url {
        is_free(zone.home.dir(), zone.state(), url, Some(id))?;
    }
    let credentials = a.credentials_file.as_deref().map(read_credentials).transpose()?;
    let domain = a.domain.map(|d| if d == "none" { String::new() } else { d });
    if moves {
        edit_target(zone, id, Edit { name: a.name, url, credentials, domain, leaving: None })?;
    }
    if terms {
        set_terms(zone, id, a.price, a.paid_until, a.quota)?;
    }
    Ok(format!("target {} is changed", a.target))
}

/// Sets the given terms and keeps the rest. Refused if somebody else changed them meanwhile.
fn set_terms(
    zone: &mut Zone,
    target: TargetId,
    price: Option<Said<Price>>,
    paid_until: Option<Said<u64>>,
    quota: Option<Said<u64>>,
) -> Result<(), Failure> {
    let old = zone.state().targets.get(&target).map(|t| t.terms.clone()).unwrap_or_default();
    let command = Command::SetTerms { target, terms: zoneward_ops::terms::changed(old, price, paid_until, quota) };
    let command = match edit_check::before(zone.state(), &command) {
        Some(seen) => Command::IfSeen { seen, command: Box::new(command) },
        None => command,
    };
    Ok(zone.propose(command)?)
}

fn evacuate(zone: &mut Zone, target: &str, leaving: bool) -> Result<String, Failure> {
    let id = find_target(zone.state(), target)?;
    edit_target(zone, id, Edit { leaving: Some(leaving), ..Edit::default() })?;
    if !leaving {
        return Ok(format!("target {target} stays, and takes sectors again"));
    }
    if zone.state().usable_targets().next().is_none() {
        return Ok(format!("target {target} is to be evacuated, but there is no other: zoneward target add URL"));
    }
    Ok(format!(
        "target {target} gets nothing new. A running daemon copies its data to other targets; without a daemon, a \
         backup does. zoneward target ls shows the progress. Afterwards: zoneward target remove {target}"
    ))
}

fn remove(zone: &mut Zone, target: &str, lose: bool) -> Result<String, Failure> {
    let id = find_target(zone.state(), target)?;
    let only = (zone.state().only_on(id).len() + zoneward_actors::zone::archived::only_on(zone.state(), id)) as u64;
    if only > 0 && !lose {
        return Err(Failure::new(
            table::TARGET_HAS_ONLY_COPY,
            format!("target {target} holds the only copy of {}", plural(only, "sector", "sectors")),
        )
        .help(format!(
            "zoneward target evacuate {target} makes copies elsewhere first; --lose-copies gives this data up"
        )));
    }
    if zone.state().targets.len() == 1 {
        return Err(Failure::new(table::LAST_TARGET, format!("target {target} is the zone's only one"))
            .help("add another one first: zoneward target add URL"));
    }
    zone.propose(Command::RemoveTarget { target: id, lose })?;
    Ok(format!("target {target} is forgotten; its files are still there, and still encrypted"))
}

pub fn target(g: &Global, out: Out, command: TargetCommand) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let places = |zone: &Zone| zone.state().targets.values().map(|t| (t.url.clone(), t.login())).collect::<Vec<_>>();
    let before = places(&zone);
    let said = match command {
        // `commands::run` handles `serve` and `token`, which need no zone.
        TargetCommand::Ls | TargetCommand::Serve(_) | TargetCommand::Token(_) => None,
        TargetCommand::Add { url, credentials_file, name, domain } => {
            let Given { place, shared } = given(&url, credentials_file.as_deref())?;
            let url = &place.url;
            is_free(zone.home.dir(), zone.state(), url, None)?;
            name.as_deref().map_or(Ok(()), name_fits)?;
            let name = name.unwrap_or_else(|| free_name(zone.state()));
            super::target_place::warn_of_folder(out, url);
            let id = add_target(&mut zone, &place, &name, domain, shared)?;
            super::target_place::warn_of_caveat(out, &place);
            place::tell(out, &zone, id);
            Some(format!("target {name} added: {url}; the next backup makes the missing copies there"))
        }
        TargetCommand::Pause { target } => {
            pause(&mut zone, &target, true)?;
            Some(format!("target {target} gets nothing new; its data stays"))
        }
        TargetCommand::Resume { target } => {
            pause(&mut zone, &target, false)?;
            Some(format!("target {target} takes sectors again"))
        }
        TargetCommand::Set(a) => {
            let (id, moves) = (find_target(zone.state(), &a.target)?, a.domain.is_some() || a.url.is_some());
            let tiny = a.quota.as_ref().and_then(|quota| quota.0).filter(|len| *len < 1 << 20);
            let said = set(&mut zone, a)?;
            if let Some(len) = tiny {
                out.warn(format!("a quota of {} holds no backup: give it a unit, as in --quota 500GiB", bytes(len)));
            }
            if moves {
                place::tell(out, &zone, id);
            }
            Some(said)
        }
        TargetCommand::Test { target, size } => return probe::test(&zone, out, &target, size),
        TargetCommand::Qr { target, with_credentials } => {
            return code::show(&zone, out, &target, with_credentials);
        }
        TargetCommand::Evacuate { target, undo } => Some(evacuate(&mut zone, &target, !undo)?),
        TargetCommand::Remove { target, lose_copies } => Some(remove(&mut zone, &target, lose_copies)?),
        TargetCommand::Credentials { target, credentials_file } => {
            let id = find_target(zone.state(), &target)?;
            set_credentials(&mut zone, id, &read_credentials(&credentials_file)?)?;
            Some(format!("target {target} is opened with these credentials from now on"))
        }
    };
    if let Some(said) = said {
        out.say(said);
        if places(&zone) != before {
            out.say(
                "the recovery kit stays valid, but its list of targets is outdated. zoneward key show-recovery \
                 --same-words prints it again",
            );
        }
        if !out.json {
            return Ok(0);
        }
    }
    ls::list(g, out, &zone);
    Ok(0)
}
