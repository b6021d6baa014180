//! `recover --rest`, `recover --give-up` and `join --restore`: the list of what a lost node had and is not yet
//! restored.
//!
//! Restoring that writes files here and allows commands that the zone's state names. So all steps are shown first, and
//! a user at a terminal must agree, unless `--yes` is given. Corrupted files are replaced only after a separate
//! question. Abandoning an entry deletes no backup.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_actors::calls::device_records::exchange;
use zoneward_backup::repack::readers::ReaderLock;
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::health::alarms::Undo;
use zoneward_ops::health::issues::TroubleView;
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::i18n::local;
use zoneward_ops::restore::CheckedRestore;
use zoneward_ops::text::escape::one_line;
use zoneward_ops::text::units::show_path;
use zoneward_ops::workloads::WorkloadProgress;
use zoneward_ops::zone::recover::pending::{self, ConsentRequest, PendingRestorePlan, ReplacementUi};
use zoneward_ops::zone::recover::{RecoveryUi, refuse_while_pending};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::restore::RestoreReport;
use zoneward_zone::Zone;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::{chain, dropped};

use super::TerminalRecovery;
use crate::cli::GlobalArgs;
use crate::commands::access::keys;
use crate::commands::cluster::node::{client_failed, has_keyboard, is_at_terminal, is_watched};
use crate::commands::daemon;
use crate::commands::daemon::serving;
use crate::commands::health::damage;
use crate::commands::question::{agrees, show_at_keyboard};
use crate::commands::reading::{restore, undo, workloads};
use crate::commands::{home, open};
use crate::daemon::client::ClientError;
use crate::daemon::restart_wait::blink;
use crate::daemon::{Daemon, DaemonSettings};
use crate::output::{Out, show_failure};

/// The time that the inviting node gets to hand over the role of the lost one.
const HANDOVER: Duration = Duration::from_secs(60);

impl ReplacementUi for TerminalRecovery<'_> {
    fn open(&self) -> Result<Zone, Failure> {
        open(self.g)
    }

    fn owner_keys(&self, zone: &Zone) -> Result<OwnerKeys, Failure> {
        Ok(keys::unlock(self.g, zone)?.keys)
    }

    fn agrees_to(&self, wishes: &[ConsentRequest]) -> bool {
        const HEADING: &str = "this node will:";
        let is_asked = is_at_terminal() && !self.has_said_yes();
        if is_asked && !is_watched(self.out) {
            let mut shown = format!("{}\n", local(HEADING));
            for ConsentRequest { text, details, .. } in wishes {
                shown += &format!("  - {}\n", local(text));
                shown.extend(details.iter().map(|(option, text)| format!("      {option} {text}\n")));
            }
            show_at_keyboard(&shown);
        } else {
            self.out.say(HEADING);
            for ConsentRequest { text, details, .. } in wishes {
                self.out.say(t!("  - {}", local(text)));
                for (option, text) in details {
                    self.out.row(t!("      {option} {text}"));
                }
            }
        }
        !is_asked || agrees(&t!("Do all this, and allow these commands? [y/N]"))
    }

    fn restore(&self, zone: &Zone, plan: &CheckedRestore) -> Result<RestoreReport, Failure> {
        restore::run_and_report(self.g, zone, plan)
    }

    fn watch(&self, name: &str, work: &mut dyn FnMut(&WorkloadProgress)) {
        workloads::watched(self.g, name, work);
    }

    fn take_people(&self, console: &serde_json::Value) -> Result<Vec<String>, Failure> {
        take_people(self.g, console)
    }

    fn daemon(&self) -> Option<NodeStatus> {
        daemon::status_if_answered(self.g)
    }

    fn report_failure(&self, failure: &Failure) {
        show_failure(failure, false);
    }

    fn agrees_to_undo(&self, folder: &str) -> bool {
        // A script that recovers without a question gets no new one.
        let is_asked = match self.a {
            Some(a) if a.yes => false,
            Some(a) if a.in_place => self.is_asked(),
            _ => has_keyboard(self.out),
        };
        is_asked
            && agrees(&t!(
                "Restore the good versions of the encrypted or damaged files in {folder}? Nothing is deleted. [y/N]"
            ))
    }

    fn undo(&self, zone: &mut Zone, found: &Undo) -> Result<i32, Failure> {
        undo::give_back(self.g, self.out, zone, found, None)
    }
}

