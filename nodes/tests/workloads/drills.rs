//! Drills: unasked, by hand, on a schedule, and on another device.

use serde_json::{Value, json};

use crate::schema::Schemas;
use crate::servers::{MARIADB, POSTGRES, REDIS, Server};
use crate::shell::{descendants, parent};
use crate::support::{Disk, Zone, daemon, ends, json_lines, names, rest, set_mode, start, text, until};

#[test]
fn a_backup_without_a_daemon_drills_and_keeps_its_exit_code_and_its_json() {
    let Some(sh) = REDIS.shell() else { return };
    let live = Server::filled(&sh, REDIS, "live");
    let test = format!("echo >>{}; test -e {}", sh.arg("drills"), sh.arg("good"));
    let drills = || sh.types("wc -l <drills");
    sh.says(0, &["source", "add", "redis://main", "--from", &live.socket, "--drill", &test], "a weekly drill");
    let done = sh.run(&["--json", "backup"]);
    ends(&done, 0, "its drill failed");
    assert!(!String::from_utf8_lossy(&done.stdout).contains("drill"), "{}", text(&done));
    assert!(sh.trouble("drill-failed").is_some());
    sh.says(0, &["status"], "redis://main is backed up, but not yet verified");

    sh.write("good", "");
    sh.says(0, &["backup"], "redis://main was verified by a drill");
    sh.expect(0, &["backup"]);
    assert_eq!(drills(), "2");
    assert_eq!(sh.trouble("drill-failed"), None);
    assert!(!sh.says(0, &["status"], "was last verified").contains("--auto-drill"));
}

#[test]
fn no_drill_follows_a_backup_if_it_is_off_write_only_or_scheduled() {
    let Some(sh) = REDIS.shell() else { return };
    let live = Server::filled(&sh, REDIS, "live");
    sh.types(&format!(
        "add() {{ zoneward source add redis://$1 --from {} \"${{@:2}}\"; }}
        add off --auto-drill=no; add secret --write-only; add planned
        zoneward schedule set yearly --kind drill --cron '0 4 1 1 *' --source redis://planned",
        live.socket
    ));
    assert!(!sh.expect(0, &["backup"]).contains("drill"));
    let said = sh.says(0, &["status"], "check --drill redis://secret --with-owner-key");
    assert!(said.matches("backed up, but not yet verified").count() == 3 && !said.contains("--auto-drill"), "{said}");
    sh.says(2, &["source", "add", "stream://date", "--command", "date", "--auto-drill"], "not a database server");
}

#[test]
fn a_drill_of_the_daemon_makes_way_for_a_backup() {
    let Some(sh) = REDIS.shell() else { return };
    let live = Server::filled(&sh, REDIS, "live");
    // The first drill never ends by itself, and the second backup waits for its end.
    let seen = sh.arg("seen");
    let test = format!("[ -e {seen} ] || {{ echo $$ >{seen}.new; mv {seen}.new {seen}; sleep 86400; }}");
    let wait = format!("while [ -e {seen} ] && kill -0 $(cat {seen}); do sleep 0.1; done");
    sh.expect(0, &["source", "add", "redis://main", "--from", &live.socket, "--drill", &test, "--before", &wait]);
    let _daemon = daemon(&sh);
    sh.expect(0, &["backup"]);
    until("the drill's test", || sh.path("seen").exists().then_some(()));
    sh.expect(0, &["backup"]);
    let drill = until("a drill", || Some(sh.status()["databases"][0]["drill"].clone()).filter(|d| !d.is_null()));
    assert!(drill["passed"] == true && drill["checkpoint"] == 2, "{drill}");
}

#[test]
fn a_drill_leaves_the_disk_its_last_space_and_says_so() {
    let Some(sh) = POSTGRES.shell() else { return };
    // It has space for the dump, but not for a server.
    let Some(disk) = Disk::small(&sh.path("small"), "140m") else { return };
    set_mode(disk.path(), 0o755);
    let live = Server::filled(&sh, POSTGRES, "live");
    sh.expect(0, &["source", "add", "postgres://main", "--from", &live.socket]);
    ends(&sh.command(&["backup"]).env("TMPDIR", disk.path()).output().unwrap(), 0, "not enough space for a drill");
    assert_eq!(names(disk.path()), [""; 0]);
    assert_eq!(sh.trouble("drill-failed"), None);
    sh.types(sh.trouble("drill-not-run").unwrap()["commands"][0].as_str().unwrap());
    assert_eq!(sh.trouble("drill-not-run"), None);
}

#[test]
fn a_drill_fails_where_the_settings_of_its_source_refuse_the_dump() {
    let Some(sh) = MARIADB.shell() else { return };
    let live = Server::filled(&sh, MARIADB, "live");
    let main = live.add_as("main");
    live.types("sql shop 'create table bare(n int); set global innodb_force_primary_key = 1'");
    sh.expect(0, &["backup"]);
    sh.says(8, &["restore", &format!("latest:{main}/shop"), "--into", &format!("{main}/old")], "primary key");
    sh.says(5, &["check", "--drill"], "primary key");
}

