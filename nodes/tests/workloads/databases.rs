//! Each kind of server comes back by each way.

use rustix::process::Signal;

use crate::servers::{Kind, MARIADB, MONGODB, MYSQL, NEWER_POSTGRES, POSTGRES, REDIS, Server, VALKEY};
use crate::shell::{PASSWORD, descendants, parent, signal};
use crate::support::{daemon, start, until};

/// `address` is that of the kind's page.
fn comes_back(kind: Kind, address: &str) {
    let Some(sh) = kind.shell() else { return };
    let (live, main, [shop, old]) = (Server::filled(&sh, kind, "live"), kind.source("main"), kind.databases());
    let (facts, latest) = (format!("facts {shop}"), format!("latest:{main}"));
    let wanted = live.types(&facts);
    assert!(sh.advice_on(&live.socket).unwrap().contains(&main));
    sh.follows(
        &format!("sources/databases/{}.md", kind.family),
        &[(address, &live.socket), (&format!("{}://main", kind.family), &main)],
    );
    assert_eq!(sh.advice_on(&live.socket), None);
    assert_eq!(live.types(&format!("facts {old}")), wanted);
    assert_eq!(live.types(&facts), wanted);
    if kind.family != "redis" {
        assert_eq!(live.types("tables one; orders one"), live.types("echo 1; orders shop"));
    }

    let spoiled = live.types(&format!("spoil >/dev/null; {facts}"));
    assert_ne!(spoiled, wanted);
    for stored in [&latest, &format!("{latest}/{shop}")] {
        sh.says(4, &["restore", stored, "--into", &main], "already exists");
    }
    sh.says(2, &["restore", &format!("{latest}/9"), "--into", &main], "the checkpoint has no database 9");
    assert_eq!(live.types(&facts), spoiled);
    drop(live);

    let new = Server::new(&sh, kind, "new");
    let second = new.add_as("new");
    assert!(!sh.expect(0, &["restore", &latest, "--into", &second]).contains("warning"));
    assert_eq!(new.types(&facts), wanted);
    // The user is back, with their password.
    sh.expect(
        0,
        &["source", "set", &second, "--from", &format!("saver@{}", new.socket), "--password-file", "password"],
    );
    sh.expect(0, &["--log", "debug", "backup", &second]);
    assert!(!sh.succeeds("grep -rqaF 'w#rd' zone"), "{PASSWORD} lies in the home");
    new.types("empty");
    sh.says(4, &["backup", &second], "had data, but now has none");
    sh.expect(0, &["backup", &second, "--allow-empty"]);
    sh.types("echo wrong >password");
    sh.expect(8, &["backup", &second]);
    drop(new);

    let (mut copy, told) = start(sh.command(&["--json", "start", &latest, "copy"]));
    assert_eq!(sh.types(&kind.lines(told["socket"].as_str().unwrap(), &facts)), wanted);
    assert_eq!(sh.types("stat -c %a copy; find copy -uid 0"), "700");
    let processes = descendants(copy.id());
    signal(copy.id(), Signal::INT);
    assert!(copy.wait().unwrap().success());
    until("the copy's end", || processes.iter().all(|(pid, _)| parent(*pid).is_none()).then_some(()));
    sh.says(4, &["start", &latest, "copy"], "already exists");

    let manual = Server::new(&sh, kind, "hand");
    if !sh.rescues(&main, &kind.lines(&manual.socket, "set +e")) {
    } else if kind.family == "redis" {
        let at_own_server = |lines: &str| kind.lines(&sh.arg(&format!("rescued/{main}/redis.sock")), lines);
        until("the server's start", || sh.succeeds(&at_own_server("answers")).then_some(()));
        assert_eq!(sh.types(&at_own_server("trap 'cli shutdown nosave' EXIT; facts 0")), wanted);
    } else {
        assert_eq!(manual.types(&facts), wanted);
    }
}

#[test]
fn postgres_comes_back() {
    comes_back(POSTGRES, "/run/postgresql/.s.PGSQL.5432");
}

#[test]
fn a_newer_postgres_comes_back() {
    comes_back(NEWER_POSTGRES, "/run/postgresql/.s.PGSQL.5432");
}

#[test]
fn mariadb_comes_back() {
    comes_back(MARIADB, "/run/mysqld/mysqld.sock");
}

