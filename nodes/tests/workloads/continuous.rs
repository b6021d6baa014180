//! Continuous databases. Each test adds numbers to a table, and asks copies of earlier times for their sum.

use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::Signal;

use crate::servers::{Kind, MARIADB, NEWER_POSTGRES, POSTGRES, Server};
use crate::shell::{Shell, descendants, parent, signal};
use crate::support::{daemon, ends, first_line, names, rescue_script, text, until, until_or_tell};

const SUM: &str = "sql shop 'select sum(n) from t'";
const SLOTS: &str = "sql postgres 'select count(*) from pg_replication_slots'";

struct Followed<'a> {
    shell: &'a Shell,
    kind: Kind,
    server: Server<'a>,
    source: String,
}

fn second() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

impl<'a> Followed<'a> {
    /// A server with the number 1, and its first backup.
    fn new(shell: &'a Shell, kind: Kind) -> Self {
        let mut it = Self { shell, kind, server: Server::filled(shell, kind, "live"), source: kind.source("main") };
        let (source, socket) = (it.source.clone(), it.server.socket.clone());
        let add = ["source", "add", &source, "--from", &socket, "--continuous", "--auto-drill=no"];
        let refusal = shell.expect(8, &add);
        if kind.family == "postgres" {
            let advice = refusal.split_once("In psql, run: ").unwrap().1.lines().next().unwrap();
            it.server.types(&format!("sql postgres \"{advice}\""));
        } else {
            assert!(refusal.contains("log_bin"), "{refusal}");
        }
        it.restart("");
        it.sql("create table t(n int); insert into t values (1)");
        shell.expect(0, &add);
        shell.expect(0, &["backup"]);
        it
    }

    fn stop(&mut self) {
        self.server.end(if self.kind.family == "postgres" { Signal::INT } else { Signal::TERM });
    }

    fn restart(&mut self, meanwhile: &str) {
        self.stop();
        self.shell.types(meanwhile);
        self.server.start(if self.kind.family == "postgres" { "" } else { "--log-bin=bin --binlog-format=ROW" });
    }

    #[track_caller]
    fn sql(&self, statements: &str) -> String {
        self.server.types(&format!("sql shop \"{statements}\""))
    }

    /// Adds a number, and returns a time between that and all that follows.
    fn add(&self, n: u32) -> String {
        self.sql(&format!("insert into t values ({n})"));
        let next = second() + 1;
        until("the next second", || (second() >= next).then_some(()));
        self.shell.types(&format!("date -ud @{next} +%FT%TZ"))
    }

    fn latest(&self) -> String {
        format!("latest:{}", self.source)
    }

    fn wait_for(&self, time: &str) {
        let ask = || self.shell.run(&["ls", &self.latest(), "--at", time]);
        until_or_tell("a covered time", || ask().status.success().then_some(()), || text(&ask()));
    }

    /// The sum in a copy of that time, or of the newest.
    #[track_caller]
    fn sum(&self, at: Option<&str>) -> String {
        self.in_copy(at, SUM)
    }

    #[track_caller]
    fn in_copy(&self, at: Option<&str>, lines: &str) -> String {
        let mut start = self.shell.command(&["--json", "start", &self.latest(), &self.shell.arg("copy")]);
        let (mut copy, line) = first_line(start.args(at.iter().flat_map(|at| ["--at", at])));
        assert!(line.contains("\"socket\""), "{line}");
        let sum =
            self.shell.types(&self.kind.lines(&self.shell.arg(&format!("copy/{}", self.kind.private_socket())), lines));
        signal(copy.id(), Signal::TERM);
        copy.wait().unwrap();
        self.shell.types("rm -r copy");
        sum
    }

    /// The newest sum by the rescue script and `RESTORE.txt`. PostgreSQL's data replace those of the stopped server.
    #[track_caller]
    fn rescued_sum(&mut self) -> Option<String> {
        if self.kind.family != "postgres" {
            let new = Server::new(self.shell, self.kind, "new");
            return self.shell.rescues("mariadb:/main", &self.kind.lines(&new.socket, "")).then(|| new.types(SUM));
        }
        let as_user = r#"postgres() { mv data ../../../live; cd ../../../live; chown -R --reference=. data; "${as[@]}" env postgres "$1" -D data "${@:4}"; }"#;
        let first = self.kind.lines(&self.server.socket, &format!("mv live/data old; {as_user}"));
        self.shell.rescues("postgres:/main", &first).then(|| {
            self.restart("cat old/pg_hba.conf >live/data/pg_hba.conf");
            self.server.types(SUM)
        })
    }