#[test]
fn a_drill_judges_the_backup_and_not_the_live_server() {
    let Some(sh) = POSTGRES.shell() else { return };
    let live = Server::filled(&sh, POSTGRES, "live");
    sh.follows(
        "sources/databases.md",
        &[("add postgres://main", &format!("add postgres://main --from {}", live.socket))],
    );
    live.types("spoil");
    sh.says(0, &["check", "--drill"], "is verified: checkpoint 1");
    let proven = sh.status()["databases"][0]["drill"]["proven"].clone();
    sh.says(0, &["status"], "postgres://main was last verified");

    sh.expect(0, &["backup"]);
    live.types("sql shop 'insert into orders default values'");
    sh.expect(0, &["check", "--read-data"]);
    sh.says(5, &["check", "--drill"], "--drill: it exited with code 1");
    assert_eq!(sh.status()["databases"][0]["drill"]["proven"], proven);
    sh.expect(0, &["backup"]);
    sh.types(sh.trouble("drill-failed").unwrap()["commands"][0].as_str().unwrap());
    assert_eq!(sh.trouble("drill-failed"), None);

    // The bytes of this dump are whole, but its rows break their own rule.
    live.types(
        r#"sql shop "alter table buyers add check (public.twice(id) = 2);
        create or replace function twice(n int) returns int language sql as 'select 0'""#,
    );
    sh.expect(0, &["backup"]);
    sh.says(5, &["check", "--drill"], "violates check constraint");
    sh.says(8, &["restore", "latest:postgres://main/shop", "--into", "postgres://main/old"], "zoneward start");
    let (_copy, told) = crate::support::start(sh.command(&["--json", "start", "latest:postgres://main", "copy"]));
    assert_eq!(
        sh.types(&POSTGRES.lines(told["socket"].as_str().unwrap(), "sql shop 'select count(*) from orders'")),
        "1"
    );
}

#[test]
fn a_killed_drill_leaves_no_server_and_the_next_one_removes_its_folder() {
    let Some(sh) = POSTGRES.shell() else { return };
    let live = Server::filled(&sh, POSTGRES, "live");
    let (main, seen) = (live.add_as("main"), sh.arg("seen"));
    sh.expect(
        0,
        &[
            "source",
            "set",
            &main,
            "--drill",
            &format!("[ -L {seen} ] || {{ ln -s ${{ZONEWARD_SOCKET%/*}} {seen}; sleep 600; }}"),
        ],
    );
    sh.expect(0, &["backup"]);
    let drill = sh.begin(&["check", "--drill"]);
    until("the drill's test", || sh.path("seen").exists().then_some(()));
    let processes = descendants(drill.id());
    assert!(processes.iter().any(|(_, line)| line.contains("checkpointer")));
    drop(drill);
    until("their end", || processes.iter().all(|(pid, _)| parent(*pid).is_none()).then_some(()));
    assert!(sh.path("seen").exists());
    sh.expect(0, &["check", "--drill"]);
    assert!(!sh.path("seen").exists());
}

