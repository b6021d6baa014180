//! The live thing of a column, and a zone with its first backup. `common.sh` lists the functions that a column
//! supplies.

use std::cell::RefCell;
use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;
use zoneward_sectors::ids::SourceId;

use super::{Column, Kind};
use crate::servers::Server;
use crate::shell::Shell;
use crate::support::{Garage, Running, daemon, exits, file_of_copy, first_line, start};

pub struct Fixture<'a> {
    pub sh: &'a Shell,
    pub is_continuous: bool,
    /// The lines that define the column's functions.
    prelude: String,
    /// The answer of `look` at the first backup.
    pub first_look: String,
    /// The answer of `inventory` before the live thing became a source.
    pub first_inventory: String,
    /// Whether the live thing holds something of ours from one backup to the next.
    pub keeps_traces: bool,
    /// The functions that the current row has asked for in vain.
    pub missed: RefCell<Vec<&'static str>>,
    _server: Option<Server<'a>>,
    _garage: Option<Garage>,
}

/// The daemons of the first device and of the device `other`.
pub struct Pair {
    pub first_id: String,
    pub first: Running,
    pub other: Running,
}

impl<'a> Fixture<'a> {
    pub(super) fn shell(column: Column) -> Option<Shell> {
        column.script().1.map_or_else(|| Some(Shell::new(None)), |kind| kind.shell())
    }

    /// `None` if this machine lacks something.
    pub(super) fn new(sh: &'a Shell, column: Column) -> Option<Self> {
        let (script, server_kind) = column.script();
        let garage = if column.kind == Kind::Bucket { Some(Garage::start(&sh.path(""))?) } else { None };
        let prelude = format!(
            "NAME=zwtest{:.8} ADDRESS={} CONTINUOUS={} TESTS='{}/tests/workloads'
            . \"$TESTS/table/common.sh\"; . \"$TESTS/table/{script}.sh\"",
            SourceId::random().to_string(),
            garage.as_ref().map_or("", |garage| garage.bucket.address.as_str()),
            if column.is_continuous { "--continuous" } else { "" },
            env!("CARGO_MANIFEST_DIR"),
        );
        if !sh.succeeds(&format!("{prelude}\nneeds")) {
            zoneward_support::skip(format!("this machine lacks what `needs` in table/{script}.sh asks for"));
            return None;
        }
        // The script of Redis restarts its server.
        let mut server = server_kind.filter(|_| script != "redis").map(|kind| Server::new(sh, kind, "live"));
        if let Some(server) = server.as_mut().filter(|_| script == "mariadb" && column.is_continuous) {
            server.end(Signal::TERM);
            server.start("--log-bin=bin --binlog-format=ROW");
        }
        let mut it = Self {
            sh,
            is_continuous: column.is_continuous,
            prelude,
            first_look: String::new(),
            first_inventory: String::new(),
            keeps_traces: script == "vm" || (script == "postgres" && column.is_continuous),
            missed: RefCell::default(),
            _server: server,
            _garage: garage,
        };
        sh.write("words", sh.words());
        it.types("set_trap; if_needed set_up; fill");
        it.first_inventory = it.types("inventory");
        it.types("add; no_drills; zoneward backup; mkdir pristine; cp -a zone target pristine");
        it.first_look = it.types("look");
        assert!(!it.first_look.is_empty() && !it.first_inventory.is_empty(), "rows would compare empty texts");
        Some(it)
    }

    /// The output of lines that must succeed.
    #[track_caller]
    pub fn types(&self, lines: &str) -> String {
        self.sh.types(&format!("{}\n{lines}", self.prelude))
    }

    pub fn succeeds(&self, lines: &str) -> bool {
        self.sh.succeeds(&format!("{}\n{lines}", self.prelude))
    }

    /// Whether the column has a function. If not, the cell has to say what it leaves out.
    pub fn has(&self, function: &'static str) -> bool {
        let is_defined = self.succeeds(&format!("declare -F {function}"));
        if !is_defined {
            self.missed.borrow_mut().push(function);
        }
        is_defined
    }

    /// Puts the zone and the live thing back to the first backup.
    pub fn reset(&self) {
        self.types("rm -rf zone target second away other notes mirror mirror.zoneward out rescued go fail waiting; cp -a pristine/* .; fill");
    }

    /// Checks that the last line of some output is the content of the first backup.
    #[track_caller]
    pub fn shows_first(&self, lines: &str) {
        self.shows(&self.first_look, lines);
    }

    #[track_caller]
    pub fn shows(&self, look: &str, lines: &str) {
        assert_eq!(self.types(lines).lines().last(), Some(look), "{lines}");
    }

    /// The checksums of all files that `restore latest` gives.
    #[track_caller]
    pub fn latest(&self) -> String {
        self.types("latest")
    }

    /// The file of a sector with content, while the zone has one target.
    pub fn sector(&self) -> PathBuf {
        file_of_copy(&self.sh.path("target"), self.sh.data_sectors()[0]["copies"][0]["id"].as_str().unwrap())
    }

    /// Leaves only the words and the target, and makes a new state directory of them.
    pub fn burn(&self) {
        self.types(
            "rm -r zone; zoneward --passphrase-file words recover --target target --state-only --api off
            zoneward recover --finish; if_needed allow",
        );
    }

    /// A daemon that has sent a moment with a change to the first target.
    pub fn follow(&self) -> Running {
        let up = daemon(self.sh);
        self.types(
            "till journal_exceeds 4096; had=$(journal_len target); change; till journal_exceeds $had; till is_sent",
        );
        up
    }

    fn on_other(&self, args: &[&str]) -> Command {
        let mut command = self.sh.command(args);
        command.env("ZONEWARD_HOME", self.sh.path("other")).env("XDG_STATE_HOME", self.sh.path("notes"));
        command
    }

    pub fn other_daemon(&self) -> Running {
        start(self.on_other(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"])).0
    }

    pub fn pair(&self) -> Pair {
        let first = daemon(self.sh);
        let first_id = self.sh.json(&["node", "ls"])["nodes"][0]["id"].as_str().unwrap().to_owned();
        let (mut invite, code) = first_line(&mut self.sh.command(&["--quiet", "node", "invite", "--name", "other"]));
        exits(0, &mut self.on_other(&["join", code.trim()]));
        assert!(invite.wait().unwrap().success());
        let other = self.other_daemon();
        self.types(r#"till on_other zoneward ls "latest:$SOURCE""#);
        Pair { first_id, first, other }
    }
}

impl Drop for Fixture<'_> {
    fn drop(&mut self) {
        self.succeeds("set +e; if_needed tear_down");
    }
}