    /// Backs up, and counts the bases of that backup.
    #[track_caller]
    fn backup(&self, words: &str) -> usize {
        let said = self.shell.expect(0, &["backup"]);
        assert!(said.contains(words) && said.contains("the log has a gap") != words.is_empty(), "{said}");
        self.shell
            .types(&format!("zoneward ls {}/base | grep -o '+[0-9]\\{{13\\}}' | sort -u", self.latest()))
            .lines()
            .count()
    }

    #[track_caller]
    fn refuses(&self, time: &str) {
        let done = self.shell.run(&["ls", &self.latest(), "--at", time]);
        assert!(!done.status.success() && text(&done).contains("has no recovery point"), "{}", text(&done));
    }
}

impl Kind {
    fn private_socket(self) -> &'static str {
        if self.family == "postgres" { self.socket } else { "mysqld.sock" }
    }
}

fn outlives_a_crash_a_mistake_and_a_fire(kind: Kind) {
    let Some(shell) = kind.shell() else { return };
    let mut db = Followed::new(&shell, kind);
    let mut up = daemon(&shell);
    let folded = db.add(2);
    db.wait_for(&folded);
    db.server.end(if kind.family == "postgres" { Signal::QUIT } else { Signal::KILL });
    db.restart("");
    db.add(4);
    assert_eq!(db.backup(""), 1);
    let (facts, before) = (db.server.types("facts shop"), db.add(8));
    db.server.types("empty");
    let shop = format!("{}/shop", db.source);
    db.wait_for(&before);
    shell.expect(0, &["restore", &format!("latest:{shop}"), "--at", &before, "--into", &shop]);
    assert_eq!((db.server.types(SUM), db.server.types("facts shop")), ("15".into(), facts));

    let in_journal = db.add(16);
    // Quiet times are not written down, so only a time before the last change outlives the daemon. PostgreSQL may lag a
    // little.
    db.add(0);
    db.wait_for(&db.add(0));
    let is_sent = r#"[ "$(cat zone/journal/*.zwj | wc -c)" = "$(cat target/zones/*/journal/*.zwj | wc -c)" ]"#;
    until("the journal on the target", || shell.succeeds(is_sent).then_some(()));
    let tools = descendants(up.id());
    assert!(tools.iter().any(|(_, line)| line.contains("/proc/self/fd/0")), "{tools:?}");
    up.kill().unwrap();
    up.wait().unwrap();
    until("the receiver's end", || tools.iter().all(|(pid, _)| parent(*pid).is_none()).then_some(()));
    db.stop();
    assert!(db.rescued_sum().is_none_or(|sum| sum == "31"));
    std::fs::write(shell.path("words"), shell.words()).unwrap();
    if let Some(mut rescue) = rescue_script() {
        rescue.current_dir(shell.path("")).args(["--target", "target", "--words-file", "words", "--to", "by-script"]);
        ends(&rescue.args(["--at", &in_journal]).output().unwrap(), 0, "the moment of");
        shell.types(&format!("zoneward restore latest --at {in_journal} --to own; diff -r own by-script"));
    }
    shell.types("rm -r zone; zoneward --passphrase-file words recover --target target --state-only --api off");
    assert_eq!([db.sum(None), db.sum(Some(&folded))], ["31", "3"]);
}

#[test]
fn postgres_outlives_a_crash_a_mistake_and_a_fire() {
    outlives_a_crash_a_mistake_and_a_fire(POSTGRES);
}

#[test]
fn mariadb_outlives_a_crash_a_mistake_and_a_fire() {
    outlives_a_crash_a_mistake_and_a_fire(MARIADB);
}

