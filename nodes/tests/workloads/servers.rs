//! Real database servers that listen on a socket in a test's folder. `servers/` has the shell functions of each family.

use std::path::PathBuf;

use rustix::process::Signal;

use crate::shell::{Shell, descendants, parent, signal};
use crate::support::{Running, until, until_or_tell};

#[derive(Clone, Copy)]
pub struct Kind {
    pub scheme: &'static str,
    /// The name of its shell functions, and of its page.
    pub family: &'static str,
    /// The server's program, and whether it must be in a folder of `ZONEWARD_TEST_SERVERS`.
    program: &'static str,
    is_extra: bool,
    pub socket: &'static str,
}

pub const POSTGRES: Kind =
    Kind { scheme: "postgres", family: "postgres", program: "initdb", is_extra: false, socket: ".s.PGSQL.5432" };
pub const NEWER_POSTGRES: Kind = Kind { is_extra: true, ..POSTGRES };
pub const MARIADB: Kind =
    Kind { scheme: "mariadb", family: "mariadb", program: "mariadbd", is_extra: false, socket: "sock" };
pub const MYSQL: Kind = Kind { scheme: "mysql", program: "mysqld", is_extra: true, ..MARIADB };
pub const MONGODB: Kind =
    Kind { scheme: "mongodb", family: "mongodb", program: "mongod", is_extra: true, socket: "m.sock" };
pub const REDIS: Kind =
    Kind { scheme: "redis", family: "redis", program: "redis-server", is_extra: false, socket: "redis.sock" };
pub const VALKEY: Kind = Kind { scheme: "valkey", program: "valkey-server", is_extra: true, ..REDIS };

impl Kind {
    /// A zone whose device has this kind's programs; `None` if they are not installed.
    pub fn shell(self) -> Option<Shell> {
        let list = std::env::var_os(if self.is_extra { "ZONEWARD_TEST_SERVERS" } else { "PATH" }).unwrap_or_default();
        let packaged = (10..40).map(|n| format!("/usr/lib/postgresql/{n}/bin")).chain(["/usr/sbin".into()]);
        let mut folders = packaged.filter(|_| !self.is_extra).map(PathBuf::from).chain(std::env::split_paths(&list));
        let tools = folders.find(|dir| dir.join(self.program).exists());
        if tools.is_none() {
            zoneward_support::skip(format_args!(
                "{} is not installed (docs/dev/testing.md, \"Databases and Docker\")",
                self.program
            ));
        }
        tools.map(|tools| Shell::new(Some(tools)))
    }

    /// Lines that may call the family's functions, for the server at a socket.
    pub fn lines(self, socket: &str, lines: &str) -> String {
        format!(
            "SCHEME={} SOCKET='{socket}'; . '{}/tests/workloads/servers/{}.sh'\n{lines}",
            self.scheme,
            env!("CARGO_MANIFEST_DIR"),
            self.family
        )
    }

    pub fn source(self, name: &str) -> String {
        format!("{}://{name}", self.scheme)
    }

    /// The database that `fill` makes, and the one that the manual restores it into.
    pub fn databases(self) -> [&'static str; 2] {
        if self.family == "redis" { ["0", "5"] } else { ["shop", "shop_old"] }
    }
}

pub struct Server<'a> {
    shell: &'a Shell,
    kind: Kind,
    pub socket: String,
    process: Option<Running>,
}

impl<'a> Server<'a> {
    /// An empty server in a new folder.
    pub fn new(shell: &'a Shell, kind: Kind, folder: &str) -> Self {
        let mut server = Self { shell, kind, socket: shell.arg(&format!("{folder}/{}", kind.socket)), process: None };
        server.types(&format!("mkdir {folder}; cd {folder}; create"));
        server.start("");
        server
    }

    pub fn filled(shell: &'a Shell, kind: Kind, folder: &str) -> Self {
        let server = Self::new(shell, kind, folder);
        server.types("fill");
        server
    }

    pub fn start(&mut self, options: &str) {
        self.start_with("", options);
    }

    pub fn start_with(&mut self, variables: &str, options: &str) {
        let lines = self.kind.lines(
            &self.socket,
            &format!(r#"cd "${{SOCKET%/*}}"; rm -f "$SOCKET"; {variables} serve {options} >>log 2>&1"#),
        );
        self.process = Some(Running(self.shell.script(&lines).spawn().unwrap()));
        let log = || self.types(r#"tail "${SOCKET%/*}/log""#);
        let answers = || {
            assert!(parent(self.process.as_ref().unwrap().id()).is_some(), "{}", log());
            self.shell.succeeds(&self.kind.lines(&self.socket, "answers")).then_some(())
        };
        until_or_tell("the server's start", answers, log);
    }

    /// Sends all its processes a signal, and waits for their end.
    pub fn end(&mut self, by: Signal) {
        let Some(mut process) = self.process.take() else { return };
        let helpers = descendants(process.id());
        signal(process.id(), by);
        helpers.iter().filter(|_| by == Signal::KILL).for_each(|(pid, _)| signal(*pid, by));
        process.wait().unwrap();
        until("the server's end", || helpers.iter().all(|(pid, _)| parent(*pid).is_none()).then_some(()));
    }

    #[track_caller]
    pub fn types(&self, lines: &str) -> String {
        self.shell.types(&self.kind.lines(&self.socket, lines))
    }

    pub fn add_as(&self, name: &str) -> String {
        let source = self.kind.source(name);
        self.shell.expect(0, &["source", "add", &source, "--from", &self.socket, "--auto-drill=no"]);
        source
    }
}

impl Drop for Server<'_> {
    fn drop(&mut self) {
        // PostgreSQL frees its shared memory only if it ends by itself.
        self.end(if self.kind.family == "postgres" { Signal::QUIT } else { Signal::KILL });
    }
}
