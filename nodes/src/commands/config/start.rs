//! A container has nobody who types `init`, and it restarts without being asked. So `up --config` makes the zone at the
//! first start. Later it applies only the tables that a person has edited, and resets what they have deleted.
//!
//! An empty state directory does not prove that the zone is new: its volume may be lost. So the targets are asked
//! first.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::process::machine::host_name;
use zoneward_ops::process::state_dirs::holds_zone;
use zoneward_ops::schedules;
use zoneward_ops::targets::{self, TargetChange};
use zoneward_ops::zone::init::{InitRequest, init};
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::ids::{Digest, TargetId, hex};
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::files;
use zoneward_zone::init::{NewZone, TargetAccess, never_used};
use zoneward_zone::util::log::chain;

use super::file::{ConfigEntry, SettingsFile, at_key, mistake};
use super::plan::{Applier, ConfigPlan, PlanScope, applied_tables};
use super::previous::PreviousVersion;
use super::tables::zone::ZoneEntry;
use super::{keys, show_step, show_waiting, tables};
use crate::cli::GlobalArgs;
use crate::commands::access::keys::VARIABLE;
use crate::commands::cluster::node::client_failed;
use crate::commands::health::notify;
use crate::commands::init::{PRINT_KIT, new_zone};
use crate::commands::{open, operate};
use crate::daemon::client::DaemonClient;
use crate::output::{Out, tell};
use crate::passphrase;

/// The polling interval for the daemon's socket.
const LOOK: Duration = Duration::from_millis(200);
/// After a power cut, the other nodes may take long to come back. These tries last an hour or more.
const MAJORITY_TRIES: u32 = 360;
const MAJORITY_PAUSE: Duration = Duration::from_secs(10);

pub(super) struct ConfiguredZone {
    pub kit: PathBuf,
    /// The zone stays if a step fails after all.
    pub plan: Result<ConfigPlan, Failure>,
}

/// Creates the zone that a file describes. If the file has a mistake, nothing is created.
pub(super) fn make_zone(
    g: &GlobalArgs,
    out: Out,
    home: &Path,
    file: &SettingsFile,
    passphrase: &dyn Fn() -> Result<Zeroizing<String>, Failure>,
) -> Result<ConfiguredZone, Failure> {
    let entry = tables::zone::entry(file)?;
    let settings: ZoneEntry = keys::parse(file, entry).map_err(|failure| file.locate(entry, failure))?;
    let node_name = settings.node.clone().unwrap_or_else(host_name);
    let is_own = |entry: &&ConfigEntry| entry.text("node").is_none_or(|name| name.eq_ignore_ascii_case(&node_name));
    let own = Vec::from_iter(file.of(&tables::targets::TABLE).filter(is_own));
    let mut places = Vec::new();
    for entry in &own {
        places.push(unused_place(file, entry).map_err(|failure| file.locate(entry, failure))?);
    }
    if own.is_empty() {
        // The host may have had another name. A target whose secret is not here cannot be asked.
        for entry in file.of(&tables::targets::TABLE).filter(|entry| tables::targets::address(file, entry).is_ok()) {
            unused_place(file, entry).map_err(|failure| file.locate(entry, failure))?;
        }
    }
    refuse_old_kit(settings.init.kit.as_deref()).map_err(|failure| file.locate(entry, failure))?;
    let passphrase = passphrase()?;
    let unlock = |zone: &Zone| owner_keys(zone, &passphrase);
    let applier = Applier { g, file, owner: Some(&unlock) };
    let prepare = |zone: &mut Zone| {
        name_targets(g, zone, file, &own, &places)?;
        drop_initial_schedules(g, zone, file)?;
        let plan = applier.plan(zone, PlanScope::Named)?;
        applier.try_out(zone, &plan)
    };
    let request = InitRequest {
        zone: NewZone { node_name, ..new_zone(&settings.init, places.clone()) },
        passphrase: &passphrase,
        kit: settings.init.kit.as_deref(),
        has_rules: &|| false,
        prepare: &prepare,
    };
    let mut made = init(home, &request, &out)?;
    out.say(t!("created zone \"{}\". State directory: {}", request.zone.name, home.display()));
    out.say(t!("The recovery kit is in {}", made.kit.display()));
    out.say(PRINT_KIT);
    let zone = &mut made.zone;
    let plan = applier
        .plan(zone, PlanScope::Named)
        .and_then(|plan| applier.carry_out(zone, &plan, &|step| show_step(out, step)).map(|()| plan));
    Ok(ConfiguredZone { kit: made.kit, plan })
}