#[test]
fn a_promotion_and_a_lost_log_each_begin_a_history_and_no_slot_stays() {
    let Some(shell) = NEWER_POSTGRES.shell() else { return };
    let mut db = Followed::new(&shell, NEWER_POSTGRES);
    let first = db.add(2);
    db.backup("");
    db.restart("touch live/data/standby.signal");
    shell.says(8, &["backup"], "standby");
    db.sql("select pg_promote(wait_seconds => 600)");
    let promoted = db.add(4);
    db.backup("timeline");
    let second = db.add(8);
    db.add(16);
    db.backup("");
    db.sql("alter system set max_slot_wal_keep_size = '1MB'");
    db.restart("");
    let lost = db.add(32);
    db.sql(&"select pg_switch_wal(); checkpoint;".repeat(4));
    db.sql("alter system set max_slot_wal_keep_size = '1GB'");
    db.restart("");
    assert_eq!(db.backup("deleted part of its log"), 1);
    db.refuses(&promoted);
    db.refuses(&lost);
    assert_eq!([db.sum(Some(&first)), db.sum(Some(&second))], ["3", "15"]);
    db.sql("set synchronous_commit = off; insert into t values (64)");
    db.backup("");
    shell.expect(0, &["check"]);
    shell.expect(0, &["check", "--drill"]);

    assert_eq!(db.server.types(SLOTS), "1");
    db.stop();
    shell.says(0, &["source", "set", &db.source, "--continuous=no"], "may still exist on the server");
    db.restart("");
    let up = daemon(&shell);
    until("the slot's end", || names(&shell.path("zone/database-logs")).is_empty().then_some(()));
    assert_eq!(db.server.types(SLOTS), "0");
    drop(up);

    db.stop();
    assert!(db.rescued_sum().is_none_or(|sum| sum == "127"));
}

#[test]
fn a_planned_base_leaves_no_gap_and_a_rewritten_log_is_noticed() {
    let Some(shell) = MARIADB.shell() else { return };
    let mut db = Followed::new(&shell, MARIADB);
    // The log names a user that a new server lacks, and one that it has.
    db.sql("drop user saver@localhost; drop view v; alter user root@localhost with max_user_connections 99");
    db.sql("create table bulk as select repeat('x', 5000) s from seq_1_to_1000; drop table bulk");
    let between = db.add(2);
    db.add(4);
    assert_eq!([db.backup(""), db.backup("")], [2, 1]);
    assert_eq!(db.sum(Some(&between)), "3");

    // The file keeps its name, and grows beyond its old end.
    let file = db.sql("show master status");
    db.sql(&format!("reset master to {}; update orders set b = ''", &file[4..10]));
    let lost = db.add(8);
    db.backup("no longer matches");
    db.refuses(&lost);
    db.add(16);
    db.backup("");
    // A lock holds the dump up while a user is made.
    let said = db.server.types(
        r#"exec 3> >(mariadb -u root shop); echo 'lock tables t write;' >&3
        until [ "$(sql shop "show open tables from shop where in_use")" ]; do sleep 0.1; done
        zoneward backup --full 2>&1 3>&- &
        until [[ $(sql shop 'show processlist') = *'metadata lock'* ]]; do kill -0 $!; sleep 0.1; done
        sql shop 'create user late'; exec 3>&-; ! wait $!"#,
    );
    assert!(said.contains("changed during the dump"), "{said}");
    assert!(db.rescued_sum().is_none_or(|sum| sum == "31"));
    shell.expect(0, &["source", "remove", &db.source]);
    assert_eq!(names(&shell.path("zone/database-logs")), [""; 0]);
}

/// A row with each kind of column, and one without values.
const READINGS: &str = r#"sql shop "create table m(f float, d double, n decimal(30, 9), b bit(64), e enum('1', 'x'), s set('a', 'b'),
    y year, t timestamp(6) null, z datetime, u uuid, i inet6, l text charset latin1, w varchar(9) charset utf16, o blob, p point,
    j json, g float as (f * 2) stored, h int invisible default 4);
    insert into m(f, d, n, b, e, s, y, t, z, u, i, l, w, o, p, j, h) values (12345.678, 0.1e0 + 0.2e0, 1.000000001, ~0, 'x', 'a,b', 2026,
    '2026-10-25 02:30:00.5', '0000-00-00', uuid(), '::1', 'ä	NULL', '😀', x'000a09', point(1, 2), '[1]', 5);
    insert into m() values (); insert into m(f) select seq / 7 from seq_1_to_30000;
    create trigger mt before insert on m for each row set new.d = 9""#;

