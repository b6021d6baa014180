//! `key seal` and `key unseal`: this node's secrets, sealed to its TPM.

use std::io::IsTerminal;
use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_consensus::store::Store;
use zoneward_ops::access::kit::printing::OTHER_KEY_FILE;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::notifications::alerts::{AlertSender, failure_message};
use zoneward_ops::notifications::channels::delivery_state::DeliveryFile;
use zoneward_ops::notifications::channels::send::send;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDir, files};
use zoneward_zone::keys::at_rest;
use zoneward_zone::util::clock::now_ms;

use crate::cli::GlobalArgs;
use crate::commands::access::keys::unlock_file;
use crate::commands::daemon;
use crate::commands::home;
use crate::commands::question::{agrees, is_person};
use crate::output::Out;

/// The pause between two alerts about a state directory that does not open. Its service retries every few seconds.
const NOTICE_PAUSE: Duration = Duration::from_secs(24 * 3600);

/// A daemon must prove by its start that it can open the secrets, and not at some boot months later.
fn refuse_daemon(g: &GlobalArgs) -> Result<(), Failure> {
    daemon::refuse(g, "a daemon is using this state directory", "stop it first, then run this command again")
}

pub(crate) fn seal(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    refuse_daemon(g)?;
    let zone = Zone::open(&home(g)?)?;
    // `key unseal` opens this file, so its key counts, and not the zone's newest.
    let bytes = files::OWNER_KEY.read(zone.home.dir()).unwrap_or_default();
    let file = OwnerKeyFile::from_bytes(&bytes).map_err(|e| {
        Failure::new(table::KEY_FILE_UNUSABLE, "the owner's key file cannot be used")
            .why(Text::of(&e))
            .help(OTHER_KEY_FILE)
    })?;
    at_rest::seal(&zone.home, zone.node(), file.public())?;
    out.json(&serde_json::json!({"schema": "zoneward.key/1", "sealed": true}));
    out.say(
        "this node's secrets are sealed to its TPM. If the mainboard is replaced or its TPM is cleared: zoneward \
         key unseal",
    );
    if zone.state().policy.store.is_some() {
        out.warn(
            "the store is not sealed: anyone with this disk can still read the store's keys, and thus all its objects",
        );
    }
    if zone.home.recovery_kit().exists() {
        out.warn("the recovery kit in the state directory still unlocks everything: print it, and delete the file");
    }
    Ok(0)
}

pub(crate) fn unseal(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    refuse_daemon(g)?;
    let home = StateDir::open(&home(g)?)?;
    match at_rest::unseal(&home, None) {
        Err(ZoneError::Sealed(why)) => {
            out.warn(t!("the TPM cannot unseal this node's secrets, so the owner's key is needed: {why}"));
            let owner = unlock_file(g, &home.owner_key(), Vec::new)?;
            at_rest::unseal(&home, Some(&owner.keys))?;
        }
        done => done?,
    }
    out.json(&serde_json::json!({"schema": "zoneward.key/1", "sealed": false}));
    out.say("this node's secrets are not sealed: only file permissions protect them");
    Ok(0)
}

/// Asks a person whether a new state directory is to be sealed, where that works. A failure leaves the state directory
/// as it is.
pub(crate) fn offer(g: &GlobalArgs, out: Out) {
    let is_open = |dir: std::path::PathBuf| {
        let home = StateDir::guest(&dir);
        home.zone_secret().exists() && !at_rest::is_sealed(&home)
    };
    if !is_person(g, out) || !home(g).is_ok_and(is_open) || !at_rest::can_seal() {
        return;
    }
    if agrees(&t!("Seal this node's secrets to its TPM, so that its disk alone cannot unlock any backup? [y/N]"))
        && let Err(f) = seal(g, out)
    {
        out.warn(t!("zoneward key seal failed: {}", f.why.unwrap_or(f.what)));
    }
}

/// Alerts the zone's channels, once a day, that backups have stopped because the secrets do not open.
pub(crate) fn report_failure(g: &GlobalArgs, out: Out, failure: &Failure) {
    if !failure.is(table::SEALED_ELSEWHERE) || std::io::stderr().is_terminal() {
        return;
    }
    let tell = || -> Result<(), Failure> {
        let home = StateDir::guest(&home(g)?);
        let shelf = DeliveryFile::of_home(home.dir());
        let reported = files::SEAL_FAILURE_SENT.path(home.dir());
        let age = std::fs::metadata(&reported).and_then(|meta| meta.modified()).ok().and_then(|at| at.elapsed().ok());
        let Some(me) = at_rest::node(&home) else { return Ok(()) };
        if age.is_some_and(|age| age <= NOTICE_PAUSE) {
            return Ok(());
        }
        let state = Store::read_only(&home.state()).map_err(ZoneError::from)?;
        let book = shelf.read()?;
        let mut arrived = false;
        for (_, channel) in book.live().filter(|(_, channel)| channel.can_be_used_by(me)) {
            let message =
                failure_message(AlertSender::Node { state: &state, me }, channel.lang(), now_ms(), failure.code);
            match send(&channel.way, shelf.home(), &message, &zoneward_ops::process::interrupt::stop()) {
                Ok(_) => arrived = true,
                Err(why) => {
                    arrived |= why.in_part;
                    out.warn(t!("could not deliver a notification through {}: {why}", channel.name));
                }
            }
        }
        if arrived {
            files::SEAL_FAILURE_SENT.write(home.dir(), b"")?;
        }
        Ok(())
    };
    if let Err(f) = tell() {
        out.warn(t!("no notification was sent: {}", f.why.unwrap_or(f.what)));
    }
}