/// The location of a target, unless a zone has used it.
fn unused_place(file: &SettingsFile, entry: &ConfigEntry) -> Result<TargetAccess, Failure> {
    let place = tables::targets::address(file, entry)?.access;
    // Whatever keeps a target from opening keeps it from being made too, unless it is not there yet.
    let Ok(target) = zoneward_targets::open(&place.url, None, place.credentials.as_ref()) else { return Ok(place) };
    if target.list_zones().map_err(ZoneError::from)?.is_empty() {
        return Ok(place);
    }
    let url = place.url.to_string();
    let help = if never_used(&*target).map_err(ZoneError::from)? {
        // A bucket with versions still shows the zone after it was emptied.
        let survey = zoneward_targets::survey(&place.url, place.credentials.as_ref()).map_err(ZoneError::from)?;
        if survey.is_some_and(|survey| survey.looks_empty()) {
            return Ok(place);
        }
        t!("that zone has no checkpoints, so nothing can be recovered. Empty the target, and destroy that zone's \
             recovery kit")
    } else {
        t!(
            "if no node of that zone is left: zoneward recover --target {}. Otherwise: zoneward join. For a \
             container, see docs/getting-started/docker-nas.md",
            typed(&url)
        )
    };
    let failure = Failure::new(table::ZONE_ON_TARGET, t!("{url} already contains a zone, so no new zone was created"));
    Err(at_key("url", failure.why("this state directory is empty, so its contents may have been lost").help(help)))
}

/// A disk that is not mounted looks empty, so a kit may be the only sign of a zone.
fn refuse_old_kit(kit: Option<&Path>) -> Result<(), Failure> {
    let Some(path) = kit.filter(|path| path.is_file()) else { return Ok(()) };
    let what = t!("refusing to overwrite {} with the recovery kit", path.display());
    let failure = Failure::new(table::KIT_WOULD_OVERWRITE, what)
        .why("this state directory is empty, so its contents may have been lost")
        .help(
            "mount the disk of its target, and start again to see how to recover. To create a new zone, move that \
             file away",
        );
    Err(at_key("kit", failure))
}

/// `init` has numbered the targets. Another target may need one of those names, so all are released first.
fn name_targets(
    g: &GlobalArgs,
    zone: &mut Zone,
    file: &SettingsFile,
    entries: &[&ConfigEntry],
    places: &[TargetAccess],
) -> Result<(), Failure> {
    let known = Vec::from_iter(zone.state().targets.values().map(|target| (target.id, target.url.clone())));
    let mut rename = |id: TargetId, name: String| {
        operate(g, zone, |cx| targets::change(cx, id, TargetChange { name: Some(name), ..TargetChange::default() }))
    };
    for (id, _) in &known {
        rename(*id, id.to_string())?;
    }
    for (entry, place) in entries.iter().zip(places) {
        if let Some((id, _)) = known.iter().find(|(_, url)| *url == place.url.to_string()) {
            let renamed = entry.required("name").and_then(|name| rename(*id, name.to_owned()));
            renamed.map_err(|failure| file.locate(entry, failure))?;
        }
    }
    Ok(())
}

/// A file that schedules backups gets no other schedule. Any other file keeps the nightly backup.
fn drop_initial_schedules(g: &GlobalArgs, zone: &mut Zone, file: &SettingsFile) -> Result<(), Failure> {
    let named = Vec::from_iter(file.of(&tables::schedules::TABLE).map(tables::schedules::name));
    let initial = Vec::from_iter(zone.state().policy.schedules.keys().cloned());
    for name in initial {
        if tables::schedules::has_backups(file) && !named.contains(&name.as_str()) {
            operate(g, zone, |cx| schedules::remove(cx, &name, None))?;
        }
    }
    Ok(())
}

/// Whoever makes a zone is its owner.
fn owner_keys(zone: &Zone, passphrase: &str) -> Result<OwnerKeys, Failure> {
    let unusable = |why: Text| {
        let path = zone.home.owner_key();
        Failure::new(table::KEY_FILE_UNUSABLE, t!("cannot read {}", path.display())).why(why)
    };
    let bytes = files::OWNER_KEY.read(zone.home.dir()).map_err(|e| unusable(Text::of(&e)))?;
    let file = OwnerKeyFile::from_bytes(&bytes).map_err(|e| unusable(Text::of(&e)))?;
    file.open_with_passphrase(passphrase).map_err(|e| unusable(Text::of(&e)))
}