#[test]
fn a_replay_has_the_floats_and_the_time_zone_of_its_server() {
    let Some(shell) = MARIADB.shell() else { return };
    let mut db = Followed::new(&shell, MARIADB);
    db.stop();
    db.server.start_with("TZ=Europe/Berlin", "--log-bin=bin --binlog-format=ROW");
    db.server.types(READINGS);
    assert!(!shell.expect(0, &["backup", "--full"]).contains("six digits"));
    // These find their rows by all values. The last two are logged as statements, in the zone SYSTEM.
    db.sql("update m set h = 6 where h = 5; delete from m where f is null or f between 7 and 8; insert into m(f) values (1)");
    db.sql("create table w(t timestamp); insert into w values ('2026-01-01'), ('2026-07-01'); alter table w modify t datetime");
    shell.types("mkdir live/hdd");
    db.sql(&format!("create table far(n int) data directory '{}'", shell.arg("live/hdd")));
    db.sql("drop table far; alter table w add made datetime default now()");
    db.backup("");
    let facts =
        "sql shop 'checksum table m; select * from w; insert into m() values (); select count(*) from m where d = 9'";
    shell.types("rm -r live/hdd");
    assert_eq!(db.in_copy(None, facts), db.server.types(facts));
    assert!(!shell.path("live/hdd").exists());
}

#[test]
fn a_statement_that_fails_costs_its_own_database_until_the_next_base() {
    let Some(shell) = MARIADB.shell() else { return };
    let db = Followed::new(&shell, MARIADB);
    db.sql("set sql_log_bin = 0; create table zoo.pages(n int); insert into zoo.pages values (1)");
    let before = db.add(2);
    db.add(4);
    db.sql("update zoo.pages set n = 2");
    db.add(8);
    db.backup("");
    let into = |name: &str, at: &[&str]| {
        let words = ["restore", &format!("{}/{name}", db.latest()), "--into", &format!("{}/{name}2", db.source)];
        text(&shell.run(&[&words[..], at].concat()))
    };
    assert!(into("zoo", &[]).contains("with --full: zoo; ERROR 1146"));
    into("zoo", &["--at", &before]);
    into("shop", &[]);
    assert_eq!(db.sql("select sum(n) from shop2.t; select * from zoo2.v"), "15\n1");
    shell.says(5, &["check", "--drill"], "--full");
    assert_eq!(db.backup(""), 2);
    shell.expect(0, &["check", "--drill"]);

    db.sql("set global binlog_format = 'MIXED'");
    shell.says(
        8,
        &["source", "add", "mariadb://new", "--from", &db.server.socket, "--continuous"],
        "binlog_format=ROW",
    );
    shell.says(0, &["backup"], "binlog_format=ROW");
    let trouble = shell.trouble("log-unsafe").unwrap();
    db.sql("set global binlog_format = 'ROW'");
    shell.types(trouble["commands"][0].as_str().unwrap());
    assert_eq!(shell.trouble("log-unsafe"), None);
}

#[test]
fn a_failed_drill_of_a_log_names_a_time_that_replays() {
    let Some(shell) = POSTGRES.shell() else { return };
    let db = Followed::new(&shell, POSTGRES);
    db.add(2);
    db.add(0);
    db.backup("");
    db.add(4);
    db.sql("select pg_logical_emit_message(true, 'x', repeat('SPOIL', 9000))");
    // The server's disk changes a byte in a page of the log that is full, before that is fetched.
    shell.types(
        r#"IFS=: read -r file at _ < <(grep -aboH SPOIL live/data/pg_wal/0* | sed -n 2000p)
        printf x | dd of="$file" bs=1 seek="$at" conv=notrunc status=none"#,
    );
    db.add(8);
    shell.expect(0, &["source", "set", &db.source, "--auto-drill"]);
    let said = shell.says(0, &["backup"], "its drill failed");
    let time = said.split_once("known to replay is ").unwrap().1.split_whitespace().next().unwrap();
    assert_eq!(db.sum(Some(time)), "3");
    assert!(shell.trouble("drill-failed").unwrap().to_string().contains(time));
    shell.says(0, &["backup"], "was verified by a drill");
    assert_eq!(shell.trouble("drill-failed"), None);
}

