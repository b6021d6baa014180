//! The history of MariaDB: a dump that names its binary log position, and that log by `mariadb-binlog`.
//!
//! The dump has the database `mysql` too, because the log changes users as the live server had them.

use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_sectors::crypto::sha256;
use zoneward_zone::errors::WorkloadError;

use super::floats::{self, SnapshotSession};
use super::rename::{is_blank, tokens};
use super::settings::{DECISIVE, setting};
use super::{
    DUMP, DumpFilter, LAX, Mariadb, all_tables, client, dump_call, failures, is_mariadb, is_whole, lacking, led_to,
    sql, time_zone,
};
use crate::kinds::database::log_archive::layout::hole;
use crate::kinds::database::log_archive::log_buffer::{LogBuffer, files_in};
use crate::kinds::database::log_archive::mark::{FileName, LogPosition};
use crate::kinds::database::log_archive::replay::{Replay, ReplayReport};
use crate::kinds::database::log_archive::{
    EngineLog, INBOX, LogSession, LogStatus, NEEDS_ROWS, ReceiverOrder, no_log, unfit,
};
use crate::kinds::database::server::DatabaseServer;
use crate::kinds::database::site::{TestInstanceDir, ToolCall, ToolSite};
use crate::kinds::database::stored::StoredDump;
use crate::kinds::database::{DatabaseAbout, DatabaseEngine, Result, quoted};
use crate::kinds::shapes::dump::CheckedStream;
use crate::kinds::shared::joined::JoinedReader;
use crate::kinds::shared::tool::{WaitLimits, unexpected};
use crate::kinds::shared::workload::ContentStream;

const BINLOG: [&str; 2] = ["mariadb-binlog", "mysqlbinlog"];
const RIGHTS: [&str; 7] =
    [r"SELECT", r"SHOW VIEW", r"TRIGGER", r"EVENT", r"RELOAD", r"BINLOG MONITOR", r"REPLICATION SLAVE"];
/// The fact that is set if some tables have no transactions.
const PLAIN_TABLES: &str = "tables-without-transactions";
/// Ends a replay. The session keeps the rights that it began with.
const OPEN_TO_ROOT: &str = r"
set sql_mode = ''; create or replace user root@localhost; grant all on *.* to root@localhost with grant option;
select 'replayed';";
/// How often a dump is begun, until no commit falls between its snapshot and that of the floats.
const TRIES: usize = 100;
/// Bytes of a dump within which it names its log position.
const START_LEN: u64 = 2 << 10;

/// Bytes before a file's first event, and of an event's header.
const MAGIC_LEN: u64 = 4;
const HEAD_LEN: usize = 19;
/// The event that begins a transaction, and the offset of its flags after its header.
const GTID: u8 = 162;
const FLAGS_AT: usize = 12;
/// The flags of a statement that stands alone or defines something, and of changes that can be rolled back.
const DEFINES: u8 = 1 | 32;
const TRANSACTIONAL: u8 = 4;

/// The event of a statement. The lengths of the database name and of the variables are in its own header.
const QUERY: u8 = 2;
const QUERY_HEAD_LEN: usize = 13;
/// Bytes of such an event that are looked at.
const QUERY_LEN_MAX: usize = 1 << 20;
/// Functions whose results the log does not have, if it has the statement in place of the rows.
const UNSTEADY: [&str; 8] = ["uuid", "uuid_v4", "uuid_v7", "uuid_short", "sys_guid", "sysdate", "rand", "random_bytes"];

pub(super) enum Event<'a> {
    /// The start of a transaction, with its second and its flags.
    Begin(u64, u8),
    Statement(&'a [u8]),
}

fn statement_in(body: &[u8]) -> Option<&[u8]> {
    let head = body.first_chunk::<QUERY_HEAD_LEN>()?;
    body.get(QUERY_HEAD_LEN + usize::from(u16::from_le_bytes([head[11], head[12]])) + usize::from(head[8]) + 1..)
}

