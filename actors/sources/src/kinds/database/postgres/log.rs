//! The history of PostgreSQL: a base by `pg_basebackup`, and the write-ahead log by `pg_receivewal`.
//!
//! The receiver does not use the slot. We move that ourselves, once the buffer has a file. So the receiver needs no
//! sync, and the server never takes it for a synchronous standby.
//!
//! `archive_command` would take the server's only archive, wait for whole files, and fill its disk on a failure. A
//! promotion needs a new base, because the new timeline may branch off before commits that are stored.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

use serde::Deserialize;
use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;

use super::received::has_arrived;
use super::wal::{Wal, lsn_text, position, reached};
use super::{BUILT_IN, Postgres, ask, client, connected, locale, major, program, psql, serve};
use crate::kinds::database::log_archive::mark::LogPosition;
use crate::kinds::database::log_archive::replay::{Replay, ReplayFlaw, ReplayReport};
use crate::kinds::database::log_archive::{EngineLog, INBOX, LogSession, LogStatus, ReceiverOrder, unfit};
use crate::kinds::database::server::DatabaseServer;
use crate::kinds::database::site::{TestInstanceDir, ToolCall, ToolSite};
use crate::kinds::database::{DatabaseAbout, Result, some};
use crate::kinds::shared::tool::{Tool, WaitLimits, unexpected};
use crate::kinds::shared::workload::ContentStream;

/// Puts the live server's settings aside in the data folder `$0`: they could archive into its archive. Then prints the
/// label.
const OWN_SETTINGS: &str = r#"set -e; cd "$0"; umask 77
for name in postgresql.conf postgresql.auto.conf pg_hba.conf pg_ident.conf; do
  if [ -e $name ]; then mv $name $name.live; fi; : >$name
done
echo 'local all all trust' >pg_hba.conf; cat >postgresql.conf
rm -f standby.signal backup_manifest; : >recovery.signal; exec "$@" backup_label"#;
/// Keeps the messages of a program that fails in the file `$0`.
const KEEP_MESSAGES: &str = r#""$@" 2>"$0" && exec rm "$0"; code=$?; tail -c 60000 "$0" >&2; exit $code"#;
const RECOVERY: [&str; 6] = [
    "--restore_command=false",
    "--recovery_target_timeline=current",
    "--recovery_target_action=promote",
    "--hot_standby=off",
    "--max_worker_processes=0",
    "template1",
];
/// A test instance allows at least this many prepared transactions. The setting may have changed since the backup.
const PREPARED_MIN: u64 = 100;
const ORIGINS_MAX: u64 = 1000;

/// The fact that is set if the server has an archive that is not known to work.
const STUCK_ARCHIVE: &str = "stuck-archive";

/// The name of any file of the timeline, the bytes of a file, and a log sequence number.
type Place = (String, u64, u64);

#[derive(Deserialize)]
struct StatusRow {
    obstacle: Option<String>,
    user: String,
    system: String,
    clock_ms: u64,
    lag_ms: u64,
    end: Option<Place>,
}

/// The output of `pg_basebackup`, and the session whose temporary slot keeps the log for it.
struct BaseStream {
    tar: Tool,
    _session: LogSession,
}

impl Read for BaseStream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.tar.read(buf)
    }
}

fn refusal(obstacle: &str, user: &str) -> WorkloadError {
    WorkloadError::Failed(match obstacle {
        "version" => t!("--continuous needs PostgreSQL 14 or newer"),
        "standby" => t!("the server is a standby. Specify its primary with --from, or use --continuous=no"),
        "rights" => {
            t!("this user is not allowed to read the write-ahead log. In psql, run: alter role {user} replication; \
             grant pg_monitor to {user};")
        }
        "senders" => {
            t!("the server is not configured to stream its log. Restart it with wal_level=replica \
                 max_wal_senders=10 max_replication_slots=10")
        }
        "unlimited" => {
            t!("the server's log would grow without limit while this node is offline. In psql, run: alter system set \
             max_slot_wal_keep_size = '10GB'; select pg_reload_conf();")
        }
        _ => t!("the server has additional tablespaces, which the base backup cannot include. Use --continuous=no"),
    })
}

/// Sets a variable of `psql` to a plain word.
fn set(name: &str, word: &str) -> String {
    [r"\set ", name, " '", word, "'\n"].concat()
}

fn position_of((file, len, lsn): Place) -> Result<LogPosition> {
    position(&file, len, lsn).ok_or_else(|| unexpected("psql"))
}