/// The part of `up --config`. Only a state directory without a zone can fail here: backups must go on despite a mistake
/// in the file.
pub(crate) fn follow(g: &GlobalArgs, home: &Path, place: &Path) -> Result<(), Failure> {
    let out = g.out();
    if holds_zone(home) == Some(false) {
        let file = SettingsFile::read(place)?;
        refuse_other_device(&file)?;
        match make_zone(g, out, home, &file, &|| first_passphrase(g))?.plan {
            Ok(plan) => show_waiting(out, &plan),
            Err(failure) => report_unapplied(out, &failure),
        }
        return Ok(());
    }
    let g = g.clone();
    let home = home.to_owned();
    let place = place.to_owned();
    let work = move || {
        if let Err(failure) = apply_edits(&g, out, &home, &place) {
            report_unapplied(out, &failure);
        }
    };
    std::thread::Builder::new()
        .name("settings".into())
        .spawn(work)
        .map(drop)
        .map_err(|e| Failure::new(table::ACTORS_NOT_STARTED, "cannot start the worker threads").why(Text::of(&e)))
}

/// The same file may be on all nodes, and only one of them is to create the zone.
fn refuse_other_device(file: &SettingsFile) -> Result<(), Failure> {
    let entry = tables::zone::entry(file)?;
    let here = host_name();
    match entry.text("node") {
        Some(first) if !first.eq_ignore_ascii_case(&here) => {
            let failure =
                Failure::new(table::NO_ZONE, t!("only {first} creates the zone, and this computer is {here}"));
            let help = "add this computer to the zone: zoneward join. To create the zone here, correct the key or \
                 the host name";
            Err(file.locate(entry, at_key("node", failure.help(help))))
        }
        _ => Ok(()),
    }
}

/// Nobody can be asked, and a Compose file should hold no passphrase. So the zone may get one that nobody knows.
fn first_passphrase(g: &GlobalArgs) -> Result<Zeroizing<String>, Failure> {
    let file = g.passphrase_file.as_deref();
    if passphrase::is_given(file, VARIABLE) {
        return passphrase::get_new(file, VARIABLE, &t!("passphrase for the owner's keys"));
    }
    g.out().warn(
        "no passphrase was given, so only the 24 words of the recovery kit will unlock this zone. To add \
         one later: zoneward key passphrase",
    );
    Ok(Zeroizing::new(hex(&Secret32::random().0)))
}

/// Works beside the daemon as a CLI command would, because a zone of several nodes changes only through it.
fn apply_edits(g: &GlobalArgs, out: Out, home: &Path, place: &Path) -> Result<(), Failure> {
    let file = SettingsFile::read(place)?;
    let applied: BTreeSet<Digest> = applied_tables(home)
        .load()
        .map_err(|e| {
            mistake("cannot read the record of applied tables")
                .why(chain(&e))
                .help("zoneward config apply writes it again")
        })?
        .unwrap_or_default();
    let previous = PreviousVersion::load(home, &file);
    let is_applied = file.entries.iter().all(|entry| applied.contains(&entry.digest()));
    if is_applied && previous.as_ref().is_some_and(|previous| previous.is_same_as(&file)) {
        return forget_other_tables(home, &file);
    }
    await_majority(home)?;
    let mut zone = open(g)?;
    let applier = Applier { g, file: &file, owner: None };
    let plan = applier.plan(&mut zone, PlanScope::Edits { applied: &applied, previous: previous.as_ref() })?;
    applier.try_out(&mut zone, &plan)?;
    applier.carry_out(&mut zone, &plan, &|step| show_step(out, step))?;
    show_waiting(out, &plan);
    for stays in &plan.not_reset {
        out.warn(stays);
    }
    notify::after_change(g);
    forget_other_tables(home, &file)?;
    out.say("applied the file");
    Ok(())
}

/// Notes only this file's tables as applied, so that an edit counts also if it brings an earlier text back.
fn forget_other_tables(home: &Path, file: &SettingsFile) -> Result<(), Failure> {
    let note = applied_tables(home);
    let Ok(Some(noted)) = note.load() else { return Ok(()) };
    let own = BTreeSet::from_iter(file.entries.iter().map(ConfigEntry::digest));
    if !noted.is_subset(&own) {
        note.store(&(&noted & &own))?;
    }
    Ok(())
}

fn await_majority(home: &Path) -> Result<(), Failure> {
    // If the daemon cannot start, the process ends, and this thread with it.
    let daemon = loop {
        match DaemonClient::connect(home) {
            Ok(daemon) => break daemon,
            Err(_) => std::thread::sleep(LOOK),
        }
    };
    for _ in 1..MAJORITY_TRIES {
        if daemon.need_majority().is_ok() {
            return Ok(());
        }
        std::thread::sleep(MAJORITY_PAUSE);
    }
    daemon.need_majority().map_err(client_failed)
}

fn report_unapplied(out: Out, failure: &Failure) {
    tell(Text::of(failure));
    out.warn("the settings file was not applied. The daemon continues with the zone's current settings");
}