#[test]
fn a_statement_for_a_missing_database_runs_in_no_other() {
    let Some(shell) = MARIADB.shell() else { return };
    let db = Followed::new(&shell, MARIADB);
    db.sql("use shop; create table notes(n int)");
    db.sql("set sql_log_bin = 0; create database staging; create table staging.t(n int)");
    db.sql("use staging; truncate table t");
    db.backup("");
    shell.expect(0, &["restore", &format!("{}/shop", db.latest()), "--into", &format!("{}/old", db.source)]);
    assert_eq!(db.sql("select sum(n) from old.t"), "1");
}

#[test]
fn a_column_of_random_values_gets_a_new_base_and_its_replay_a_warning() {
    let Some(shell) = MARIADB.shell() else { return };
    let db = Followed::new(&shell, MARIADB);
    db.sql("create table zoo.tokens(n int, made uuid default uuid()); insert into zoo.tokens(n) values (1)");
    assert_eq!(db.backup(""), 1);
    db.sql("alter table zoo.tokens add later uuid not null default uuid()");
    let between = db.add(2);
    db.add(4);
    assert_eq!(db.backup(""), 2);
    let into = |name: &str, at: &[&str]| {
        let words = ["restore", &format!("{}/zoo", db.latest()), "--into", &format!("{}/{name}", db.source)];
        shell.expect(0, &[&words[..], at].concat()).contains("some rows may differ")
    };
    assert_eq!([into("newest", &[]), into("earlier", &["--at", &between])], [false, true]);
    assert_eq!(db.sql("select * from newest.tokens"), db.sql("select * from zoo.tokens"));
}

#[test]
fn a_base_beside_a_dead_archive_comes_back_and_a_changed_locale_is_named() {
    let Some(shell) = POSTGRES.shell() else { return };
    let mut db = Followed::new(&shell, POSTGRES);
    db.restart("printf '%s\\n' archive_mode=on archive_command=false >>live/data/postgresql.conf");
    db.sql("create database icu template template0 locale_provider icu icu_locale 'de'");
    db.sql("update pg_database set datcollversion = '1' where datname = 'icu'; select pg_switch_wal()");
    db.restart("echo max_replication_slots=20 >>live/data/postgresql.conf");
    db.sql("select pg_replication_origin_create('o' || n), pg_replication_origin_advance('o' || n, '0/1') from generate_series(1, 11) n");
    until("the archive's failure", || (db.sql("select failed_count from pg_stat_archiver") != "0").then_some(()));
    shell.says(0, &["backup", "--full"], "archive_command is failing");
    db.add(2);
    db.backup("");
    assert_eq!(db.sum(None), "3");
    let shop = format!("{}/shop", db.latest());
    shell.says(0, &["restore", &shop, "--into", "postgres://main/old"], "the database icu has a different version");
    db.sql("select pg_replication_origin_drop(roname) from pg_replication_origin");
    shell.expect(0, &["backup", "--full"]);
    db.stop();
    assert!(db.rescued_sum().is_none_or(|sum| sum == "3"));
}

#[test]
fn a_base_waits_for_no_report_and_no_archive_and_its_own_slot_ends_with_a_kill() {
    let Some(shell) = POSTGRES.shell() else { return };
    let mut db = Followed::new(&shell, POSTGRES);
    db.restart(
        r#"printf '%s\n' archive_mode=on "archive_command='while [ -e ../shut ]; do sleep 0.1; done'" >>live/data/postgresql.conf"#,
    );
    db.sql("insert into t values (2); select pg_switch_wal()");
    until("a working archive", || (db.sql("select archived_count from pg_stat_archiver") != "0").then_some(()));

    // A base begins with a checkpoint, so this one stands still.
    let checkpointer = db.sql("select pid from pg_stat_activity where backend_type = 'checkpointer'").parse().unwrap();
    signal(checkpointer, Signal::STOP);
    let mut backup = shell.begin(&["backup", "--full"]);
    let own_slots = || db.sql("select count(restart_lsn) from pg_replication_slots where temporary");
    until("the base's slot", || (own_slots() == "1").then_some(()));
    backup.kill().unwrap();
    backup.wait().unwrap();
    signal(checkpointer, Signal::CONT);
    until("the end of that slot", || (own_slots() == "0").then_some(()));

    // From here on, the archive takes no file, and the server shows no report of a receiver.
    shell.types("touch live/shut");
    db.server.types(
        "sql postgres 'set allow_system_table_mods = on; alter view pg_stat_replication rename to reports;
        create view pg_catalog.pg_stat_replication as select * from reports where false'",
    );
    db.sql("insert into t values (4)");
    shell.expect(0, &["backup", "--full"]);
    db.sql("insert into t values (8)");
    db.backup("");
    shell.types("rm live/shut");
    assert_eq!(db.sum(None), "15");
}