impl EngineLog for Postgres {
    fn base_file(&self) -> &'static str {
        "data.tar"
    }

    fn guide(&self) -> &'static str {
        include_str!("REPLAY.txt")
    }

    fn complete(&self, server: &DatabaseServer, about: &mut DatabaseAbout) -> Result<()> {
        program(&server.site, "pg_receivewal", &about.version)?;
        about.tool = program(&server.site, "pg_basebackup", &about.version)?.version()?;
        match client(server, BUILT_IN)?.args(["--dbname=replication=true", "--command=IDENTIFY_SYSTEM"]).text() {
            Err(WorkloadError::Failed(why)) => {
                Err(unfit(&t!("pg_hba.conf needs a line for this user with the database replication: {why}")))
            }
            done => done,
        }?;
        about.facts.extend(ask::<BTreeMap<String, String>>(server, BUILT_IN, include_str!("facts.sql"))?);
        let query = r"select coalesce(json_agg(current_database() || '/' || relname), '[]') from pg_class
            where relpersistence = 'u' and relkind = 'r'";
        let unlogged =
            about.databases.keys().map(|name| ask(server, name, query)).collect::<Result<Vec<Vec<String>>>>()?;
        let names = Some(some(unlogged.iter().flatten())).filter(|names| !names.is_empty());
        // The warnings on dumps do not apply.
        about.warnings = Vec::from_iter(
            names.map(|names| t!("these tables are unlogged and will be empty after a restore: {names}")),
        );
        if about.facts.get(STUCK_ARCHIVE).is_some_and(|how| how == "fails") {
            about.warnings.push(t!(
                "the server's archive_command is failing, so its log is filling its disk. Zoneward does not need \
                     archiving: fix the command, or set archive_mode=off"
            ));
        }
        Ok(())
    }

    fn settings(&self, server: &DatabaseServer) -> Result<String> {
        psql(server, BUILT_IN, "", include_str!("settings.sql"))
    }

    fn session(&self, server: &DatabaseServer) -> Result<LogSession> {
        let mut session = LogSession::new("psql", client(server, BUILT_IN)?, server)?;
        session.ask(r"set search_path = pg_catalog").map(|_| session)
    }

    fn status(&self, session: &mut LogSession, slot: &str) -> Result<LogStatus> {
        let StatusRow { obstacle, user, system, clock_ms, lag_ms, end } =
            session.value(&(set("slot", slot) + include_str!("status.sql")))?;
        obstacle.map_or(Ok(()), |obstacle| Err(refusal(&obstacle, &user)))?;
        let end = position_of(end.unwrap_or_default())?;
        Ok(LogStatus { identity: format!("{system}/{:.8}", end.file.as_str()), end, clock_ms, lag_ms })
    }

    fn has_file(&self, session: &mut LogSession, file: &str) -> Result<bool> {
        Ok(!session.ask(&(set("file", file) + r"select 1 from pg_ls_waldir() where name = :'file'"))?.is_empty())
    }

    fn hold(&self, session: &mut LogSession, slot: &str, file: &str) -> Result<()> {
        session.ask(&[&set("slot", slot), &set("file", file), include_str!("hold.sql")].concat()).map(drop)
    }

    fn release(&self, server: &DatabaseServer, slot: &str) -> Result<()> {
        let script = r"select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = :'name'";
        psql(server, BUILT_IN, slot, script).map(drop)
    }

    fn receiver(
        &self,
        server: &DatabaseServer,
        session: &mut LogSession,
        order: &ReceiverOrder<'_>,
    ) -> Result<ToolCall> {
        // It begins with the file that it finds unfinished.
        std::fs::write(order.inbox.join([order.file, ".partial"].concat()), "")
            .map_err(WorkloadError::at(order.inbox))?;
        let receiver = program(&server.site, "pg_receivewal", &session.ask(r"show server_version")?.concat())?;
        let options = ["--no-loop", "--no-sync", "--status-interval=1", "--directory", INBOX];
        Ok(connected(receiver, server, BUILT_IN).args(options).env("PGAPPNAME", order.name))
    }

    fn received(
        &self,
        session: &mut LogSession,
        name: &str,
        inbox: &Path,
        wanted: &LogPosition,
    ) -> Result<Option<LogPosition>> {
        if has_arrived(inbox, wanted)? {
            return Ok(Some(wanted.clone()));
        }
        let query = r"select coalesce((select json_build_array(pg_walfile_name(write_lsn),
            pg_size_bytes(current_setting('wal_segment_size')), write_lsn - '0/0')
            from pg_stat_replication where application_name = :'name' and write_lsn is not null), 'null')";
        session.value::<Option<Place>>(&(set("name", name) + query))?.map(position_of).transpose()
    }

    fn next_file(&self, end: &LogPosition) -> Option<String> {
        let next = position(end.file.as_str(), end.offset, super::wal::lsn(end, end.offset)?.checked_add(1)?)?;
        Some(next.file.as_str().into())
    }

    fn base(&self, server: &DatabaseServer, about: &DatabaseAbout, _: &dyn Fn(Text)) -> Result<ContentStream> {
        let tool = connected(program(&server.site, "pg_basebackup", &about.version)?, server, BUILT_IN).args([
            "--format=tar",
            "--pgdata=-",
            "--checkpoint=fast",
            "--label=zoneward",
        ]);
        // Without its log, a base waits until the server's own archive has that, and polls once a second. With it, the
        // server must keep that log to the end. It does so anyway for an archive that is stuck, and else for a slot.
        if about.facts.contains_key(STUCK_ARCHIVE) {
            return Ok(Box::new(tool.arg("--wal-method=fetch").output()?));
        }
        let mut session = self.session(server)?;
        let has_slot = !session.ask(include_str!("base_slot.sql"))?.is_empty();
        if has_slot {
            return Ok(Box::new(BaseStream { tar: tool.arg("--wal-method=fetch").output()?, _session: session }));
        }
        Ok(Box::new(tool.arg("--wal-method=none").output()?))
    }

    fn set_up(&self, site: &ToolSite, folder: &TestInstanceDir, replay: &Replay<'_>) -> Result<ToolCall> {
        let about = &replay.stored.about;
        let data = &folder.data;
        let site = &ToolSite { timeouts: WaitLimits::long(&site.timeouts.stop), ..site.clone() };
        let postgres = program(site, "postgres", &about.version)?;
        let wanted = major(&about.version);
        if major(&postgres.clone().version()?) != wanted {
            return Err(WorkloadError::Missing(t!(
                "replaying this log requires the PostgreSQL {wanted} server: install it on this node"
            )));
        }
        let number =
            |name: &str| about.facts.get(name).and_then(|n| n.parse::<u64>().ok()).ok_or_else(|| unexpected("psql"));
        if let Some((name, locale)) = locale::missing(site, about)?.iter().find(|(name, _)| *name == BUILT_IN) {
            return Err(WorkloadError::Missing(locale::lack(name, locale)));
        }
        // GNU tar would read and write 10 KiB at a time. Other tars ignore the variable.
        let tar = site.find(&["tar"])?.env("TAR_OPTIONS", "--record-size=64K");
        tar.args(["-xf", "-", "-C", data, "--exclude=pg_wal/0*"]).feed(replay.base()?)?;
        let dir = format!("{data}/pg_wal");
        let file_len = number("segment")?;
        // The check skips the log's folder, so the log is written meanwhile.
        let verify = program(site, "pg_verifybackup", &about.version)?;
        let verifying = verify.args(["--no-parse-wal", "--quiet", data]).output()?;
        let written = replay.write_log(site, &dir, file_len);
        verifying.text()?;
        written?;
        let settings = format!(
            "max_prepared_transactions={}\nmin_wal_size={len}MB\nmax_wal_size={len}MB\n",
            number("prepared")?.max(PREPARED_MIN),
            len = (file_len >> 19).max(1024)
        );
        // A subscriber has an origin for each subscription, and the server refuses a log with more than it has space
        // for.
        let origins = if wanted < 18 { "max_replication_slots" } else { "max_active_replication_origins" };
        let settings = format!("{settings}{origins}={ORIGINS_MAX}\n");
        let label = site.call("cat").through(OWN_SETTINGS, data).feed(settings.as_bytes())?;
        let mut write = |at: &LogPosition, bytes: &[u8]| {
            let place = [format!("of={dir}/{}", at.file.as_str()), format!("seek={}", at.offset)];
            site.call("dd").args(["bs=1", "conv=notrunc"]).args(place).feed(bytes).map(drop)
        };
        let mut wal = Wal::open((&dir).into(), file_len, number("page")?, &label, &replay.whole, &replay.stop)?;
        let last = wal.last_wanted(&site.timeouts, &mut write);
        let last = last.map_err(|e| replay.with_last_time(e, |end| *end <= wal.position()))?;
        // The server fails unless it reaches this record. Alone, it is ready when it ends, and names a failure's cause.
        let libraries = about.facts.get("libraries").map(|names| format!("--shared_preload_libraries={names}"));
        let target = format!("--recovery_target_lsn={}", lsn_text(last));
        let recovery = postgres.clone().args(["--single", "-D", data, &target]).args(libraries).args(RECOVERY);
        let messages = format!("{}/replay.log", folder.top);
        recovery.through(KEEP_MESSAGES, &messages).text().map_err(|e| {
            let lsn = site.call("tail").args(["-c", "60000", &messages]).text().ok().and_then(|text| reached(&text));
            let at = lsn.and_then(|lsn| position(replay.whole.file.as_str(), file_len, lsn));
            replay.with_last_time(e, |end| at.as_ref().is_some_and(|at| end <= at))
        })?;
        Ok(serve(postgres, folder, about))
    }

    fn replay_into(&self, copy: &DatabaseServer, _: &TestInstanceDir, replay: &Replay<'_>) -> Result<ReplayReport> {
        let about = &replay.stored.about;
        let missing = locale::missing(&copy.site, about)?;
        let flaw = |&(name, locale): &(&String, &str)| ReplayFlaw {
            databases: [name.clone()].into(),
            why: locale::lack(name, locale),
        };
        let outdated = if major(&about.version) < 15 { Vec::new() } else { locale::outdated(copy, &missing)? };
        let doubt = |name| {
            t!("the locale of the database {name} has a different version on this node, so the indexes of a test \
                 instance need REINDEX")
        };
        Ok(ReplayReport { flaws: missing.iter().map(flaw).collect(), doubts: outdated.iter().map(doubt).collect() })
    }
}