/// Whether a statement may give other rows when it runs again. Even `ROW` logs an `alter table` that fills a column so.
pub(super) fn is_unsteady(_: &LogPosition, event: Event<'_>) -> bool {
    let Event::Statement(text) = event else { return false };
    let words = Vec::from_iter(tokens(text).into_iter().filter(|token| !is_blank(token)));
    let is_among = |word: &[u8], all: &[&str]| all.iter().any(|one| word.eq_ignore_ascii_case(one.as_bytes()));
    // A definition only names the function.
    !words.first().is_some_and(|verb| is_among(verb, &["create"]))
        && words.windows(2).any(|pair| pair[1] == b"(" && is_among(pair[0], &UNSTEADY))
}

/// The first event in a stretch of a file that fits a test.
pub(super) fn find(
    path: &Path,
    start: &LogPosition,
    end: u64,
    fits: impl Fn(&LogPosition, Event<'_>) -> bool,
) -> Result<Option<LogPosition>> {
    let mut file = BufReader::new(File::open(path).map_err(WorkloadError::at(path))?);
    let mut at = start.file.at(file.seek(SeekFrom::Start(start.offset.max(MAGIC_LEN)))?);
    while at.offset < end {
        let mut head = [0; HEAD_LEN + FLAGS_AT + 1];
        file.read_exact(&mut head[..HEAD_LEN]).map_err(|_| hole(&at))?;
        let [second, len, next] =
            [0, 9, 13].map(|i| u32::from_le_bytes([head[i], head[i + 1], head[i + 2], head[i + 3]]));
        let read = if head[4] == GTID { head.len() } else { HEAD_LEN };
        let after = at.offset + u64::from(len);
        // Newer servers leave the next position out inside a transaction.
        if (len as usize) < read || after > end || ![0, after as u32].contains(&next) {
            return Err(hole(&at));
        }
        file.read_exact(&mut head[HEAD_LEN..read])?;
        let mut body = vec![0; if head[4] == QUERY { (len as usize - read).min(QUERY_LEN_MAX) } else { 0 }];
        file.read_exact(&mut body)?;
        let begin = (head[4] == GTID).then_some(Event::Begin(second.into(), head[HEAD_LEN + FLAGS_AT]));
        if begin.or(statement_in(&body).map(Event::Statement)).is_some_and(|event| fits(&at, event)) {
            return Ok(Some(at));
        }
        file.seek_relative(i64::from(len) - (read + body.len()) as i64)?;
        at.offset = after;
    }
    Ok(None)
}

fn has_event(
    buffer: &LogBuffer,
    stretch: Range<&LogPosition>,
    fits: impl Fn(&LogPosition, Event<'_>) -> bool,
) -> Result<bool> {
    for piece in buffer.pieces(stretch)? {
        if find(&buffer.path(&piece.start.file), &piece.start, piece.start.offset + piece.len, &fits)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn start_of(dump: impl Read) -> Result<LogPosition> {
    let parse = |line: &[u8]| {
        let named = str::from_utf8(line).ok()?.strip_prefix(r"-- CHANGE MASTER TO MASTER_LOG_FILE='")?;
        let (file, offset) = named.strip_suffix(';')?.split_once(r"', MASTER_LOG_POS=")?;
        Some(FileName::new(file)?.at(offset.parse().ok()?))
    };
    let mut lines = BufReader::new(dump.take(64 << 10)).split(b'\n');
    Ok(lines.find_map(|line| line.map(|line| parse(&line)).transpose()).ok_or_else(|| unexpected("mariadb-dump"))??)
}

/// A base with exact floats: the dump without those tables' rows and without triggers, those rows, and the triggers.
/// `None` if the server commits too often.
fn exact_base(server: &DatabaseServer, dump: ToolCall, tables: Vec<floats::Table>) -> Result<Option<ContentStream>> {
    let skipped = tables.iter().map(|table| format!("--ignore-table-data={}", table.join(".")));
    let first = dump.clone().args(["--master-data=2", "--skip-triggers"]).args(skipped);
    let mut snapshot = SnapshotSession::connect(server)?;
    for _ in 0..TRIES {
        let mut first = first.clone().output()?;
        let place = snapshot.renew()?;
        let mut head = Vec::new();
        (&mut first).take(START_LEN).read_to_end(&mut head)?;
        let start = start_of(&head[..])?;
        if place == start || snapshot.renew()? == start {
            let only_triggers = ["--no-data", "--no-create-info", "--no-create-db", "--skip-routines", "--skip-events"];
            let last =
                std::iter::once_with(move || Ok(CheckedStream::new(dump.args(only_triggers).output()?, is_whole)));
            let first = CheckedStream::new(Cursor::new(head).chain(first), is_whole);
            return Ok(Some(Box::new(first.chain(snapshot.rows(tables)?).chain(JoinedReader::new(last)))));
        }
    }
    Ok(None)
}

/// The warning about a backup that lacks the rules of its server's time zone.
fn doubt_of_zone(copy: &DatabaseServer, stored: &StoredDump) -> Result<Option<Text>> {
    let here = sql(copy, r"select @@system_time_zone")?;
    let is_other = |zone: &String| !stored.about.facts.contains_key(time_zone::FACT) && zone != here.trim();
    Ok(setting(stored, "system_time_zone")?.filter(is_other).map(|zone| {
        t!("the server used the time zone {zone}, but this node uses a different one: times set by statements may \
             be wrong")
    }))
}

impl EngineLog for Mariadb {
    fn base_file(&self) -> &'static str {
        DUMP
    }

    fn guide(&self) -> &'static str {
        include_str!("REPLAY.txt")
    }

    fn complete(&self, server: &DatabaseServer, about: &mut DatabaseAbout) -> Result<()> {
        server.site.find(&BINLOG)?;
        if all_tables(server, &about.databases.keys().cloned().collect())?.iter().any(|row| row[3] == "NO") {
            about.facts.insert(PLAIN_TABLES.into(), "yes".into());
        }
        about.facts.insert(time_zone::FACT.into(), time_zone::changes(server)?);
        // A logged statement may need a temporary table from before the base.
        if sql(server, r"select @@global.binlog_format")?.trim() != "ROW" {
            about.warnings.push(NEEDS_ROWS.into());
        }
        Ok(())
    }

    fn settings(&self, server: &DatabaseServer) -> Result<String> {
        sql(server, r"show global variables")
    }

    fn session(&self, server: &DatabaseServer) -> Result<LogSession> {
        let mut session =
            LogSession::new("mariadb", client(server)?.args(["--unbuffered", "--skip-reconnect"]), server)?;
        let [version, user]: [String; 2] =
            session.value(r"set time_zone = '+00:00'; select json_array(version(), current_user())")?;
        if !is_mariadb(&version) {
            return Err(no_log());
        }
        let rights = lacking(&RIGHTS, &session.ask(r"show grants")?.join("\n")).join(", ");
        if rights.is_empty() {
            return Ok(session);
        }
        let user = <[&str; 2]>::from(user.rsplit_once('@').unwrap_or_default()).map(|part| quoted(part, "'")).join("@");
        Err(unfit(&t!(
            "this user is not allowed to read the binary log. In mariadb, run: grant {rights} on *.* to {user};"
        )))
    }

    fn status(&self, session: &mut LogSession, _: &str) -> Result<LogStatus> {
        let (identity, clock_ms, obstacle): (String, u64, String) = session.value(include_str!("status.sql"))?;
        let row = session.ask(r"show master status")?.concat();
        let why = match (&*obstacle, &Vec::from_iter(row.split('\t'))[..]) {
            ("off", _) => {
                "binary logging is disabled on the server. Restart it with these lines under [mysqld]: log_bin, \
                 binlog_format=ROW, expire_logs_days=10"
            }
            ("statement", _) => {
                "replaying a statement-based log may produce different data. Restart the server with binlog_format=ROW"
            }
            ("replica", _) => {
                "the log omits changes replicated from other servers. Restart the server with log_slave_updates=ON"
            }
            ("encrypted", _) => "an encrypted binary log cannot be backed up continuously. Use --continuous=no",
            (_, [file, offset, "", "", ..]) => {
                let end = FileName::new(file).zip(offset.parse().ok()).ok_or_else(|| unexpected("mariadb"))?;
                return Ok(LogStatus { identity, end: end.0.at(end.1), clock_ms, lag_ms: 0 });
            }
            _ => "the log omits some databases. Restart the server without binlog_do_db and binlog_ignore_db",
        };
        Err(unfit(&why.into()))
    }

    fn has_file(&self, session: &mut LogSession, file: &str) -> Result<bool> {
        // A file that was deleted by hand stays in the list, with no bytes.
        let is_it = |row: &String| row.split_once('\t').is_some_and(|(name, len)| name == file && len != "0");
        Ok(session.ask(r"show binary logs")?.iter().any(is_it))
    }

    fn receiver(&self, server: &DatabaseServer, _: &mut LogSession, order: &ReceiverOrder<'_>) -> Result<ToolCall> {
        // The server ends an earlier connection with the same id. People give their replicas small ones.
        let id = u32::from_le_bytes(sha256(&[order.slot.as_bytes()]).0.first_chunk().copied().unwrap_or_default()) >> 2
            | 1 << 30;
        Ok(led_to(server.site.find(&BINLOG)?, server)
            .args(["--read-from-remote-server", "--raw", "--stop-never"])
            .args([&format!("--stop-never-slave-server-id={id}"), &format!("--result-file={INBOX}"), order.file]))
    }

    fn received(&self, _: &mut LogSession, _: &str, inbox: &Path, _: &LogPosition) -> Result<Option<LogPosition>> {
        Ok(files_in(inbox)?.into_iter().rfind(|(_, len)| *len > MAGIC_LEN).map(|(file, len)| file.at(len)))
    }

    fn next_file(&self, end: &LogPosition) -> Option<String> {
        let (name, number) = end.file.as_str().rsplit_once('.')?;
        Some(format!("{name}.{:06}", number.parse::<u64>().ok()?.checked_add(1)?))
    }

    fn rotate(&self, server: &DatabaseServer) -> Result<()> {
        sql(server, r"flush local binary logs").map(drop)
    }

    fn base(&self, server: &DatabaseServer, about: &DatabaseAbout, warn: &dyn Fn(Text)) -> Result<ContentStream> {
        let dump = dump_call(server, about)?.arg("--all-databases");
        let tables = floats::tables(server, about)?;
        if let Some(warning) = floats::warning(&tables) {
            match exact_base(server, dump.clone(), tables)? {
                Some(exact) => return Ok(exact),
                None => warn(t!("the server commits transactions continuously; {warning}")),
            }
        }
        Ok(Box::new(CheckedStream::new(dump.arg("--master-data=2").output()?, is_whole)))
    }

    fn check_base(&self, about: &DatabaseAbout, buffer: &LogBuffer, during: Range<&LogPosition>) -> Result<()> {
        // The dump's transaction does not hide such a change, so a replay might make it twice.
        let has_plain = about.facts.contains_key(PLAIN_TABLES);
        let is_seen = |_: &LogPosition, event: Event<'_>| matches!(event, Event::Begin(_, flags) if flags & DEFINES != 0 || (has_plain && flags & TRANSACTIONAL == 0));
        if has_event(buffer, during, is_seen)? {
            return Err(unfit(&t!(
                "a schema definition, a user or a non-transactional table changed during the dump, so the log does \
                 not match the dump. Run the backup again when the server is less busy"
            )));
        }
        Ok(())
    }

    fn may_replay_otherwise(&self, buffer: &LogBuffer, stretch: Range<&LogPosition>) -> Result<bool> {
        has_event(buffer, stretch, is_unsteady)
    }

    fn set_up(&self, site: &ToolSite, folder: &TestInstanceDir, replay: &Replay<'_>) -> Result<ToolCall> {
        site.find(&BINLOG)?;
        let stored = replay.stored;
        let mut server = DatabaseEngine::set_up(self, site, folder, stored)?;
        for name in DECISIVE {
            let value = setting(stored, name)?.and_then(|value| value.parse::<u64>().ok());
            server = server.args(value.map(|value| format!("--{name}={value}")));
        }
        let Some(changes) = stored.about.facts.get(time_zone::FACT) else { return Ok(server) };
        let rules = time_zone::file(changes).ok_or_else(|| unexpected("mariadb"))?;
        let path = format!("{}/time-zone", folder.top);
        site.call("cat").through(r#"exec "$@" >"$0""#, &path).feed(&rules[..])?;
        Ok(server.env("TZ", &format!(":{path}")))
    }

    fn replay_into(
        &self,
        server: &DatabaseServer,
        folder: &TestInstanceDir,
        replay: &Replay<'_>,
    ) -> Result<ReplayReport> {
        let server = &server.with_timeouts(WaitLimits::long(&server.site.timeouts.stop));
        let site = &server.site;
        let dir = format!("{}/log", folder.top);
        let start = start_of(replay.base()?)?;
        site.call("mkdir").arg(&dir).text()?;
        // The log has whole seconds. The one that holds the wanted time may hold the mistake too.
        let is_late = |at: &LogPosition, event: Event<'_>| {
            *at >= replay.stop.least
                && matches!(event, Event::Begin(second, _) if second >= replay.stop.clock_ms / 1000)
        };
        let mut may_differ = false;
        let mut paths = Vec::new();
        let mut stop = start.clone();
        for end in replay.write_log(site, &dir, 0)?.into_iter().filter(|end| end.file >= start.file) {
            let path = format!("{dir}/{}", end.file.as_str());
            let first = end.file.at(0).max(start.clone());
            let late = find(path.as_ref(), &first, end.offset, is_late)?;
            stop = late.clone().unwrap_or(end);
            may_differ |= find(path.as_ref(), &first, stop.offset, is_unsteady)?.is_some();
            paths.push(path);
            if late.is_some() {
                break;
            }
        }
        let bounds = [format!("--start-position={}", start.offset), format!("--stop-position={}", stop.offset)];
        let options = ["--no-defaults", "--verify-binlog-checksum", "--loose-skip-gtid-strict-mode"];
        let reader = site.find(&BINLOG)?.args(options).args(bounds).args(paths).env("TMPDIR", &dir).env("TZ", "UTC");
        // One session does all, because the dump and the log may change root's password.
        let script = || -> Result<_> {
            let log: ContentStream =
                if stop > start { Box::new(reader.clone().output()?) } else { Box::new(std::io::empty()) };
            let users = Cursor::new([r"flush privileges;", "\n"].concat());
            let log = failures::leaving_databases(BufReader::new(log));
            let base = DumpFilter::new(BufReader::new(replay.base()?), ["", ""]);
            Ok(base.chain(users).chain(log).chain(OPEN_TO_ROOT.as_bytes()))
        };
        // A statement that fails must not cost the other databases.
        let complaints = format!("{dir}/complaints");
        let client = client(server)?.args([LAX, "--force", "--loose-skip-print-query-on-error"]);
        let answer = client.through(r#""$@" 2>"$0" | tail -n 1"#, &complaints).feed(script()?)?;
        let complaints = || site.call("cat").arg(&complaints).output().map(BufReader::new);
        let mut flaws = Vec::new();
        if failures::next_error(&mut complaints()?)?.is_some() {
            let mut known = DatabaseEngine::databases(self, server)?;
            known.extend(replay.stored.about.databases.keys().cloned().chain(["mysql".into()]));
            flaws = failures::flaws(BufReader::new(script()?), complaints()?, &known)?;
        }
        if answer.trim() != "replayed" {
            return Err(unexpected("mariadb"));
        }
        site.call("rm").args(["-r", &dir]).text()?;
        let of_values = may_differ.then(|| {
            t!("the log contains a statement that uses random values or the current time, so some rows may differ \
                 from those on the server. The first checkpoint after that statement has the correct rows")
        });
        Ok(ReplayReport {
            flaws,
            doubts: Vec::from_iter(doubt_of_zone(server, replay.stored)?.into_iter().chain(of_values)),
        })
    }
}