#[test]
fn a_receiver_takes_over_a_buffer_that_has_grown_beyond_its_mark() {
    let Some(shell) = POSTGRES.shell() else { return };
    let db = Followed::new(&shell, POSTGRES);
    shell.expect(0, &["source", "set", &db.source, "--hook-limit", "30"]);
    // The test acts as the receiver that has the lock.
    let top = shell.types("realpath zone/database-logs/*");
    let lock = std::fs::File::open(&top).unwrap();
    lock.lock().unwrap();
    db.sql("insert into t values (2)");
    let mut backup = shell.begin(&["backup"]);
    let waiting = "sql postgres \"select count(*) from pg_stat_activity
        where backend_type = 'client backend' and state = 'idle' and now() - state_change > '2s'\"";
    until("the backup's mark", || (db.server.types(waiting) != "0").then_some(()));

    db.sql("insert into t values (4)");
    let end = db.sql("select file_name || ' ' || file_offset from pg_walfile_name_offset(pg_current_wal_flush_lsn())");
    let (file, len) = end.split_once(' ').unwrap();
    let log = shell.types(&format!("echo {top}/shelf/*/log"));
    shell.types(&format!("head -c {len} live/data/pg_wal/{file} | dd conv=notrunc of={log}/{file}"));
    lock.unlock().unwrap();
    assert!(backup.wait().unwrap().success());
    db.backup("");
    assert_eq!(db.sum(None), "7");
}

#[test]
fn after_a_switch_only_an_unwritten_record_makes_a_backup_wait() {
    let Some(shell) = POSTGRES.shell() else { return };
    let server = Server::filled(&shell, POSTGRES, "live");
    let status =
        include_str!("../../../actors/sources/src/kinds/database/postgres/status.sql").replace(":'slot'", "''");
    for (record, lag_ms) in [("", 0), ("select pg_logical_emit_message(false, '', '');", 600)] {
        std::fs::write(shell.arg("status.sql"), format!("select pg_switch_wal(); {record}\n{status}")).unwrap();
        // The server may add a record of its own in between, or write this one.
        let ask = || server.types(r#"sql postgres "$(cat status.sql)""#);
        until_or_tell("the lag", || ask().contains(&format!(r#""lag_ms" : {lag_ms},"#)).then_some(()), ask);
    }
}

#[test]
fn a_slot_goes_with_its_limit_and_no_replay_writes_into_a_tablespace() {
    let Some(shell) = POSTGRES.shell() else { return };
    let mut db = Followed::new(&shell, POSTGRES);
    shell.types("mkdir live/space; chown --reference=live live/space");
    db.sql(&format!("create tablespace s location '{}'", shell.arg("live/space")));
    shell.says(8, &["backup"], "tablespaces");
    db.sql("alter table t set tablespace s");
    let inside = db.add(2);
    db.sql("alter table t set tablespace pg_default; insert into t values (4); drop tablespace s");
    db.backup("");
    assert_eq!([db.sum(None), db.sum(Some(&inside))], ["7", "3"]);
    assert_eq!(names(&shell.path("live/space")), [""; 0]);
    db.sql("alter system reset max_slot_wal_keep_size");
    db.restart("");
    shell.says(8, &["backup"], "max_slot_wal_keep_size");
    assert_eq!(db.server.types(SLOTS), "0");
}
