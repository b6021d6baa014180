//! Compose projects, volumes, and databases in containers.

use rustix::process::Signal;
use zoneward_sectors::ids::SourceId;

use crate::servers::{MARIADB, MONGODB, POSTGRES, REDIS, Server, VALKEY};
use crate::shell::{Shell, descendants, signal};
use crate::support::{Disk, Running, daemon, ended_with, text, until};

/// The image, containers and volumes of one test.
struct Docker<'a> {
    sh: &'a Shell,
    name: String,
}

impl<'a> Docker<'a> {
    fn new(sh: &'a Shell) -> Option<Self> {
        if !sh.succeeds(
            "[ $(id -u) = 0 ]; command -v busybox; docker info; docker compose version || command -v docker-compose",
        ) {
            zoneward_support::skip("it needs root, Docker with Compose, and busybox");
            return None;
        }
        Some(Self { sh, name: format!("zwtest{:.8}", SourceId::random().to_string()) })
    }

    fn lines(&self, lines: &str) -> String {
        format!("NAME={}; . '{}/tests/workloads/docker.sh'\n{lines}", self.name, env!("CARGO_MANIFEST_DIR"))
    }

    #[track_caller]
    fn types(&self, lines: &str) -> String {
        self.sh.types(&self.lines(lines))
    }

    #[track_caller]
    fn waits(&self, lines: &str) {
        until(lines, || self.sh.succeeds(&self.lines(lines)).then_some(()));
    }

    /// Waits until the counting container runs, and the other one has run once.
    #[track_caller]
    fn runs(&self) {
        self.waits("[ -s $NAME/deep/files/count -a ! -e $(at _data)/stopped ]; [ $(running | wc -l) = 1 ]; [ $(wc -l <outside/once) = 1 ]");
    }