#[test]
fn stored_code_runs_as_a_user_of_its_own_and_reaches_no_live_server() {
    if !rustix::process::geteuid().is_root() {
        zoneward_support::skip("it needs root");
        return;
    }
    let Some(sh) = POSTGRES.shell() else { return };
    let live = Server::filled(&sh, POSTGRES, "live");
    let main = live.add_as("main");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let probe = format!("id -u; ! bash -c \\\": </dev/tcp/127.0.0.1/{port}\\\"");
    // The live server reaches that port, so the same probe fails there.
    let live_psql = format!("psql -XAtq -h $(dirname {}) -U postgres shop", live.socket);
    let as_live = |program: &str| sh.succeeds(&format!(r#"{live_psql} -c "copy (select 1) to program '{program}'""#));
    assert!(as_live("cat") && !as_live(&format!("cat; {probe}")));
    let test = format!(
        r#"psql -XAtq -h "${{ZONEWARD_SOCKET%/*}}" -U postgres shop -c "create table seen (id bigint)" \
        -c "copy seen from program '{probe}'" -c "table seen" >{}"#,
        sh.arg("seen")
    );
    sh.expect(0, &["source", "set", &main, "--drill", &test]);
    sh.expect(0, &["backup"]);
    let [first, second] = [(); 2].map(|()| {
        sh.expect(0, &["check", "--drill"]);
        sh.types("cat seen")
    });
    assert!(first.parse::<u32>().is_ok() && first != second, "{first} {second}");
    assert!(!sh.succeeds(&format!("getent passwd {first}")));
}

#[test]
fn a_schedule_drills_on_another_device_once_that_allows_it() {
    let Some(sh) = REDIS.shell() else { return };
    let (live, mut zone) = (Server::filled(&sh, REDIS, "live"), Zone::new().apart());
    zone.join(1, "second");
    zone.ok(0, &["source", "add", "redis://main", "--from", &live.socket, "--auto-drill=no"]);
    zone.ok(0, &["backup"]);
    let socket = live.socket.clone();
    drop(live);
    let set = zone.run(0, &["schedule", "set", "often", "--kind", "drill", "--node", "second", "--cron", "* * * * *"]);
    assert!(text(&set).contains("zoneward source allow redis://main"), "{}", text(&set));
    let drill = |passed: bool| {
        until("a drill", || {
            Some(zone.json(0, &["status"])["databases"][0]["drill"].clone()).filter(|d| d["passed"] == passed)
        })
    };
    assert_eq!(drill(false)["proven"], Value::Null);
    assert!(zone.ok(0, &["status"]).contains("redis://main has not been allowed on second"));
    assert_eq!(zone.run(1, &["source", "add", "redis://main", "--from", &socket]).status.code(), Some(4));
    zone.ok(1, &["source", "allow", "redis://main"]);
    assert_eq!(drill(true)["device"], "second");
    assert_eq!(zone.json(0, &["status"])["checkpoints"], 1);
}

#[test]
fn a_server_that_a_token_names_is_called_only_after_a_typed_command() {
    let Some(sh) = REDIS.shell() else { return };
    let live = Server::filled(&sh, REDIS, "live");
    let token = sh.json(&["token", "create", "--label", "t", "--scope", "admin", "--setup"])["token"].clone();
    let (_daemon, up) = start(sh.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]));
    let ask = |request: &str, body: &str| rest(up["api"].as_str().unwrap(), token.as_str().unwrap(), request, body);
    let add = |body: Value| ask("POST /api/v1/sources", &body.to_string());
    assert_eq!(add(json!({"path": "redis://main", "from": "nowhere"})).0, 422);
    let (status, body) = add(
        json!({"path": "redis://main", "from": format!("saver@{}", live.socket), "password_file": sh.arg("password")}),
    );
    assert!(status == 201 && body.contains("zoneward source allow"), "{body}");
    sh.expect(0, &["source", "set", "redis://main", "--priority", "1"]);
    sh.says(4, &["backup", "redis://main"], "has not been allowed on");
    sh.says(0, &["source", "allow", "redis://main"], &sh.arg("password"));
    sh.expect(0, &["backup"]);
    sh.expect(0, &["check", "--drill"]);
    let sources = ask("GET /api/v1/sources", "").1;
    assert!(sources.contains(r#""kind":"redis""#) && sources.contains(r#""passed":true"#), "{sources}");
    assert!(sources.contains(r#""auto_drill":true"#), "{sources}");
    assert_eq!(add(json!({"path": "stream://date", "auto_drill": true})).0, 422);
    let metrics = ask("GET /metrics", "").1;
    assert!(metrics.contains(r#"zoneward_last_drill_success{source="redis://main"} 1"#), "{metrics}");
    sh.expect(0, &["source", "disallow", "redis://main"]);
    sh.says(4, &["restore", "latest:redis://main/0", "--into", "redis://main/1"], "has not been allowed on");
}

#[test]
fn the_json_of_workloads_fits_its_schema() {
    let Some(sh) = REDIS.shell() else { return };
    let (live, empty, mut schemas) =
        (Server::filled(&sh, REDIS, "live"), Server::new(&sh, REDIS, "new"), Schemas::read());
    let me = sh.json(&["node", "ls"])["nodes"][0]["name"].as_str().unwrap().to_owned();
    let mut faults = Vec::new();
    for (code, line) in [
        (0, &*format!("source add redis://main --from saver@{} --password-file password --drill false", live.socket)),
        (0, "source add stream://date --command date"),
        (1, "check --drill"),
        (0, "backup"),
        (5, "check --drill"),
        (0, "status"),
        (0, "source set redis://main --drill true"),
        (0, "check --drill"),
        (0, &format!("source add redis://new --from {}", empty.socket)),
        (0, "status"),
        (0, "restore latest:redis://main --into redis://new"),
        (0, "schedule set weekly --kind drill"),
        (0, &format!("schedule set weekly --node {me}")),
    ] {
        let done = sh.run(&Vec::from_iter(["--json"].into_iter().chain(line.split(' '))));
        assert_eq!(done.status.code(), Some(code), "{line}: {}", text(&done));
        faults.extend(schemas.check(&json_lines(&done)));
    }
    faults.extend(schemas.check(&[start(sh.command(&["--json", "start", "latest:redis://main", "copy"])).1]));
    schemas.keep();
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn a_copy_of_mariadb_has_a_loadable_function_and_the_only_named_time_zone() {
    let Some(sh) = MARIADB.shell() else { return };
    let live = Server::filled(&sh, MARIADB, "live");
    live.types(
        r#"sql mysql "$(mariadb-tzinfo-to-sql /usr/share/zoneinfo/Europe/Berlin Europe/Berlin)"
        sql shop "install soname 'auth_ed25519'; create function ed25519_password returns string soname 'auth_ed25519.so';
          create view needs as select ed25519_password('x') p, convert_tz('2020-01-01', '+00:00', 'Europe/Berlin') t""#,
    );
    let test = r#"mariadb --no-defaults -uroot -S "$ZONEWARD_SOCKET" -e 'select * from shop.needs' | grep 01:00:00"#;
    sh.expect(0, &["source", "add", "mariadb://main", "--from", &format!("root@{}", live.socket), "--drill", test]);
    sh.says(0, &["backup"], "was verified by a drill");
}
