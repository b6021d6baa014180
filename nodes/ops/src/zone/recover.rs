//! `recover`: all nodes of a zone are lost, and only a target and the owner's keys are left.
//!
//! A new machine is recovered in three steps. [`state`] finds the newest zone metadata on the targets, and builds a
//! state directory from it. [`files()`] restores the folders. [`mod@pending`] restores applications, mirrors and
//! people. An interrupted recovery can be resumed. A [`RecoveryUi`] answers the questions, at a terminal or in a
//! browser.
//!
//! Until the files are restored, the zone is read-only: a backup would record the missing files as deleted.

mod channels;
pub mod devices;
mod files;
pub mod find_zone;
mod finish;
pub mod mistyped_words;
pub mod notes;
pub mod pending;
pub mod progress;
pub mod ransomware;
mod state_trust;
pub mod target;

use std::path::Path;
use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_consensus::store::Store;
use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_model::retention::erasure::ErasureStep;
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::recover::{FoundState, StaleStateReason, find, pending, take_over, zones_on};
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::restore::RestoreReport;
use zoneward_targets::Target;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::files::STATE;
use zoneward_zone::home::kit_proof::KitProof;
use zoneward_zone::home::{StateDir, StateDirError};
use zoneward_zone::init::{TargetAccess, put_owner_key};
use zoneward_zone::keys::sealed_key;
use zoneward_zone::util::log::{chain, dropped};

pub use self::devices::{STOP_OLD_NODES, report_steps};
pub use self::files::{FileRecovery, files};
use self::find_zone::{ChosenZone, choose, lacking, takes_passphrase};
pub use self::finish::end;
use self::notes::failed;
use self::pending::ReplacementUi;
use crate::access::kit::grouped;
use crate::errors::{Failure, exit, table};
use crate::process::machine::host_name;
use crate::restore::CheckedRestore;
use crate::targets::place::apart;

/// The person who recovers, at a terminal or in a browser. The default methods suit a script, which is not asked.
pub trait RecoveryUi: ReplacementUi {
    /// The target of the lost zone.
    fn place(&self) -> Result<TargetAccess, Failure>;

    /// Gets the 24 words or a passphrase, and has `open` try them.
    fn unlock(
        &self,
        takes_passphrase: bool,
        open: &dyn Fn(&str) -> Result<ChosenZone, Failure>,
    ) -> Result<ChosenZone, Failure>;

    fn report_state(&self, found: &FoundState, owner: &Digest);

    fn report_recovery_point(&self, zone: &Zone, view: &ZoneAtTime);

    /// Runs the plan, with its progress and its result shown.
    fn restore_files(
        &self,
        zone: &Zone,
        plan: &CheckedRestore,
        course: progress::RecoveryProgress,
    ) -> Result<RestoreReport, Failure>;

    /// Whether a service of the system starts the daemon.
    fn has_service(&self) -> bool;

    /// Starts that service, once the recovery has closed the state directory. Returns the exit code.
    fn begin(&self, code: i32) -> Result<i32, Failure>;

    /// Whether files without a destination are restored in place.
    fn wants_old_places(&self) -> bool;

    /// Whether the [pending items](mod@pending) are offered with the files.
    fn wants_the_rest(&self) -> bool {
        false
    }

    fn is_asked(&self) -> bool {
        false
    }

    /// Whether a trusted person performed a node removal that the owner never signed.
    fn removed_a_device(&self) -> bool {
        true
    }

    /// Asks which lost node this one replaces. `Some(None)` means all of them, and `None` is no answer.
    fn choose_device(&self, _: &State, _offers_all: bool) -> Option<Option<NodeId>> {
        None
    }

    /// Each further node is admitted with the owner's keys. With a passphrase, nobody types the 24 words again for
    /// that.
    fn offer_passphrase(&self, _: &mut OwnerKeyFile, _: &OwnerKeys) -> Result<(), Failure> {
        Ok(())
    }
}

/// Which zone to look for, and which of its states to trust.
#[derive(Clone, Copy, Debug, Default)]
pub struct ZoneSearch<'a> {
    /// A prefix of its alias, on a target with several zones.
    pub zone: Option<&'a str>,
    /// A key file, or the kit's third sheet.
    pub key: Option<&'a Path>,
    /// The head code that the person has kept.
    pub head: Option<&'a str>,
    pub only_this_target: bool,
    pub no_side: bool,
    /// The checkpoint whose gaps are named, if no files follow.
    pub gaps_of: Option<&'a str>,
}