#[test]
fn mysql_comes_back() {
    comes_back(MYSQL, "/run/mysqld/mysqld.sock");
}

#[test]
fn mongodb_comes_back() {
    comes_back(MONGODB, "localhost:27017");
}

#[test]
fn redis_comes_back() {
    comes_back(REDIS, "localhost:6379");
}

#[test]
fn valkey_comes_back() {
    comes_back(VALKEY, "localhost:6379");
}

#[test]
fn names_of_databases_and_tables_stay_text() {
    const NAME: &str = r#"--host=x a'b"c`d;\ $(e) %2F//雪"#;
    for (kind, mark) in [(POSTGRES, "\""), (MARIADB, "`")] {
        let Some(sh) = kind.shell() else { continue };
        let (live, quoted) =
            (Server::filled(&sh, kind, "live"), [mark, &NAME.replace(mark, &mark.repeat(2)), mark].concat());
        let sql = |database: &str, query: String| {
            let done =
                sh.script(&kind.lines(&live.socket, r#"sql "$0" "$1""#)).args([database, &query]).output().unwrap();
            assert!(done.status.success(), "{done:?}");
            String::from_utf8(done.stdout).unwrap()
        };
        sql("shop", format!("create database {quoted}"));
        sql(NAME, format!("create table {quoted} as select 7 n; create table other(n int)"));
        let main = live.add_as("main");
        sh.expect(0, &["backup", &main, "--exclude", "shop"]);
        sh.expect(
            0,
            &[
                "restore",
                &format!("latest:{main}/{NAME}"),
                &format!("--table={NAME}"),
                "--into",
                &format!("{main}/{NAME}2"),
            ],
        );
        assert_eq!(sql(&format!("{NAME}2"), format!("select n from {quoted}")), "7\n");
        sh.says(
            2,
            &["restore", &format!("latest:{main}/shop"), "--into", &format!("{main}/x")],
            "has no database shop",
        );
        sh.says(0, &["check", "--drill"], "with 2 tables");
    }
}

#[test]
fn a_copy_beside_the_live_database_does_not_reach_into_it() {
    let Some(sh) = MARIADB.shell() else { return };
    let live = Server::filled(&sh, MARIADB, "live");
    live.types(
        "sql shop 'create sequence s; create table t(id int default nextval(s), f float); insert into t(f) values (1);
        create table zoo.z as select 1 id; create view both_ as select t.f from t join zoo.z using (id);
        create trigger\n shop.late after update\n on shop.t for each row\ndelete from shop.seen'",
    );
    sh.expect(0, &["backup", &live.add_as("main")]);
    let facts = "facts shop; sql shop 'select f from t; select next_not_cached_value from s'";
    let wanted = live.types(&format!("sql shop 'drop trigger late'; {facts}"));
    sh.types("zoneward restore latest:mariadb://main/shop --into mariadb://main/old");
    let changes =
        "sql old 'update both_ set f = 2; insert into t values (); select sum(f) from t; select count(*) from seen'";
    assert_eq!((live.types(changes), live.types(facts)), ("2\n0".into(), wanted));
    live.types("sql mysql 'drop database zoo'; zoneward restore latest:mariadb://main/shop --table t --into mariadb://main/one");

    // The dump has this table before its sequence.
    live.types("sql shop 'drop view both_, old.both_; create database a; create table a.t(id int default nextval(shop.s))'; zoneward backup");
    sh.expect(5, &["check", "--drill"]);
    let (_copy, told) = start(sh.command(&["--json", "start", "latest:mariadb://main", "copy"]));
    assert_eq!(sh.types(&MARIADB.lines(told["socket"].as_str().unwrap(), "orders shop")), live.types("orders shop"));
}

#[test]
fn a_database_that_is_restored_as_a_file_is_not_reported_as_missing() {
    let Some(sh) = POSTGRES.shell() else { return };
    let live = Server::filled(&sh, POSTGRES, "live");
    sh.expect(0, &["backup", &live.add_as("main")]);
    let stored = "latest:postgres://main/shop";
    sh.says_all(2, &["restore", stored, "--to", "back"], &["ZW-1432", "--into"]);
    sh.says_all(2, &["restore", stored, "--in-place"], &["ZW-1432", "--into"]);
    sh.says(1, &["restore", "latest:postgres://main/absent", "--to", "back"], "ZW-1602");
}

#[test]
fn one_table_keeps_the_columns_whose_type_is_another_table() {
    let Some(sh) = POSTGRES.shell() else { return };
    let live = Server::filled(&sh, POSTGRES, "live");
    live.types(
        r#"sql shop "create table t as select array[b] b from buyers b;
        create function note() returns event_trigger language plpgsql as 'begin delete from public.orders; end';
        create event trigger notes on ddl_command_end execute function note()""#,
    );
    sh.expect(0, &["backup", &live.add_as("main")]);
    sh.types("zoneward restore latest:postgres://main/shop --table t --into postgres://main/one");
    assert_eq!(live.types("sql one 'table t'; tables one"), "{(1)}\n2");
}

#[test]
fn one_database_brings_back_the_members_of_its_roles_and_no_strangers() {
    for kind in [POSTGRES, MARIADB, MYSQL] {
        let Some(sh) = kind.shell() else { continue };
        let live = Server::filled(&sh, kind, "live");
        let main = live.add_as("main");
        live.types(&format!(
            "sql shop 'create user app; create user stranger; create role team; grant clerk to team; grant team to app'
            zoneward backup; sql shop 'drop user app, stranger; drop role team'
            zoneward restore latest:{main}/shop --into {main}/old; sql shop 'drop user app; create user stranger'"
        ));
    }
}

#[test]
fn one_database_brings_back_those_with_a_right_by_pattern_on_a_column_or_on_a_routine() {
    for kind in [MARIADB, MYSQL] {
        let Some(sh) = kind.shell() else { continue };
        let live = Server::filled(&sh, kind, "live");
        let main = live.add_as("main");
        live.types(&format!(
            "sql shop 'create user a, b, c, d; grant select on `sh%`.* to a; grant select(id) on orders to b;
            grant execute on function twice to c; grant select on `z%`.* to d'; zoneward backup; sql shop 'drop user a, b, c, d'
            zoneward restore latest:{main}/shop --into {main}/old; sql shop 'drop user a, b, c; create user d'"
        ));
    }
}

#[test]
fn a_load_that_meets_damage_removes_its_database_and_its_users() {
    for kind in [POSTGRES, MARIADB] {
        let Some(sh) = kind.shell() else { continue };
        let live = Server::filled(&sh, kind, "live");
        // Rows that do not compress put the damage far behind the small files.
        let rows = if kind.family == "postgres" { "generate_series(1, 400000) seq" } else { "seq_1_to_400000" };
        live.types(&format!("sql shop 'create table noise as select md5(concat(seq)) s from {rows}'"));
        let main = live.add_as("main");
        live.types("sql shop 'create user app; grant clerk to app'; zoneward backup; sql shop 'drop user app'");
        sh.damage_largest_sector();
        sh.expect(5, &["restore", &format!("latest:{main}/shop"), "--into", &format!("{main}/half")]);
        assert!(!sh.succeeds(&kind.lines(&live.socket, "sql half 'select 1'")));
        live.types("sql shop 'create user app'");
        sh.says(5, &["check", "--drill"], "ZW-1433");
    }
}

#[test]
fn functions_find_each_other_and_pg_cron_stays_with_its_database() {
    let Some(sh) = POSTGRES.shell() else { return };
    let mut live = Server::filled(&sh, POSTGRES, "live");
    if !sh.succeeds("[ -e $(pg_config --pkglibdir)/pg_cron.so ]") {
        return zoneward_support::skip("pg_cron is not installed");
    }
    live.end(Signal::INT);
    sh.types("printf '%s\\n' shared_preload_libraries=pg_cron cron.database_name=shop >>live/data/postgresql.conf");
    live.start("");
    live.types(
        r#"for db in shop postgres; do sql $db "create schema app; set search_path = app;
        create function one() returns int immutable language sql as 'select 1';
        create function two() returns int immutable language sql as 'select one() + 1';
        create table t(n int check (n < two())); insert into t values (1); create materialized view v as select two()"; done
        sql shop "create extension pg_cron; grant usage on schema cron to clerk; select cron.schedule('0 3 1 6 *', 'select 1')""#,
    );
    let main = live.add_as("main");
    sh.expect(0, &["backup"]);
    sh.expect(0, &["check", "--drill"]);
    sh.says(
        0,
        &["restore", &format!("latest:{main}/shop"), "--into", &format!("{main}/old")],
        "pg_cron jobs were skipped",
    );
    let new = Server::new(&sh, POSTGRES, "new");
    sh.expect(0, &["restore", &format!("latest:{main}"), "--into", &new.add_as("new")]);
    assert_eq!([live.types("sql old 'table app.v'"), new.types("sql postgres 'table app.t'")], ["2", "1"]);
}

#[test]
fn a_load_keeps_out_of_the_folders_of_tables_and_leaves_the_settings_as_they_were() {
    for kind in [MARIADB, MYSQL] {
        let Some(sh) = kind.shell() else { continue };
        let mut live = Server::filled(&sh, kind, "live");
        let hdd = sh.arg("hdd");
        live.end(Signal::TERM);
        sh.types("mkdir hdd");
        live.start(&format!("--log-bin=bin --max-allowed-packet=2M --loose-innodb-directories={hdd}"));
        live.types(&format!(
            r#"sql shop "create table far(n int, b longblob) data directory '{hdd}'; insert into far values (1, repeat('x', 1500000));
            create table parts(n int) partition by hash(n) (partition a data directory '{hdd}', partition b);
            set global log_bin_trust_function_creators = 1; create function any_() returns int return 1;
            set global log_bin_trust_function_creators = 0; create user own; grant all on mine.* to own; grant select on *.* to own""#
        ));
        let main = live.add_as("main");
        let facts = "find hdd | sort; sql shop 'select @@global.max_allowed_packet, @@log_bin_trust_function_creators'";
        let wanted = live.types(facts);
        live.types(&format!(
            "zoneward backup; zoneward check --drill; zoneward restore latest:{main}/shop --into {main}/old"
        ));
        assert_eq!(live.types("sql old 'select length(b), any_() from far'"), "1500000\t1");
        let own = kind.source("own");
        sh.expect(0, &["source", "add", &own, "--from", &format!("own@{}", live.socket), "--auto-drill=no"]);
        sh.says(
            8,
            &["restore", &format!("latest:{main}/shop"), "--into", &format!("{own}/mine")],
            "max_allowed_packet to",
        );
        assert_eq!(live.types(facts), wanted);
    }
}

#[test]
fn views_and_checks_load_with_the_settings_of_their_database() {
    let Some(sh) = POSTGRES.shell() else { return };
    let live = Server::filled(&sh, POSTGRES, "live");
    live.types(
        r#"sql shop "alter database shop set timezone = 'Asia/Tokyo'; alter database shop set app.tenant = 'acme'"
        sql shop "create table seen(at timestamptz, day date check (day = at::date));
        insert into seen values ('2026-01-01 20:00Z', '2026-01-02');
        create materialized view days as select at::date, current_setting('app.tenant') from seen""#,
    );
    let main = live.add_as("main");
    sh.expect(0, &["backup"]);
    sh.expect(0, &["restore", &format!("latest:{main}/shop"), "--into", &format!("{main}/old")]);
    assert_eq!(live.types("sql old 'table days'"), live.types("sql shop 'table days'"));
}

#[test]
fn the_advised_limit_of_redis_takes_a_copy_beside_all_live_keys() {
    let Some(sh) = REDIS.shell() else { return };
    let live = Server::filled(&sh, REDIS, "live");
    // One large value, and many that take more memory than they would by default.
    live.types(
        r#"grow; cli config set hash-max-ziplist-entries 0
        cli eval "local t = {} for i = 1, 1500000 do t[i] = math.random(2147483647) end redis.call('set', 'large', table.concat(t))
            for i = 1, 1500 do for j = 1, 100 do redis.call('hset', 'wide' .. i, j, j) end end" 0
        cli config set maxmemory $(($(cli info memory | tr -d '\r' | sed -n 's/^used_memory://p') * 3 / 2))
        cli config set maxmemory-policy allkeys-lru"#,
    );
    let wanted = live.types("facts 0");
    sh.expect(0, &["backup", &live.add_as("main")]);
    let restore = ["restore", "latest:redis://main/0", "--into", "redis://main/5"];
    let said = sh.expect(2, &restore);
    live.types(&format!("cli {}", said.split_once("In redis-cli, run: ").unwrap().1.lines().next().unwrap()));
    sh.expect(0, &restore);
    assert_eq!([live.types("facts 0"), live.types("facts 5")], [&*wanted; 2]);
}

#[test]
fn a_flushed_redis_gets_its_keys_back_and_keeps_its_functions() {
    for kind in [REDIS, VALKEY] {
        let Some(sh) = kind.shell() else { continue };
        let live = Server::filled(&sh, kind, "live");
        let (main, wanted) = (live.add_as("main"), live.types("facts 0"));
        live.types(&format!(
            r#"more() {{ cli function load replace $'#!lua name='"$1"$'\n'"redis.register_function('$1', function() return $2 end)"; }}
            more lost 1; more changed 2; zoneward backup; more changed 3; cli function delete lost; empty
            zoneward restore latest:{main} --into {main}"#
        ));
        assert_eq!(live.types("facts 0; cli fcall lost 0; cli fcall changed 0"), wanted + "\n1\n3");
    }
}

#[test]
fn a_user_from_whom_the_server_hides_triggers_is_told_so() {
    for kind in [MARIADB, MYSQL] {
        let Some(sh) = kind.shell() else { continue };
        let (live, main) = (Server::filled(&sh, kind, "live"), kind.source("main"));
        live.types(
            "sql mysql 'create user own; grant select, show view, event on *.* to own; grant all on zoo.* to own'",
        );
        sh.expect(0, &["source", "add", &main, "--from", &format!("own@{}", live.socket), "--auto-drill=no"]);
        sh.says(0, &["backup"], "lacks these privileges on *.*: TRIGGER");
        live.types("sql mysql 'grant trigger on *.* to own'");
        assert!(!sh.expect(0, &["backup"]).contains("lacks these privileges"));
        sh.types(&format!("zoneward cat latest {main}/databases.sql | grep -i 'trigger.*after insert'"));
    }
}

#[test]
fn a_replica_set_is_stored_with_its_log() {
    let Some(sh) = MONGODB.shell() else { return };
    let mut live = Server::filled(&sh, MONGODB, "live");
    let main = live.add_as("main");
    sh.says(0, &["backup"], "not a replica set");
    live.end(Signal::TERM);
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    live.start(&format!(",127.0.0.1 --replSet one --port {port}"));
    live.types(&format!(r#"py 'c.admin.command("replSetInitiate", {{"_id": "one", "members": [{{"_id": 0, "host": "127.0.0.1:{port}"}}]}})'"#));
    until("an election", || sh.succeeds(&MONGODB.lines(&live.socket, "is_unlocked")).then_some(()));
    sh.expect(
        0,
        &["source", "set", &main, "--from", &format!("saver@127.0.0.1:{port}"), "--password-file", "password"],
    );
    assert!(!sh.expect(0, &["backup"]).contains("not a replica set"));
    sh.says(0, &["check", "--drill"], "with 3 tables");
    sh.says(0, &["restore", "latest:mongodb://main/shop", "--into", "mongodb://main/a*b"], "only if the entire server");
    assert_eq!(live.types("facts 'a*b'"), live.types("facts shop"));
}

#[test]
fn a_folder_with_a_running_database_has_a_issue_until_its_advice_is_typed() {
    let Some(sh) = POSTGRES.shell() else { return };
    let live = Server::filled(&sh, POSTGRES, "src/db");
    sh.expect(0, &["source", "add", "src", "--exclude", "db"]);
    assert_eq!(sh.trouble("database-in-folder"), None);
    sh.expect(0, &["source", "set", "src", "--exclude", ""]);
    let trouble = sh.trouble("database-in-folder").unwrap();
    assert_eq!(trouble["facts"]["from"], live.socket);
    sh.types(trouble["commands"][0].as_str().unwrap());
    assert_eq!(sh.trouble("database-in-folder"), None);
}

fn source_named(sh: &crate::shell::Shell, path: &str) -> Option<serde_json::Value> {
    sh.json(&["source", "ls"])["sources"].as_array().unwrap().iter().find(|source| source["path"] == path).cloned()
}

#[test]
fn a_database_inside_a_folder_becomes_a_source_with_that_folders_settings() {
    let Some(sh) = POSTGRES.shell() else { return };
    let live = Server::filled(&sh, POSTGRES, "src/db");
    sh.write("src/notes", "notes");
    sh.expect(0, &["target", "add", "usb", "--name", "usb"]);
    sh.expect(0, &["backup", "src", "--exclude", "db"]);
    sh.expect(0, &["source", "set", "src", "--exclude", "", "--write-only", "--target", "usb", "--copies", "1"]);
    sh.expect(0, &["backup", "-n"]);
    assert_eq!(source_named(&sh, "postgres://main"), None);

    sh.run(&["backup", "src"]);
    let inherits = || {
        let [database, folder] = ["postgres://main", &sh.arg("src")].map(|path| source_named(&sh, path).unwrap());
        for setting in ["write_only", "targets", "copies"] {
            assert!(folder.get(setting).is_some() && database[setting] == folder[setting], "{database} {folder}");
        }
    };
    inherits();
    live.types("sql shop 'create table later as select 7'");
    sh.run(&["backup", "src"]);
    sh.types("zoneward restore latest:postgres://main/shop --into postgres://main/back --with-owner-key");
    assert_eq!(live.types("sql back 'select * from later'"), "7");
    sh.says(3, &["restore", "latest:src", "--to", "files", "--with-owner-key"], "were copied one by one");
    sh.expect(0, &["source", "set", "src", "--zone-readable", "--target", "first", "--copies", "2"]);
    inherits();

    sh.expect(0, &["source", "add", "src/db", "--write-only"]);
    assert_eq!(source_named(&sh, "postgres://main").unwrap()["write_only"], true);
    for setting in ["--write-only", "--zone-readable"] {
        sh.expect(0, &["source", "set", "src", setting]);
    }
    assert_eq!(source_named(&sh, "postgres://main").unwrap()["write_only"], true);
    sh.expect(0, &["source", "remove", "postgres://main"]);
    sh.run(&["backup"]);
    assert_eq!(source_named(&sh, "postgres://main"), None);
}

#[test]
fn a_daemon_adds_a_database_inside_a_folder_and_backs_it_up() {
    let Some(sh) = REDIS.shell() else { return };
    let _live = Server::filled(&sh, REDIS, "src/db");
    sh.expect(0, &["source", "add", "src"]);
    sh.expect(0, &["schedule", "set", "daily", "--cron", "* * * * *", "--source", "src", "--idle-wait", "0"]);
    let _up = daemon(&sh);
    until("the database's backup", || sh.succeeds("zoneward ls latest:redis://main | grep dump.rdb").then_some(()));
    sh.says(0, &["source", "set", "src", "--exclude", "db"], "redis://main was removed");
}

#[test]
fn a_database_that_wants_a_password_leaves_its_folder_a_problem() {
    let Some(sh) = REDIS.shell() else { return };
    let live = Server::filled(&sh, REDIS, "src/db");
    live.types("cli config set requirepass unknown");
    sh.expect(0, &["backup", "src"]);
    assert_eq!(source_named(&sh, "redis://main"), None);
    assert!(sh.trouble("database-in-folder").is_some());
}

/// Each kind of column beside a float, and a value whose hexadecimal form is longer than the server's packets.
const READINGS: &str = r#"sql shop "create table m(id int primary key auto_increment, f float, d double, n decimal(30, 9), b bit(64),
    e enum('1', 'x'), s set('a', 'b'), y year, t timestamp(6) null default current_timestamp(6), l text charset latin1,
    w varchar(9) charset utf16, u text, o longblob, p point, j json, g float as (f / 2) stored, h int invisible default 4);
    insert into m(f, d, n, b, e, s, y, l, w, u, o, p, j, h) values (52.520008, 0.1e0 + 0.2e0, 1.000000001, ~0, 'x', 'a,b', 2026,
    'ä', '😀', concat('NULL', x'000a0d091a275c', '😀'), repeat(x'ff', 700000), point(1, 2), json_array(1, 'ä'), 5);
    insert into m(f, u) values (1234567, 'NULL'), (null, ''), (3.4e38, null), (1e-40, '.');
    create table plain(f float) engine MyISAM; insert into plain values (16777215);
    create trigger mt before insert on m for each row set new.d = 9; set global max_allowed_packet = 1048576""#;

#[test]
fn floats_come_back_with_all_their_digits() {
    for kind in [MARIADB, MYSQL] {
        let Some(sh) = kind.shell() else { continue };
        let live = Server::filled(&sh, kind, "live");
        live.types(READINGS);
        live.types("sql mysql 'create user own; grant select, show view, event, trigger on *.* to own'");
        let main = kind.source("main");
        let from = format!("own@{}", live.socket);
        sh.expect(0, &["source", "add", &main, "--from", &from, "--auto-drill=no"]);
        sh.expect(0, &["backup"]);
        sh.expect(0, &["source", "set", &main, "--from", &live.socket]);
        sh.types(&format!(
            "zoneward restore latest:{main}/shop --into {main}/back; zoneward restore latest:{main}/shop --table m --into {main}/one"
        ));
        let rows = |database: &str| {
            live.types(&format!(
                "sql {database} 'select id, f + 0e0, d, n, hex(b), e, s, y, t, hex(l), hex(w), hex(u), crc32(o), hex(p), j, g + 0e0, h from m'"
            ))
        };
        assert!(rows("shop").contains("52.5200080871582"));
        assert_eq!([rows("back"), rows("one")], [rows("shop"), rows("shop")]);
        let others = |database: &str| {
            live.types(&format!("facts {database} | sort; sql {database} 'select f + 0e0 from plain'"))
        };
        assert_eq!(others("back"), others("shop"));
    }
}

#[test]
fn tables_with_and_without_floats_are_of_one_moment_while_the_server_commits() {
    let Some(sh) = MARIADB.shell() else { return };
    let live = Server::filled(&sh, MARIADB, "live");
    live.types("sql shop 'create table a(f float); create table zoo.b(n int)'");
    let writes =
        r#"yes 'begin; insert into a values (1234567); insert into zoo.b values (1); commit;' | mariadb -u root shop"#;
    let writer = crate::support::Running(sh.script(&MARIADB.lines(&live.socket, writes)).spawn().unwrap());
    until("a commit", || (live.types("sql shop 'select count(*) from a'") != "0").then_some(()));
    sh.expect(0, &["backup", &live.add_as("main")]);
    sh.types("for db in shop zoo; do zoneward restore latest:mariadb://main/$db --into mariadb://main/$db'2'; done");
    assert_eq!(
        live.types("sql shop2 'select count(*) = (select count(*) from zoo2.b), max(f + 0e0) from a'"),
        "1\t1234567"
    );
    // The server's end ends the writer's client.
    drop((live, writer));
}

#[test]
fn a_user_whom_the_server_ignores_does_not_fail_the_backup() {
    let Some(sh) = MARIADB.shell() else { return };
    let mut live = Server::filled(&sh, MARIADB, "live");
    live.types(r#"sql mysql "create user ann@'laptop.home', app@'%'""#);
    live.end(Signal::TERM);
    live.start("--skip-name-resolve");
    sh.says(0, &["backup", &live.add_as("main")], "ignores them with skip-name-resolve: ann@laptop.home");
    sh.types("zoneward cat latest mariadb://main/users.sql | grep 'CREATE USER .app'");
}

#[test]
fn fields_of_valkey_keep_their_expiry() {
    let Some(sh) = VALKEY.shell() else { return };
    let live = Server::filled(&sh, VALKEY, "live");
    live.types("cli hset carts ann a bo b; cli hexpire carts 86400 fields 1 ann");
    let from = format!("saver@{}", live.socket);
    sh.expect(
        0,
        &["source", "add", "valkey://main", "--from", &from, "--password-file", "password", "--auto-drill=no"],
    );
    for diskless in ["yes", "no"] {
        live.types(&format!("cli config set repl-diskless-sync {diskless}; cli -n 5 flushdb"));
        sh.types("zoneward backup; zoneward restore latest:valkey://main/0 --into valkey://main/5");
        assert!(live.types("cli -n 5 httl carts fields 1 ann").parse::<u32>().unwrap() > 80_000);
    }
}

#[test]
fn a_copy_of_redis_loads_the_modules_of_its_server() {
    const MODULE: &str = "/usr/lib/redis/modules/redisearch.so";
    let Some(sh) = REDIS.shell() else { return };
    if !std::path::Path::new(MODULE).exists() {
        return zoneward_support::skip(format_args!("redis-redisearch is not installed"));
    }
    let mut live = Server::new(&sh, REDIS, "live");
    live.end(Signal::TERM);
    live.start(&format!("--loadmodule {MODULE}"));
    live.types("cli ft.sugadd words hello 1");
    sh.expect(0, &["backup", &live.add_as("main")]);
    sh.types("zoneward check --drill; zoneward restore latest:redis://main/0 --into redis://main/5");
    assert_eq!(live.types("cli -n 5 ft.sugget words he"), "hello");
}
