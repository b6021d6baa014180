//! The tool, the server and Zoneward are each killed at several moments of a dump.

use std::io::{Read, copy};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::spawn;

use rustix::process::Signal;

use crate::servers::{Kind, MARIADB, MONGODB, POSTGRES, REDIS, Server};
use crate::shell::{descendants, parent, signal};
use crate::support::{text, until};

/// Stands before a server's socket, and holds each connection after some bytes of answers.
struct Relay {
    limit: AtomicU64,
    holds: AtomicBool,
}

impl Relay {
    fn new(socket: &str, server: String) -> Arc<Self> {
        let (listener, relay) =
            (UnixListener::bind(socket).unwrap(), Arc::new(Self { limit: u64::MAX.into(), holds: false.into() }));
        let own = relay.clone();
        spawn(move || {
            for client in listener.incoming().flatten() {
                let (relay, Ok(server)) = (own.clone(), UnixStream::connect(&server)) else { continue };
                spawn(move || relay.pass(&client, &server));
            }
        });
        relay
    }

    fn pass(&self, mut client: &UnixStream, mut server: &UnixStream) {
        std::thread::scope(|scope| {
            scope.spawn(move || (copy(&mut client, &mut server).ok(), server.shutdown(Shutdown::Both).ok()));
            let limit = self.limit.load(SeqCst);
            if copy(&mut server.take(limit), &mut client).is_ok_and(|len| len == limit) {
                self.holds.store(true, SeqCst);
                until("the relay's release", || (self.limit.load(SeqCst) != limit).then_some(()));
                copy(&mut server, &mut client).ok();
            }
            client.shutdown(Shutdown::Both).ok();
        });
    }
}

fn survives_kills(kind: Kind) {
    let Some(sh) = kind.shell() else { return };
    let (mut live, main, socket) = (Server::filled(&sh, kind, "live"), kind.source("main"), sh.arg(kind.socket));
    let relay = Relay::new(&socket, live.socket.clone());
    sh.expect(0, &["source", "add", &main, "--from", &socket, "--auto-drill=no"]);
    sh.expect(0, &["backup"]);
    let latest = || {
        sh.types(&format!(
            "rm -rf out; zoneward -q restore latest:{main} --to out; find out -type f -exec cksum {{}} + | sort"
        ))
    };
    let good = latest();
    live.types("grow");
    for victim in ["tool", "server", "zoneward"] {
        for moment in [1, 300_000, 5_000_000] {
            relay.holds.store(false, SeqCst);
            relay.limit.store(moment, SeqCst);
            let mut backup = sh.begin(&["backup"]);
            until("the moment", || relay.holds.load(SeqCst).then_some(()));
            let (id, started) = (backup.id(), descendants(backup.id()));
            match victim {
                "tool" => until("the backup's end", || {
                    descendants(id)
                        .iter()
                        .filter(|(_, line)| !line.contains("zoneward-guard"))
                        .for_each(|(pid, _)| signal(*pid, Signal::KILL));
                    backup.try_wait().unwrap().map(drop)
                }),
                "server" => {
                    live.end(Signal::KILL);
                    relay.limit.store(u64::MAX, SeqCst);
                }
                _ => backup.kill().unwrap(),
            }
            let done = backup.wait_with_output();
            assert_eq!(
                done.status.code(),
                (victim != "zoneward").then_some(8),
                "{victim} at {moment}: {}",
                text(&done)
            );
            let mut tools = started.clone();
            tools.retain(|(_, line)| !line.contains("zoneward-guard"));
            until("the tools' end", || tools.iter().all(|(pid, _)| parent(*pid).is_none()).then_some(()));
            relay.limit.store(u64::MAX, SeqCst);
            if victim == "server" {
                live.start("");
            }
            until("the end of all locks", || sh.succeeds(&kind.lines(&live.socket, "is_unlocked")).then_some(()));
            assert_eq!(latest(), good, "{victim} at {moment}");
        }
    }
    sh.expect(0, &["backup"]);
    assert_ne!(latest(), good);
    sh.expect(0, &["check", "--read-data"]);
    sh.expect(0, &["check", "--drill"]);
}

#[test]
fn postgres_survives_kills() {
    survives_kills(POSTGRES);
}

#[test]
fn mariadb_survives_kills() {
    survives_kills(MARIADB);
}

#[test]
fn mongodb_survives_kills() {
    survives_kills(MONGODB);
}

#[test]
fn redis_survives_kills() {
    survives_kills(REDIS);
}

#[test]
fn documents_of_two_moments_that_break_an_index_still_start() {
    let Some(sh) = MONGODB.shell() else { return };
    let live = Server::new(&sh, MONGODB, "live");
    let socket = sh.arg(MONGODB.socket);
    let relay = Relay::new(&socket, live.socket.clone());
    live.types(r#"py 'c.shop.t.insert_many({"k": n, "s": "x" * 100000} for n in range(200)); c.shop.t.create_index("k", unique=True)'"#);
    sh.expect(0, &["source", "add", "mongodb://main", "--from", &socket, "--auto-drill=no"]);
    relay.limit.store(1_000_000, SeqCst);
    let backup = sh.begin(&["backup"]);
    until("the first documents", || relay.holds.load(SeqCst).then_some(()));
    live.types(r#"py 'c.shop.t.delete_one({"k": 0}); c.shop.t.insert_one({"k": 0})'"#);
    relay.limit.store(u64::MAX, SeqCst);
    assert!(backup.wait_with_output().status.success());
    sh.says(5, &["check", "--drill"], "E11000");
    let (_copy, told) = crate::support::start(sh.command(&["--json", "start", "latest:mongodb://main", "copy"]));
    let count = MONGODB.lines(told["socket"].as_str().unwrap(), "py 'print(c.shop.t.count_documents({}))'");
    assert_eq!(sh.types(&count), "201");
}
