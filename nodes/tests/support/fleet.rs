//! Real daemons with homes of their own in one folder: a zone made by the commands that a person types.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::support::{Running, assert_same, ends, fill_round, first_line, text, until, zoneward};

pub struct Zone {
    pub dir: tempfile::TempDir,
    pub up: Vec<Option<Running>>,
}

impl Drop for Zone {
    fn drop(&mut self) {
        // Before their folder goes.
        self.up.clear();
    }
}

impl Zone {
    /// One node, up.
    pub fn new() -> Self {
        Self::made_with(&[])
    }

    fn made_with(options: &[&str]) -> Self {
        let mut zone = Self { dir: tempfile::tempdir().unwrap(), up: Vec::new() };
        let target = zone.path("target");
        zone.ok(0, &[&["init", "--target", target.to_str().unwrap(), "--sector-min", "1MiB"], options].concat());
        // Else a laptop on battery begins nothing by itself.
        zone.ok(0, &["schedule", "conditions", "--battery", "run", "--metered", "run"]);
        zone.start(0);
        zone
    }

    /// Two nodes, up. The second has this name.
    pub fn two(name: &str) -> Self {
        let mut zone = Self::new();
        zone.join(1, name);
        zone
    }

    /// Three nodes that all vote.
    pub fn three() -> Self {
        let mut zone = Self::two("second");
        zone.join(2, "third");
        until("three votes", || (zone.voters(0) == 3).then_some(()));
        zone
    }

    /// From now on each node counts as a device of its own, which allows only what is typed on it.
    pub fn apart(self) -> Self {
        std::fs::write(self.path("apart"), "").unwrap();
        self
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn home(&self, i: usize) -> PathBuf {
        self.path(&format!("home{i}"))
    }

    /// The folder `source`, with the files of the first round.
    pub fn filled_source(&self) -> PathBuf {
        let source = self.path("source");
        fill_round(&source, 1);
        source
    }

    pub fn command(&self, i: usize, args: &[&str]) -> Command {
        let mut c = zoneward();
        // Each node works in a folder of its own: what is named by way of it, only that node can reach.
        let own = self.path(&format!("own{i}"));
        std::fs::create_dir_all(&own).unwrap();
        c.current_dir(own);
        // Nodes that share this folder count as one user's on one machine.
        let user = if self.path("apart").exists() { format!("user{i}") } else { "user".into() };
        c.env("XDG_STATE_HOME", self.path(&user));
        c.arg("--home").arg(self.home(i)).args(args).env("ZONEWARD_PASSPHRASE", "pass phrase").stdin(Stdio::null());
        c
    }

    pub fn run(&self, i: usize, args: &[&str]) -> Output {
        self.command(i, args).output().unwrap()
    }

    pub fn ok(&self, i: usize, args: &[&str]) -> String {
        let o = self.run(i, args);
        assert!(o.status.success(), "{args:?} on node {i}: {}", text(&o));
        String::from_utf8(o.stdout).unwrap()
    }

    /// Runs on node `i`, and expects this exit code and these words.
    #[track_caller]
    pub fn fails(&self, i: usize, args: &[&str], code: i32, words: &str) {
        ends(&self.run(i, args), code, words);
    }

    /// Backs up all sources from node `i`, and expects that nothing is missing.
    #[track_caller]
    pub fn backs_up_all(&self, i: usize) -> Value {
        let made = self.json(i, &["backup"]);
        assert_eq!(made["complete"].as_bool(), Some(true), "{made}");
        made
    }

    pub fn json(&self, i: usize, args: &[&str]) -> Value {
        let mut all = vec!["--json"];
        all.extend(args);
        let out = self.ok(i, &all);
        serde_json::from_str(out.lines().last().unwrap()).unwrap()
    }

    /// Starts the daemon of node `i` on a port of its own and waits until it is up.
    pub fn start(&mut self, i: usize) {
        self.start_at(i, "127.0.0.1:0");
    }

    /// Starts the daemon where the others know it, like a device that keeps its address.
    pub fn start_at(&mut self, i: usize, address: &str) {
        let (up, line) = first_line(&mut self.command(i, &["--json", "up", "--listen", address, "--api", "off"]));
        assert!(line.contains("zoneward.up/1"), "node {i}: {line}");
        if self.up.len() <= i {
            self.up.resize_with(i + 1, || None);
        }
        self.up[i] = Some(up);
    }

    pub fn kill(&mut self, i: usize) {
        drop(self.up[i].take().unwrap());
    }

    /// A code of node `i`, and the command that stays with it.
    pub fn invite(&self, i: usize, name: &str, more: &[&str]) -> (String, Running) {
        let mut command = self.command(i, &["--quiet", "node", "invite", "--name", name]);
        let (stays, code) = first_line(command.args(more));
        (code.trim().to_owned(), stays)
    }

    pub fn join(&mut self, i: usize, name: &str) -> String {
        self.join_as(i, name, &[])
    }

    pub fn join_as(&mut self, i: usize, name: &str, more: &[&str]) -> String {
        let (code, mut stays) = self.invite(0, name, more);
        self.ok(i, &["join", &code]);
        assert!(stays.wait().unwrap().success());
        self.start(i);
        code
    }

    /// Restores a checkpoint on node `i`, and compares a source with the result.
    pub fn restores(&self, i: usize, checkpoint: &str, to: &str, source: &Path) {
        self.ok(i, &["restore", checkpoint, "--to", self.path(to).to_str().unwrap()]);
        assert_same(source, &self.path(to).join(source.strip_prefix("/").unwrap()));
    }

    /// Waits until node `i` knows the checkpoints, sources and nodes that node `with` knows. Commands read the state of
    /// their own node, which may lag behind a change made on another.
    #[track_caller]
    pub fn catch_up(&self, i: usize, with: usize) {
        for (args, list, field) in [
            (&["checkpoints"][..], "checkpoints", "seq"),
            (&["source", "ls"], "sources", "before"),
            (&["node", "ls"], "nodes", "standing"),
        ] {
            let known = |node| -> Vec<Value> {
                self.json(node, args)[list].as_array().unwrap().iter().map(|item| item[field].clone()).collect()
            };
            until(&format!("node {i} knows the {list} of node {with}"), || (known(i) == known(with)).then_some(()));
        }
    }

    pub fn nodes(&self, i: usize) -> Vec<Value> {
        self.json(i, &["node", "ls"])["nodes"].as_array().unwrap().clone()
    }

    pub fn voters(&self, i: usize) -> usize {
        self.nodes(i).iter().filter(|n| n["role"] == "voter" || n["role"] == "leader").count()
    }
}
