//! `target`: adds, changes and removes the zone's targets.

pub(crate) mod code;
mod friends;
mod ls;
mod place;
mod probe;
pub(crate) mod serve;
pub(crate) mod token;

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_ops::targets::folder::warn_of_doubts;
use zoneward_ops::targets::place::parse_url;
use zoneward_ops::targets::{
    self, CopiesPolicy, NewCredentials, TargetAddress, TargetCandidate, TargetChange, by_name,
};
use zoneward_ops::text::units::plural;
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::Zone;

use crate::cli::{GlobalArgs, SetTargetArgs, TargetCommand};
use crate::commands::storage::target_place::read_credentials;
use crate::commands::{context, open, operate};
use crate::output::Out;

pub(crate) fn add(
    g: &GlobalArgs,
    zone: &mut Zone,
    address: TargetAddress,
    name: Option<String>,
    domain: Option<String>,
) -> Result<Text, Failure> {
    let mut new = TargetCandidate::at(&context(g, zone), address)?;
    new.label(zone.state(), name, domain)?;
    let name = new.name().to_owned();
    let url = new.url().clone();
    // A doubt may explain why adding fails, so it is shown first.
    warn_of_doubts(&g.out(), &url, &targets::doubts(&context(g, zone), &url)?);
    let targets::AddedTarget { id, has_old_copies } = operate(g, zone, |cx| targets::add(cx, new))?;
    place::tell(g.out(), zone, id);
    if has_old_copies {
        match crate::commands::access::keys::unlock(g, zone) {
            Ok(owner) => take_old_copies(g.out(), zone, id, &owner.keys)?,
            Err(e) => g.out().warn(t!("{}; {:t}", e.what, targets::OLD_COPIES_WAIT)),
        }
    }
    for line in targets::upload::preview(zone, id) {
        g.out().say(line);
    }
    Ok(t!("target {name} added: {url}; the next backup stores the missing copies there"))
}

pub(crate) fn take_old_copies(out: Out, zone: &mut Zone, id: TargetId, owner: &OwnerKeys) -> Result<(), Failure> {
    let taken = targets::take_old_copies(zone, id, owner)?;
    for warning in &taken.warnings {
        out.warn(warning);
    }
    if taken.value > 0 {
        out.say(t!(
            "the zone uses the target's existing backup data again: {}",
            plural(taken.value, "sector", "sectors")
        ));
    }
    Ok(())
}

fn change(g: &GlobalArgs, zone: &mut Zone, name: &str, change: TargetChange) -> Result<TargetId, Failure> {
    let id = by_name(zone.state(), name)?;
    operate(g, zone, |cx| targets::change(cx, id, change)).map(|()| id)
}

fn login(file: &Path) -> Result<NewCredentials, Failure> {
    read_credentials(file).map(NewCredentials::Whole)
}

pub(crate) fn set(g: &GlobalArgs, zone: &mut Zone, a: SetTargetArgs) -> Result<Text, Failure> {
    let SetTargetArgs {
        target,
        name,
        url,
        credentials_file,
        domain,
        price,
        paid_until,
        quota,
        audit_budget,
        swap_every: swap,
        in_return,
        data,
        parity,
    } = a;
    let in_return = in_return.map(|account| friends::account(account, data)).transpose()?;
    by_name(zone.state(), &target)?;
    let moves = domain.is_some() || url.is_some();
    let url = url.as_deref().map(parse_url).transpose()?;
    let login = credentials_file.as_deref().map(login).transpose()?;
    let domain = domain.map(|d| if d.eq_ignore_ascii_case("none") { String::new() } else { d });
    let id = change(
        g,
        zone,
        &target,
        TargetChange {
            name,
            url,
            login,
            domain,
            price,
            paid_until,
            quota,
            audit_budget,
            swap,
            in_return,
            parity,
            ..TargetChange::default()
        },
    )?;
    if moves && zone.rehearsal().is_none() {
        place::tell(g.out(), zone, id);
        for line in targets::upload::preview(zone, id) {
            g.out().say(line);
        }
    }
    Ok(t!("updated target {target}"))
}

fn evacuate(g: &GlobalArgs, zone: &mut Zone, target: &str, leaving: bool) -> Result<Text, Failure> {
    change(
        g,
        zone,
        target,
        TargetChange { evacuating: Some(leaving), may_await_target: true, ..TargetChange::default() },
    )?;
    if !leaving {
        return Ok(t!("target {target} stays in the zone, and accepts new data again"));
    }
    if zone.state().usable_targets().next().is_none() {
        return Ok(t!("target {target} is marked for evacuation, but there is no other target to move its data to: \
             zoneward target add URL"));
    }
    Ok(t!("target {target} receives no new data. A running daemon copies its data to other targets; without a \
         daemon, a backup does. zoneward target ls shows the progress. Afterwards: zoneward target remove {target}"))
}

fn remove(g: &GlobalArgs, zone: &mut Zone, target: &str, lose: bool) -> Result<Text, Failure> {
    let id = by_name(zone.state(), target)?;
    let copies = if lose { CopiesPolicy::Lose } else { CopiesPolicy::KeepOne };
    operate(g, zone, |cx| targets::remove(cx, id, copies, None))?;
    crate::commands::storage::prune::revert_if_due(g, zone);
    Ok(t!("removed target {target}; its files were not deleted, and are still encrypted"))
}

pub fn target(g: &GlobalArgs, out: Out, command: TargetCommand) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    let places = |zone: &Zone| zone.state().targets.values().map(|t| (t.url.clone(), t.login())).collect::<Vec<_>>();
    let before = places(&zone);
    let said = match command {
        // `commands::run` handles `serve` and `token`, which need no zone.
        TargetCommand::Ls | TargetCommand::Serve(_) | TargetCommand::Token(_) => None,
        TargetCommand::Add { url, credentials_file, name, domain } => {
            Some(add(g, &mut zone, code::given(&url, credentials_file.as_deref())?, name, domain)?)
        }
        TargetCommand::Pause { target } => {
            change(g, &mut zone, &target, TargetChange { paused: Some(true), ..TargetChange::default() })?;
            Some(t!("target {target} receives no new data; its existing data is kept"))
        }
        TargetCommand::Resume { target } => {
            change(g, &mut zone, &target, TargetChange { paused: Some(false), ..TargetChange::default() })?;
            Some(t!("target {target} accepts new data again"))
        }
        TargetCommand::Set(a) => Some(set(g, &mut zone, *a)?),
        TargetCommand::Balance => return friends::balance(g, out, &zone),
        TargetCommand::Prove { target } => return friends::prove(g, out, &mut zone, &target),
        TargetCommand::Test { target, size } => return probe::test(g, &mut zone, &target, size),
        TargetCommand::Qr { target, with_credentials } => {
            return code::show(g, &mut zone, &target, with_credentials);
        }
        TargetCommand::Evacuate { target, undo } => Some(evacuate(g, &mut zone, &target, !undo)?),
        TargetCommand::Remove { target, lose_copies } => Some(remove(g, &mut zone, &target, lose_copies)?),
        TargetCommand::Credentials { target, credentials_file } => {
            by_name(zone.state(), &target)?;
            change(
                g,
                &mut zone,
                &target,
                TargetChange { login: Some(login(&credentials_file)?), ..TargetChange::default() },
            )?;
            Some(t!("updated the credentials of target {target}"))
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
