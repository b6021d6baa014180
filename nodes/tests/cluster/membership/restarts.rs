//! Commands outlast a restart or a stall of their daemon, and `up` works with a service manager.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixListener, UnixStream};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::membership::devices::background;
use crate::support::{LIMIT, Running, Terminal, Zone, ended_with, until, write_file};

#[track_caller]
fn ends_with(code: i32, command: Running) {
    ended_with(code, &command.wait_with_output());
}

/// Waits until a command says that it misses its daemon.
fn misses_it(command: &mut Running) {
    says(command, "for the daemon");
}

fn says(command: &mut Running, words: &str) {
    let mut lines = BufReader::new(command.stderr.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains(words)), "it did not wait");
}

#[test]
fn commands_pause_while_their_daemon_is_dead_or_starting() {
    let mut zone = Zone::new();
    let (source, dir) = (zone.path("src"), zone.dir.path().display());
    write_file(&source.join("file"), "content");
    let hold = format!("touch {dir}/held; while [ ! -e {dir}/go ] && [ -e {dir}/held ]; do sleep 0.05; done");
    zone.ok(0, &["source", "add", source.to_str().unwrap(), "--before", &hold]);
    let address =
        until("its address", || zone.nodes(0)[0]["address"].as_str().filter(|a| !a.is_empty()).map(str::to_owned));
    let (code, invite) = zone.invite(0, "second", &[]);
    let mut backup = background(&zone, 0, &["backup"]);
    until("the backup begins", || zone.path("held").exists().then_some(()));
    zone.kill(0);
    fs::write(zone.path("go"), "").unwrap();

    // These are the locks of an `up` that has no socket yet.
    let locks = ["up.lock", "home.lock"].map(|name| File::open(zone.home(0).join(name)).unwrap());
    locks.iter().for_each(|file| file.lock().unwrap());
    let mut token = background(&zone, 0, &["token", "create", "--label", "new"]);
    [&mut backup, &mut token].into_iter().for_each(misses_it);
    locks.iter().rev().for_each(|file| file.unlock().unwrap());
    zone.start_at(0, &address);
    ends_with(0, backup);
    ends_with(0, token);
    zone.restores(0, "latest", "out", &source);
    until("the invite is open again", || zone.run(1, &["join", &code]).status.success().then_some(()));
    ends_with(0, invite);
}

#[test]
fn a_command_names_the_only_voter_and_waits_while_it_restarts() {
    let mut zone = Zone::two("second");
    zone.catch_up(1, 0);
    let address = zone.nodes(0).iter().find(|n| n["name"] != "second").unwrap()["address"].as_str().unwrap().to_owned();
    zone.kill(0);
    let mut command = zone.command(1, &["retention", "set", "--keep-last", "3"]);
    let mut command = Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    says(&mut command, "in case it restarts");
    zone.start_at(0, &address);
    ends_with(0, command);
}

#[test]
fn a_command_that_has_begun_waits_for_the_only_voter_too() {
    let mut zone = Zone::two("second");
    zone.catch_up(1, 0);
    let address = zone.nodes(0).iter().find(|n| n["name"] != "second").unwrap()["address"].as_str().unwrap().to_owned();
    // It asks for the passphrase after it has heard the voter.
    let mut command = zone.command(1, &["retention", "set", "--grace", "1d", "--owner"]);
    command.env_remove("ZONEWARD_PASSPHRASE");
    let mut terminal = Terminal::start(command);
    terminal.between("pass", "phrase");
    zone.kill(0);
    terminal.type_secret("", "pass phrase");
    terminal.between("in case it", "restarts");
    zone.start_at(0, &address);
    assert_eq!(terminal.exit_code(), Some(0));
    assert_eq!(zone.json(1, &["retention", "show"])["grace_s"], 86_400);
}

#[test]
fn a_command_between_two_daemons_waits_for_another_that_took_the_home() {
    let mut zone = Zone::new();
    zone.kill(0);
    let other = File::open(zone.home(0).join("home.lock")).unwrap();
    other.lock().unwrap();
    let mut command = background(&zone, 0, &["retention", "set", "--keep-last", "3"]);
    says(&mut command, "another command is using this state directory");
    other.unlock().unwrap();
    ends_with(0, command);
}