    /// The count in the newest backup, which must be of one moment.
    #[track_caller]
    fn stored_count(&self) -> String {
        self.types("rm -rf out; zoneward -q restore latest:docker://$NAME --to out; cd out; [ -e volumes/${NAME}_data/stopped ]
            cmp volumes/*/count; cmp volumes/${NAME}_data/count project/deep/files/count; wc -l <project/deep/files/count")
    }

    /// A backup whose container is stopping, and ends when `outside/hold` is gone.
    fn stopping_backup(&self) -> Running {
        self.types("touch outside/hold");
        let backup = self.sh.begin(&["backup"]);
        self.waits("[ -e $(at _data)/stopped ]");
        backup
    }
}

impl Drop for Docker<'_> {
    fn drop(&mut self) {
        self.sh.succeeds(&self.lines("set +e; remove; docker rmi $NAME"));
    }
}

#[test]
fn a_project_comes_back_of_one_moment() {
    let sh = Shell::new(None);
    let Some(docker) = Docker::new(&sh) else { return };
    docker.types("project; cd $(at _data); head -c 3M /dev/urandom >photo; ln photo twin; chown 1234:4321 . photo; chmod 4750 photo");
    docker.runs();
    let source = format!("docker://{}", docker.name);
    sh.types(&sh.advice_on(&source).unwrap());
    assert_eq!(sh.advice_on(&source), None);
    sh.follows("sources/docker.md", &[("immich", &docker.name)]);
    docker.runs();
    let facts = |volume: &str| docker.types(&format!("cd $(at {volume}); cksum photo; stat -c '%u:%g %a %h' . twin"));
    let (wanted, first) = (facts("_data"), docker.stored_count());
    assert_eq!([facts("_data2"), facts("2_data")], [&*wanted; 2]);
    assert_eq!(docker.types("ls -A ${NAME}2 | xargs"), ".env conf deep docker-compose.yml");
    docker.types("diff <(cd $NAME; stat -c '%u %a' . conf conf/*) <(cd ${NAME}2; stat -c '%u %a' . conf conf/*)");
    sh.says(4, &["restore", &format!("latest:{source}"), "--into", &source], "already exists");
    sh.says(0, &["backup", "--full"], "outside, which this source does not store");
    assert_ne!(docker.stored_count(), first);
    let advice = sh.trouble("mount-unsaved").unwrap()["commands"].clone();
    for (way, undo) in [(0, "source remove outside".to_owned()), (1, format!("source set {source} --exclude ''"))] {
        sh.types(advice[way].as_str().unwrap());
        assert_eq!(sh.trouble("mount-unsaved"), None);
        sh.types(&format!("zoneward {undo}"));
    }

    docker.runs();
    let starts = docker.types("wc -l <outside/starts");
    docker.types("zoneward source add docker://${NAME}_more --snapshot off; zoneward backup docker://${NAME}_more");
    sh.types("mv outside moved");
    sh.says(0, &["backup", &source], "would not survive a stop");
    sh.types("mv moved outside");
    assert_eq!(docker.types("wc -l <outside/starts"), starts);
    docker.types("cd $NAME; compose down");
    sh.says(4, &["backup", &source], "has no container");
    docker.types("rm $(at _more)/count");
    sh.says(4, &["backup", &format!("{source}_more")], "are now empty");
    docker.types("remove");
    sh.says(8, &["backup", &source], "no Compose project or volume");
    sh.expect(0, &["check", "--read-data"]);
    if sh.rescues(&source, "") {
        assert_eq!(facts("_data"), wanted);
    }
}

#[test]
fn what_ran_runs_again_after_each_failure_and_kill() {
    let sh = Shell::new(None);
    let Some(docker) = Docker::new(&sh) else { return };
    docker.types("project");
    docker.runs();
    docker.types("zoneward backup docker://$NAME");
    let good = docker.stored_count();
    for fault in ["kill", "interrupt", "tool", "kill when stopped", "power cut", "hang", "power cut and daemon"] {
        println!("fault: {fault}");
        docker.runs();
        docker.types(&format!(
            "zoneward source set docker://$NAME --hook-limit {}",
            if fault == "hang" { 20 } else { 600 }
        ));
        let backup = docker.stopping_backup();
        let started = descendants(backup.id());
        match fault {
            "interrupt" => signal(backup.id(), Signal::INT),
            "tool" => {
                let stop =
                    |all: &[(u32, String)]| Some(all.iter().find(|(_, line)| line.starts_with("docker stop"))?.0);
                let first = stop(&started).unwrap();
                signal(first, Signal::KILL);
                // Docker ignores a start now, since the container still stops.
                until("the stop is waited for", || stop(&descendants(backup.id())).filter(|pid| *pid != first));
            }
            "hang" | "kill when stopped" => signal(backup.id(), Signal::STOP),
            _ => signal(backup.id(), Signal::KILL),
        }
        started.iter().filter(|_| fault.starts_with("power cut")).for_each(|(pid, _)| signal(*pid, Signal::KILL));
        docker.types("rm outside/hold");
        if fault.starts_with("power cut") || fault == "kill when stopped" {
            docker.waits("[ -z $(running) ]");
        }
        match fault {
            "kill when stopped" => signal(backup.id(), Signal::KILL),
            "power cut" => drop(sh.types("touch src/file; zoneward backup src; zoneward source remove src")),
            _ => {}
        }
        assert_eq!(docker.stored_count(), good, "{fault}");
        let daemon = (fault == "power cut and daemon").then(|| {
            // It cannot go on with the backup, which would start them too.
            sh.types("mv target away");
            daemon(&sh)
        });
        docker.runs();
        signal(backup.id(), Signal::CONT);
        let done = backup.wait_with_output();
        assert!(!done.status.success(), "{fault}: {}", text(&done));
        if daemon.map(drop).is_some() {
            sh.types("mv away target");
        }
        assert_eq!(docker.stored_count(), good, "{fault}");
    }
    sh.expect(0, &["backup"]);
    assert_ne!(docker.stored_count(), good);
}

#[test]
fn what_ran_runs_again_after_the_engine_or_the_container_has_died() {
    let sh = Shell::new(None);
    let Some(docker) = Docker::new(&sh) else { return };
    docker.types("project");
    docker.runs();
    docker.types("zoneward backup docker://$NAME; touch src/file; zoneward source add src");
    let good = docker.stored_count();
    for (moment, is_stopped, is_read) in [
        ("before volume", false, false),
        ("before stop", false, false),
        ("after stop", true, false),
        ("before start", true, true),
    ] {
        docker.runs();
        let lines = docker.lines(&format!("engine_ends {moment} zoneward backup docker://$NAME"));
        let done = sh.script(&lines).output().unwrap();
        assert_eq!(done.status.code(), Some(if is_read { 3 } else { 8 }), "{moment}: {}", text(&done));
        assert_eq!(docker.types("running").is_empty(), is_stopped, "{moment}");
        assert!(!is_stopped || text(&done).contains("are not running again"), "{moment}: {}", text(&done));
        assert_eq!(docker.stored_count() != good, is_read, "{moment}");
        sh.expect(0, &["backup", "src"]);
    }
    docker.runs();
    let backup = docker.stopping_backup();
    docker.types("docker kill $(running); rm outside/hold");
    ended_with(0, &backup.wait_with_output());
    docker.runs();
    docker.stored_count();
}

#[test]
fn a_container_that_a_stop_would_end_is_paused_and_goes_on_after_a_kill() {
    let sh = Shell::new(None);
    let Some(docker) = Docker::new(&sh) else { return };
    docker.types(
        "image; docker run -d --rm --name $NAME --network none -v $NAME:/a $NAME sh -c 'while :; do echo >>/a/one; echo >>/a/two; usleep 1000; done'",
    );
    docker.waits("[ -s $(at)/two ]");
    let state = || docker.types("docker inspect -f '{{.State.Status}} {{.State.StartedAt}}' $NAME");
    let before = state();
    sh.says(0, &["backup", &format!("docker://{}", docker.name)], "is only paused");
    docker.types("count() { zoneward cat latest docker://$NAME/volumes/$NAME/$1 | wc -l; }; [[ $(($(count one) - $(count two))) = [01] ]]");
    assert_eq!(state(), before);
    assert!(!sh.succeeds(&docker.lines("engine_ends after pause zoneward backup")));
    assert!(state().starts_with("paused"));
    sh.expect(0, &["tidy"]);
    assert_eq!(state(), before);
}

#[test]
fn a_project_whose_disk_is_not_mounted_keeps_its_last_backup() {
    for place in ["deep", "deep/files", "deep/files/photos"] {
        let sh = Shell::new(None);
        let Some(docker) = Docker::new(&sh) else { return };
        let Some(disk) = Disk::named("/usb", &sh.path(&format!("{}/{place}", docker.name))) else { return };
        docker.types("project; mkdir -p $NAME/deep/files/photos; echo cat >$NAME/deep/files/photos/one");
        docker.runs();
        docker.types("zoneward backup docker://$NAME");
        drop(disk);
        // Docker makes the folders of mounts anew.
        docker.types("mkdir -p $NAME/deep/files");
        sh.says(4, &["backup"], &format!("{place} was a mounted file system"));
        assert_eq!(docker.types("zoneward cat latest docker://$NAME/project/deep/files/photos/one"), "cat");
        docker.types("zoneward backup docker://$NAME --allow-empty; zoneward backup");
    }
}

#[test]
fn a_project_on_btrfs_is_read_from_a_snapshot() {
    let sh = Shell::new(None);
    let Some(docker) = Docker::new(&sh) else { return };
    let Some(_disk) = Disk::image("btrfs", &sh.path(&docker.name)) else { return };
    docker.types("project");
    docker.runs();
    let generation = || {
        docker.types(
            "btrfs subvolume create $NAME/probe >&2; btrfs inspect-internal rootid $NAME/probe; rmdir $NAME/probe",
        )
    };
    let before: u32 = generation().parse().unwrap();
    docker.types("zoneward backup docker://$NAME --exclude volumes; zoneward cat latest docker://$NAME/project/deep/files/count | grep ''");
    assert_eq!(generation(), (before + 2).to_string(), "one snapshot was made in between");
    assert_eq!(docker.types("btrfs subvolume list $NAME"), "");
    docker.runs();
}

#[test]
fn postgres_in_a_container_is_found_stored_and_drilled_in_its_image() {
    let Some(sh) = POSTGRES.shell() else { return };
    let Some(docker) = Docker::new(&sh) else { return };
    let bin = sh.tools.as_ref().unwrap().display();
    docker.types(&format!(
        r#"mkdir -p image/usr/bin; ln -s {bin}/psql image/usr/bin
        image {bin}/{{initdb,postgres,psql,pg_dump,pg_dumpall,pg_restore}} {bin}/../lib/{{plpgsql,dict_snowball}}.so $(pg_config --sharedir) /usr/share/zoneinfo/{{UTC,GMT}}
        docker run -d --name $NAME --network none -u postgres -e PATH={bin}:/bin -e POSTGRES_USER=boss -e POSTGRES_PASSWORD="$PASSWORD" $NAME sh -c \
          'echo "$POSTGRES_PASSWORD" >/tmp/pw; initdb -N -D /tmp/data -U boss -A scram-sha-256 --pwfile /tmp/pw && exec postgres -D /tmp/data'"#
    ));
    let psql = r#"docker exec -e PGPASSWORD="$PASSWORD" $NAME psql -XAt -U boss"#;
    docker.waits(&format!("{psql} postgres -c 'create database shop'"));
    docker.types(&format!("{psql} shop -c 'create table t as select 7'"));
    sh.types(&sh.advice_on(&format!("container:{}", docker.name)).unwrap());
    docker.types("zoneward backup; zoneward restore latest:postgres://$NAME/shop --into postgres://$NAME/old");
    assert_eq!(docker.types(&format!("{psql} old -c 'table t'")), "7");
    docker.types(r#"zoneward source set postgres://$NAME --drill "docker ps --filter ancestor=$NAME | grep zoneward-copy"; zoneward check --drill"#);
    assert_eq!(docker.types("running | wc -l"), "1");

    // Docker would let the dump wait for this lock after its client has gone.
    docker.types(&format!("{} shop -c 'begin; lock t; select pg_sleep(600)'", psql.replace("exec", "exec -d")));
    docker.waits(&format!(r#"{psql} shop -c "table pg_locks" | grep AccessExclusive"#));
    let backup = sh.begin(&["backup"]);
    docker.waits("docker top $NAME | grep 'LOCK TABLE waiting'");
    drop(backup);
    docker.waits("[ $(docker top $NAME | grep -c pg_dump) = 0 ]");
    assert!(!docker.types("docker logs $NAME 2>&1").contains("reinitializing"));
}

#[test]
fn the_tools_of_the_other_servers_run_in_a_container() {
    for (kind, programs, serve) in [
        (MARIADB, "mariadbd mariadb mariadb-dump", "mariadbd --user=root --datadir=/data --innodb-log-file-size=8M"),
        (MONGODB, "mongod mongodump mongorestore", "mongod --auth --dbpath /data --wiredTigerCacheSizeGB 0.25"),
        (
            REDIS,
            "redis-server redis-cli",
            "redis-server --dir /data --repl-diskless-sync-delay 0 --user saver on \">$PASSWORD\" '~*' +@all",
        ),
        (
            VALKEY,
            "valkey-server valkey-cli",
            "valkey-server --dir /data --repl-diskless-sync-delay 0 --user saver on \">$PASSWORD\" '~*' +@all",
        ),
    ] {
        let Some(sh) = kind.shell() else { continue };
        let Some(docker) = Docker::new(&sh) else { return };
        let (mut live, main, [shop, old]) = (Server::filled(&sh, kind, "live"), kind.source("main"), kind.databases());
        if kind.family == "redis" {
            live.types("cli save");
        }
        live.end(Signal::TERM);
        if kind.scheme == "valkey" {
            // A private copy has only the image's own PATH.
            docker.types("mkdir -p image/usr/bin; ln -s $(type -P valkey-server valkey-cli) image/usr/bin");
            docker.types("ln -s busybox image/usr/bin/nc");
        }
        docker.types(&format!("image $(type -P {programs}); docker run -d --name $NAME --network none -e PATH -v $PWD/live/data:/data $NAME {serve}"));
        docker.waits(&format!("zoneward source add {main} --from saver@container:$NAME --password-file password"));
        docker.types(&format!(
            "zoneward backup; zoneward restore latest:{main}/{shop} --into {main}/{old}; docker stop -t 300 $NAME"
        ));
        sh.says(8, &["backup"], "is not running");
        live.start("");
        assert_eq!(live.types(&format!("facts {old}")), live.types(&format!("facts {shop}")));
    }
}