/// A daemon keeps the console's file in its memory.
pub(crate) fn take_people(g: &GlobalArgs, console: &serde_json::Value) -> Result<Vec<String>, Failure> {
    let Some(answer) = daemon::post(g, "/local/people", console).map_err(client_failed)? else {
        return zoneward_http::console_auth::inherit(&home(g)?, console.clone())
            .map_err(|e| Failure::new(table::SIGN_INS_UNWRITABLE, "cannot add the console users").why(chain(&e)));
    };
    serde_json::from_slice(&answer).map_err(|_| client_failed(ClientError::Answer))
}

/// Takes the steps that a person has agreed to. Returns the exit code.
pub(crate) fn run(
    g: &GlobalArgs,
    zone: &mut Zone,
    rest: &PendingRestorePlan,
    heir: &dyn ReplacementUi,
) -> Result<i32, Failure> {
    let _reader = ReaderLock::in_home(zone.home.dir());
    let done = pending::run(zone, rest, heir);
    damage::record(g, zone);
    done
}

pub(super) fn bring_back(person: &TerminalRecovery<'_>, names: &[String]) -> Result<i32, Failure> {
    refuse_while_pending(&home(person.g)?)?;
    let mut zone = person.open()?;
    let rest = PendingRestorePlan::of(&mut zone, names, |zone| person.owner_keys(zone).map(Arc::new))?;
    let code = match rest.is_empty() {
        true => exit::OK,
        false if person.agrees_to(&rest.wishes) => run(person.g, &mut zone, &rest, person)?,
        false => exit::REFUSED,
    };
    report_list(person.out, &mut zone);
    Ok(code)
}

pub(super) fn give_up(person: &TerminalRecovery<'_>, names: &[String]) -> Result<i32, Failure> {
    let mut zone = person.open()?;
    for name in std::collections::BTreeSet::from_iter(pending::give_up(&zone, names)?.into_iter().map(|row| row.name)) {
        person
            .out
            .say(t!("{} was removed from the restore list. Its checkpoints are kept", one_line(&show_path(&name))));
    }
    report_list(person.out, &mut zone);
    Ok(exit::OK)
}

fn report_list(out: Out, zone: &mut Zone) {
    zone.refresh();
    let list = pending::list(zone);
    let rows = Vec::from_iter(list.iter().map(TroubleView::from));
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.recover/1", "not_back": rows}));
    if list.is_empty() {
        out.say("nothing is left to restore");
    }
    pending::tell(&out, zone, &list);
}

/// Waits until the records that this node has are as `wanted`. `false` on a timeout.
pub(crate) fn await_records(
    dir: &Path,
    limit: Duration,
    wanted: impl Fn(&DeviceRecords) -> bool,
) -> Result<bool, Failure> {
    let since = Instant::now();
    while !wanted(&DeviceRecords::read(dir)) {
        if since.elapsed() > limit {
            return Ok(false);
        }
        blink().map_err(ZoneError::from)?;
    }
    Ok(true)
}

/// Only a daemon gets the zone's state. Without a service, one runs in this process until the work is done.
pub(crate) fn after_join(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    let dir = home(g)?;
    let stop = zoneward_ops::process::interrupt::stop();
    let listen = (std::net::Ipv6Addr::UNSPECIFIED, 0).into();
    let settings =
        DaemonSettings { listen, address: None, discovery: false, threads: zoneward_ops::process::machine::threads() };
    let own = if serving(g).is_none() { Some(Daemon::start(&dir, &settings, &stop)?) } else { None };
    let mut zone = open(g)?;
    let me = zone.node();
    out.say("waiting for the list of what to restore from the lost node …");
    if !await_records(&dir, HANDOVER, |all| all.losses().any(|(_, loss)| loss.heir == Some(me)))? {
        return Err(Failure::new(table::NOT_ON_THE_LIST, "this node has joined, but does not replace a lost node")
            .help("start it with zoneward up. Then: zoneward node replace OLD NEW, and zoneward recover --rest"));
    }
    // The sources have moved before the records said so.
    zone.confirm()?;
    drop(zone);
    let done = bring_back(&TerminalRecovery { g, out, a: None }, &[]);
    if let Some(daemon) = own {
        dropped("report to the other nodes what was restored", exchange(&daemon.node));
        out.say("next: zoneward up");
    }
    done
}