enum Fault {
    LosesCommand,
    LosesAnswer,
    /// The next request for the state gets one that this release does not understand.
    NewerState,
    /// The next request for the state gets it without a ticket, as from a daemon before 0.5.0.
    OlderState,
}

/// Puts a relay in the place of the daemon's socket. It takes faults, and tells of each command that it passes on.
fn relay(zone: &Zone) -> (Sender<Fault>, Receiver<()>) {
    let (socket, real) = (zone.home(0).join("zoneward.sock"), zone.path("real.sock"));
    fs::rename(&socket, &real).unwrap();
    let (listener, (plant, faults), (pass, passed)) = (UnixListener::bind(socket).unwrap(), channel(), channel());
    let mut fault = None;
    let mut serve = move |mut client: UnixStream| -> io::Result<()> {
        let mut start = [0; 16];
        client.read_exact(&mut start)?;
        let (changes, wants_state) = (start.starts_with(b"POST"), &start == b"GET /local/state");
        fault = fault.take().or_else(|| faults.try_recv().ok());
        let now =
            fault.take_if(|f| if matches!(f, Fault::NewerState | Fault::OlderState) { wants_state } else { changes });
        if matches!(now, Some(Fault::LosesCommand)) {
            return Ok(());
        }
        if changes {
            pass.send(()).unwrap();
        }
        let mut daemon = UnixStream::connect(&real)?;
        let (from, mut to) = (client.try_clone()?, daemon.try_clone()?);
        std::thread::spawn(move || {
            io::copy(&mut start.chain(from), &mut to).and(to.shutdown(std::net::Shutdown::Both))
        });
        match now {
            None => io::copy(&mut daemon, &mut client).map(drop),
            Some(Fault::NewerState) => {
                client.write_all(b"HTTP/1.1 200 OK\r\nzoneward-ticket: 1\r\ncontent-length: 10\r\n\r\n{\"zone\":3}")
            }
            Some(Fault::OlderState) => client.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}"),
            Some(_) => daemon.read_exact(&mut [0]).and(client.shutdown(std::net::Shutdown::Both)),
        }
    };
    std::thread::spawn(move || listener.incoming().for_each(|client| drop(serve(client.unwrap()))));
    (plant, passed)
}

#[test]
fn a_change_is_made_once_whether_the_command_or_its_answer_is_lost() {
    let zone = Zone::new();
    let (plant, passed) = relay(&zone);
    for (tokens, fault) in [(1, Fault::LosesCommand), (2, Fault::LosesAnswer)] {
        plant.send(fault).unwrap();
        zone.ok(0, &["token", "create", "--label", "one"]);
        assert_eq!((passed.try_iter().count(), zone.ok(0, &["token", "ls"]).lines().count()), (1, tokens));
    }
}

