//! The command line and REST take and refuse the same requests. One file a subject.
//!
//! Two zones begin alike. One gets each request as a command, the other over REST, and then their states are compared.
//! Paths and ids differ between the zones, so requests and states name them by the placeholders of [`Side::names`].

mod backups;
mod nodes;
mod restores;
mod retention;
mod schedules;
mod sources;
mod targets;

use std::path::{Path, PathBuf};
use std::process::Output;

use serde_json::Value;
use zoneward::daemon::client::DaemonClient;
use zoneward_model::records::State;

use crate::api::{Answer, Daemon, bearer};
use crate::support::{last_json, text};

/// A command line without `zoneward`. Spaces separate arguments; `␣` is a space within one, and `''` an empty one.
type Line<'a> = &'a str;

/// A method with a path below `/api/v1`, such as `POST /sources`, and the body. `Value::Null` is no body.
type Request<'a> = (&'a str, Value);

/// One zone with its daemon.
struct Side {
    daemon: Daemon,
    token: String,
}

impl Side {
    fn new() -> Self {
        Self::of(Daemon::new())
    }

    fn of(daemon: Daemon) -> Self {
        let made = daemon.run(&["--json", "token", "create", "--label", "parity", "--scope", "admin", "--setup"]);
        Self { token: last_json(&made)["token"].as_str().unwrap().to_owned(), daemon }
    }

    /// The folder that holds `home` and `target`.
    fn dir(&self) -> PathBuf {
        self.daemon.home().parent().unwrap().canonicalize().unwrap()
    }

    fn state(&self) -> State {
        DaemonClient::connect(&self.daemon.home()).unwrap().state(None).unwrap().unwrap()
    }

    /// Each placeholder with its value: `{dir}`, and the ids `{source:LAST_PART_OF_PATH}`, `{target:NAME}`,
    /// `{checkpoint:SEQ}` and `{node:NAME}`. The first node is `{node}`.
    fn names(&self) -> Vec<(String, String)> {
        let state = self.state();
        let first = state.nodes.values().min_by_key(|n| n.joined_ms).unwrap();
        let mut all = vec![("{dir}".into(), self.dir().display().to_string()), ("{node}".into(), first.id.to_string())];
        let mut add = |kind: &str, name: &str, id: String| all.push((format!("{{{kind}:{name}}}"), id));
        for s in state.sources_ever() {
            add("source", String::from_utf8_lossy(&s.path).rsplit('/').next().unwrap(), s.id.to_string());
        }
        state.targets.values().for_each(|t| add("target", &t.name, t.id.to_string()));
        state.checkpoints.values().for_each(|c| add("checkpoint", &c.seq.to_string(), c.id.to_string()));
        state.nodes.values().for_each(|n| add("node", &n.name, n.id.to_string()));
        all
    }

    /// Replaces placeholders by their values.
    fn fill(&self, text: &str) -> String {
        self.names().iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    /// Runs a command with `--json`.
    fn run(&self, line: Line) -> Output {
        let args: Vec<_> = self.fill(line).split(' ').map(|a| a.replace('␣', " ").replace("''", "")).collect();
        self.daemon.run(&std::iter::once("--json").chain(args.iter().map(String::as_str)).collect::<Vec<_>>())
    }

    /// Sends a request. Its `If-Match` is the current ETag of the path, or of the parent for a part such as `allow` or
    /// `tags`.
    fn send(&self, (request, body): &Request) -> Answer {
        let (method, path) = request.split_once(' ').unwrap();
        let path = format!("/api/v1{}", self.fill(path));
        let record = if method == "POST" || path.ends_with("/tags") { path.rsplit_once('/').unwrap().0 } else { &path };
        let (seen, bearer) = (self.daemon.get(&self.token, record), bearer(&self.token));
        let mut headers = vec![("Authorization", bearer.as_str())];
        headers.extend(seen.header("etag").map(|etag| ("If-Match", etag)));
        let body = (!body.is_null()).then(|| self.fill(&body.to_string()));
        self.daemon.send(method, &path, &headers, body.as_deref())
    }
}

struct Parity {
    cli: Side,
    rest: Side,
    /// Picks the part of a zone that is compared. It leaves out times, and orders nothing by id.
    subject: fn(&Side) -> Value,
}

impl Parity {
    fn new(subject: fn(&Side) -> Value) -> Self {
        Self { cli: Side::new(), rest: Side::new(), subject }
    }

    /// Runs a command in both zones. It must succeed.
    #[track_caller]
    fn prepare(&self, line: Line) {
        for side in [&self.cli, &self.rest] {
            let done = side.run(line);
            assert!(done.status.success(), "{line}: {}", text(&done));
        }
    }

    /// Changes the files in the folder of each zone.
    fn files(&self, change: impl Fn(&Path)) {
        [&self.cli, &self.rest].iter().for_each(|side| change(&side.dir()));
    }

    /// The subject's state with placeholders. It must be the same in both zones.
    #[track_caller]
    fn state(&self, after: &str) -> Value {
        let [cli, rest] = [&self.cli, &self.rest].map(|side| {
            let text = (self.subject)(side).to_string();
            side.names().iter().fold(text, |text, (name, value)| text.replace(value, name))
        });
        assert_eq!(cli, rest, "the states of command line (left) and REST (right) differ after: {after}");
        serde_json::from_str(&cli).unwrap()
    }

    /// Both fronts take the request, and leave the same state, which is returned.
    #[track_caller]
    fn accepts(&self, line: Line, request: Request) -> Value {
        let (done, answer) = (self.cli.run(line), self.rest.send(&request));
        assert!(done.status.success(), "{line}: {}", text(&done));
        assert!(answer.status < 300, "{request:?}: {}", String::from_utf8_lossy(&answer.body));
        self.state(line)
    }

    /// Both fronts refuse the request, and change nothing. The command ends with this exit code and error number. REST
    /// answers with this status, error number and pointer; `""` is no pointer.
    #[track_caller]
    fn refuses(&self, line: Line, exit_number: (i32, u16), request: Request, problem: (u16, u16, &str)) {
        let before = self.state("the request before");
        let (done, answer) = (self.cli.run(line), self.rest.send(&request));
        let (exit, number) = exit_number;
        let ended = (done.status.code(), last_json(&done)["code"].clone());
        assert_eq!(ended, (Some(exit), format!("ZW-{number}").into()), "{line}: {}", text(&done));
        let (status, number, pointer) = problem;
        let body = answer.problem(status, number);
        assert_eq!(body["errors"][0]["pointer"].as_str().unwrap_or_default(), pointer, "{request:?}: {body}");
        assert_eq!(self.state(line), before, "{line} was refused, and changed the state");
    }
}