pub struct RecoverRequest<'a> {
    /// `None` only resumes an unfinished recovery.
    pub search: Option<ZoneSearch<'a>>,
    /// The lost node that this one replaces.
    pub replaces: Option<&'a str>,
    pub node_name: Option<&'a str>,
    /// The files are restored in place, and not just into a folder.
    pub in_place: bool,
}

pub struct LostZone {
    pub target: Arc<dyn Target>,
    place: TargetAccess,
    pub chosen: ChosenZone,
    pub found: FoundState,
}

/// A state directory whose state is recovered.
pub struct RecoveredStateDir {
    /// `None` in a resumed recovery.
    pub owner: Option<Arc<OwnerKeys>>,
    /// Why the state may not be the newest.
    pub doubt: Option<StaleStateReason>,
}

/// The exit code of a recovery that has met no other problem.
pub fn exit_of(doubt: Option<StaleStateReason>) -> i32 {
    if doubt == Some(StaleStateReason::Older) { exit::INCOMPLETE } else { exit::OK }
}

/// Refuses a command that writes while the zone is still being recovered.
pub fn refuse_while_pending(dir: &Path) -> Result<(), Failure> {
    let Some(recovery) = pending(dir)? else { return Ok(()) };
    let what = match recovery.checkpoint {
        Some(seq) => t!(" from checkpoint {seq}"),
        None => Text::default(),
    };
    Err(Failure::new(
        table::ZONE_RECOVERING,
        t!("this zone is being recovered{what}, and is read-only until that is done"),
    )
    .why("a backup now would record the missing files as deleted")
    .help(
        "continue with zoneward recover --to DIR or --in-place. If the files are already restored: zoneward recover \
         --finish",
    ))
}

/// Opens the target, and the owner's keys of the zone on it.
pub fn unlock(
    home: &Path,
    search: &ZoneSearch<'_>,
    person: &dyn RecoveryUi,
) -> Result<(TargetAccess, Arc<dyn Target>, ChosenZone), Failure> {
    let place = target::existing(person, person.place()?)?;
    apart(home, std::slice::from_ref(&place.url))?;
    let opened = zoneward_targets::open(&place.url, None, place.credentials.as_ref());
    let target: Arc<dyn Target> = Arc::from(opened.map_err(target::unopened)?);
    let zones = zones_on(target.as_ref(), &search.zone.unwrap_or_default().to_lowercase()).map_err(ZoneError::from)?;
    let open = |secret: &str| choose(person, &target, &zones, search.key, secret);
    let chosen = person.unlock(takes_passphrase(&zones, search.key), &open)?;
    Ok((place, target, chosen))
}

/// Finds the newest state with the owner's keys. It writes nothing. For a mere list, a doubtful state is only a
/// warning.
pub fn look(home: &Path, search: &ZoneSearch<'_>, is_list: bool, person: &dyn RecoveryUi) -> Result<LostZone, Failure> {
    let known = state_trust::head_code(search.head)?;
    let (place, target, chosen) = unlock(home, search, person)?;
    let mut found = find(&target, chosen.alias, &chosen.keys, search.only_this_target).map_err(failed)?;
    if !search.no_side {
        found.adopt_offline_backups(&chosen.keys)?;
    }
    found.fall_back();
    person.report_state(&found, &chosen.keys.public().fingerprint());
    state_trust::judge(person, search, is_list, known, &found)?;
    if let Some(text) = search.gaps_of
        && let Ok(checkpoint) = found.state.find_checkpoint(text)
    {
        state_trust::report_fallbacks(person, &found.state, &found.fallbacks);
        state_trust::report_gap(person, &found.state, checkpoint, &found.available);
        for name in ransomware::predict(person, &found.state, checkpoint) {
            person.warn(&t!("or keep all later changes, and run this after the recovery: zoneward undo {name}"));
        }
    }
    Ok(LostZone { target, place, chosen, found })
}