#[test]
fn a_waiting_command_is_told_that_the_feature_level_has_passed_it() {
    let zone = Zone::new();
    let get = |path: &str| {
        let mut socket = UnixStream::connect(zone.home(0).join("zoneward.sock")).unwrap();
        write!(socket, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").unwrap();
        io::read_to_string(socket).unwrap()
    };
    // The requests of a waiting `backup` of the previous release. It passes over a refusal of the state.
    assert!(get("/local/status").starts_with("HTTP/1.1 200"));
    assert!(get("/local/state?level=5&after=1").starts_with("HTTP/1.1 409"));
    zone.ok(0, &["node", "ls"]);
    assert!(get("/local/status").contains("use a newer zoneward"));
    // Another process may get its number.
    assert!(get("/local/status").starts_with("HTTP/1.1 200"));
}

#[test]
fn a_daemon_before_0_5_0_must_be_restarted_and_does_not_stop_the_upgrade() {
    let zone = Zone::new();
    let (plant, _passed) = relay(&zone);
    plant.send(Fault::OlderState).unwrap();
    zone.fails(0, &["token", "ls"], 1, "an older release: restart it");
    plant.send(Fault::OlderState).unwrap();
    zone.ok(0, &["up", "--check"]);
}

#[test]
fn up_check_fails_for_a_state_that_it_cannot_read_and_leaves_the_daemon_running() {
    let mut zone = Zone::new();
    assert_eq!(zone.run(1, &["up", "--check"]).status.code(), Some(10));
    relay(&zone).0.send(Fault::NewerState).unwrap();
    zone.fails(0, &["up", "--check"], 1, "ZW-2009");
    assert_eq!(zone.json(0, &["up", "--check"])["daemon"], true);
    zone.kill(0);
    fs::remove_file(zone.home(0).join("zoneward.sock")).unwrap();
    assert_eq!(zone.json(0, &["up", "--check"])["daemon"], false);
    fs::write(zone.home(0).join("zone.redb"), "no state").unwrap();
    assert!(!zone.run(0, &["up", "--check"]).status.success());
}

#[test]
fn up_is_ready_without_a_majority_and_even_before_it_has_a_state() {
    let mut zone = Zone::two("second");
    let (code, invite) = zone.invite(0, "third", &[]);
    zone.ok(2, &["join", &code]);
    ends_with(0, invite);
    (0..2).for_each(|i| zone.kill(i));
    let name = zone.path("notify").to_str().unwrap().to_owned();
    for (i, variable, address) in [
        (1, name.clone(), SocketAddr::from_pathname(&name)),
        (2, format!("@{name}"), SocketAddr::from_abstract_name(&name)),
    ] {
        let (manager, mut message) = (UnixDatagram::bind_addr(&address.unwrap()).unwrap(), [0; 8]);
        manager.set_read_timeout(Some(LIMIT)).unwrap();
        let mut up = zone.command(i, &["--quiet", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
        let _up = Running(up.env("NOTIFY_SOCKET", variable).spawn().unwrap());
        manager.recv(&mut message).unwrap();
        assert_eq!(&message, b"READY=1\n");
        assert_eq!(UnixStream::connect(zone.home(i).join("zoneward.sock")).is_ok(), i == 1);
    }
}

#[test]
fn a_stopping_daemon_asks_for_the_time_that_its_commands_may_take() {
    let b = crate::support::Bench::new();
    b.init();
    b.expect(0, &["source", "add", "src", "--after", "true", "--hook-limit", "7200"]);
    let manager = UnixDatagram::bind(b.path("notify")).unwrap();
    manager.set_read_timeout(Some(LIMIT)).unwrap();
    let mut up = b.command(&["--quiet", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    let up = Running(up.env("NOTIFY_SOCKET", b.path("notify")).spawn().unwrap());
    let mut message = [0; 100];
    manager.recv(&mut message).unwrap();
    rustix::process::kill_process(rustix::process::Pid::from_child(&up), rustix::process::Signal::TERM).unwrap();
    let len = manager.recv(&mut message).unwrap();
    assert_eq!(String::from_utf8_lossy(&message[..len]), "STOPPING=1\nEXTEND_TIMEOUT_USEC=7500000000\n");
}

#[test]
fn a_backup_outlasts_a_slow_disk_under_the_home() {
    let zone = Zone::new();
    let source = zone.path("src");
    write_file(&source.join("file"), "content");
    let mark = format!("touch {}", zone.path("claimed").display());
    zone.ok(0, &["source", "add", source.to_str().unwrap(), "--before", &mark]);

    // Each write of the log takes longer than `backup` waits for work that stands still.
    let daemon = zone.up[0].as_ref().unwrap().id().to_string();
    let mut strace = Command::new("strace");
    strace.args(["-f", "-p", &daemon, "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=10s"]);
    strace.stderr(File::create(zone.path("trace")).unwrap());
    let slow = rustix::process::geteuid().is_root().then(|| strace.spawn().ok()).flatten().map(Running);
    let Some(slow) = slow else { return zoneward_support::skip("it needs root and strace") };
    let is_traced = |text| fs::read_to_string(zone.path("trace")).unwrap().contains(text);
    until("strace is attached", || is_traced("attached").then_some(()));

    let backup = background(&zone, 0, &["backup"]);
    until("the work is claimed", || zone.path("claimed").exists().then_some(()));
    assert!(is_traced("DELAYED"));
    drop(slow);
    ends_with(0, backup);
}