/// Recovers the zone's state and makes this the state directory of its only node, unless an earlier run has done that.
pub fn state(dir: &Path, request: &RecoverRequest<'_>, person: &dyn RecoveryUi) -> Result<RecoveredStateDir, Failure> {
    if let Some(begun) = pending(dir)? {
        if let Some(device) = request.replaces {
            refuse_other_device(&person.open()?, device)?;
        }
        person.say(&t!("the zone metadata is already restored; continuing with the files"));
        return Ok(RecoveredStateDir { owner: None, doubt: begun.doubt });
    }
    let Some(search) = &request.search else {
        return Err(Failure::new(
            table::NO_RECOVERY_TO_RESUME,
            "there is no recovery to resume in this state directory",
        )
        .help("specify a target of the lost zone: zoneward recover --target URL"));
    };
    if STATE.path(dir).exists() {
        return Err(ZoneError::from(StateDirError::Exists(dir.to_owned())).into());
    }
    let LostZone { target, place, chosen, mut found } = look(dir, search, false, person)?;
    let channels = channels::inherit(&mut found);
    let ChosenZone { alias, mut file, keys: owner, fresh } = chosen;
    let is_on_target = sealed_key::is_stored_on(target.as_ref(), alias, &file).map_err(ZoneError::from)?;
    let doubt = found.doubt();
    let lacking = if fresh { lacking(&found.state, &owner) } else { None };
    let replaces = devices::replaced(&found.state, request.replaces, request.in_place, person)?;
    let inherited = replaces.and_then(|id| found.state.device_name(id)).map(str::to_owned);
    let name = request.node_name.map(str::to_owned).or(inherited).unwrap_or_else(host_name);
    let has_other_devices = found.state.devices().len() > 1;
    if has_other_devices && request.in_place && !file.has_passphrase() {
        person.offer_passphrase(&mut file, &owner)?;
    }
    take_over(dir, found, &owner, (&file, is_on_target), (target.id(), &place), &name, replaces).map_err(failed)?;
    // The user still had these credentials after losing the zone, so they count as kept with the kit.
    let state = Store::read_only(&StateDir::guest(dir).state()).map_err(ZoneError::from)?;
    crate::access::kit::credentials::note_of(dir, state.targets.get(&target.id()).into_iter())?;
    if !file.has_passphrase() && !fresh {
        // Only the words open such a file, so the kit has just been tried.
        dropped("note that the kit was tried", KitProof::of(&state).write(&StateDir::guest(dir)));
    }
    for line in &channels {
        person.say(line);
    }
    cancel_erasures(&state, person)?;
    // If this fails, the people stay on the pending recovery list.
    if let Err(failure) = pending::take_own_people(dir, &owner, person) {
        person.report_failure(&failure);
    }
    match lacking {
        Some(key) => person.warn(&t!(
            "some copies are encrypted for an owner key that was not provided, {}: the key files on the targets are \
             left unchanged. The third sheet of the recovery kit has a code for each key: scan all of them into one \
             file, and use it to recover again into an empty state directory",
            grouped(&key)
        )),
        None if fresh => put_fresh(&file, person)?,
        None => {}
    }
    if !file.has_passphrase() {
        person.say(&t!(
            "the owner key in this state directory can be unlocked only with the 24 recovery words: zoneward key \
             passphrase sets a passphrase"
        ));
    }
    if request.in_place {
        person.say(&STOP_OLD_NODES.into());
    }
    Ok(RecoveredStateDir { owner: Some(owner.into()), doubt })
}

/// Cancels the erasures that were in their grace period. The recovered state may be older than an `erase --undo`.
fn cancel_erasures(state: &State, person: &dyn RecoveryUi) -> Result<(), Failure> {
    for erasure in state.erasures().iter().filter(|erasure| erasure.can_be_cancelled(state)) {
        person.open()?.propose(Command::Erase { step: ErasureStep::Cancel { id: erasure.order.id } })?;
        person.warn(&t!(
            "the recovery has cancelled the erasure of {}, which was in its grace period. New backups still leave it \
             out. To erase it, run zoneward erase again",
            Text::join(erasure.order.names.iter(), ", ")
        ));
    }
    Ok(())
}

/// Refuses `--as` for a resumed recovery that began as another node.
fn refuse_other_device(zone: &Zone, device: &str) -> Result<(), Failure> {
    let Some(named) = zone.state().device_called(device) else { return Ok(()) };
    if named == zone.node() {
        return Ok(());
    }
    Err(Failure::new(table::DEVICE_NEEDED, t!("this recovery was not started as {device}"))
        .help("continue without --as, or recover into an empty state directory"))
}

/// Gives the targets the key file that was made of printed keys. One that cannot take it now gets it with the next
/// backup.
fn put_fresh(file: &OwnerKeyFile, person: &dyn RecoveryUi) -> Result<(), Failure> {
    if let Err(e) = put_owner_key(&mut person.open()?, file, false) {
        person.warn(&t!(
            "a target does not have the encrypted owner key yet, and will get it with the next backup: {}",
            chain(&e)
        ));
    }
    Ok(())
}
