//! Draws a history from a seed.
//!
//! Each seed switches on only a few features, so that those meet often. Paths come from a few names, so that they
//! collide and nest. The generator only guesses which files and sources exist: the program may refuse any step.

use serde::{Deserialize, Serialize};
use zoneward_support::dice::Dice;

use crate::history::{
    Action, CACHE_TAG, Cut, Edit, FIRST_NODE, History, IGNORE_FILE, IMAGE, MARKER, NODES, NodeEvent, ROTATING, Step,
    TIME_ZONES, TargetEvent, node_of,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
pub enum Feature {
    Nested,
    Patterns,
    Filters,
    WriteOnly,
    Restricted,
    Continuous,
    Moves,
    Imports,
    RemovedSources,
    HardLinks,
    Images,
    BackupKinds,
    Policies,
    TimeZones,
    Forgetting,
    Prunes,
    Erasures,
    Rollbacks,
    RestoresInPlace,
    Interruptions,
    Rotation,
    AbsentTargets,
    FullTargets,
    SlowTargets,
    LostTargets,
    StoppedNodes,
    TravellingNodes,
    RemovedNodes,
    Recoveries,
}

const STEPS: usize = 40;
const FOLDERS: [&str; 6] = ["home", "home/ann", "home/ann/films", "home/ben", "srv", "srv/films"];
const NEW_FOLDERS: [&str; 4] = ["home/ann/new", "home/new", "srv/new", "new"];
const FILES: [&str; 3] = ["note.txt", "list.txt", "run.log"];
const POLICIES: [&str; 7] = [
    "--keep-last 1",
    "--keep-last 3 --keep-tag keep",
    "--keep-daily 2",
    "--keep-daily 3 --keep-weekly 2",
    "--keep-last 1 --keep-monthly 2 --keep-yearly 2",
    "--keep-hourly 2 --keep-daily 4",
    "--keep-within 3d",
];

/// The history of a seed. It has the `required` features beside those that the seed chooses.
pub fn history(seed: u64, required: &[Feature]) -> History {
    let mut dice = Dice(seed);
    let mut features = required.to_vec();
    let count = 4 + dice.below(6);
    while features.len() < count {
        features.extend(dice.pick(<Feature as clap::ValueEnum>::value_variants()).filter(|it| !features.contains(it)));
    }
    let init = match dice.below(3) {
        0 => Vec::new(),
        _ => vec!["--sector-min".to_owned(), "16KiB".to_owned()],
    };
    let mut draw = Draw {
        dice,
        features,
        steps: Vec::new(),
        feature: None,
        nodes: vec![FIRST_NODE.to_owned()],
        targets: vec!["a".to_owned()],
        sources: Vec::new(),
        files: Vec::new(),
        patterns: Vec::new(),
    };
    draw.set_up();
    let len = draw.steps.len() + STEPS;
    while draw.steps.len() < len {
        draw.next();
    }
    History { init, steps: draw.steps, has_ending: true, has_samples: true }
}

struct Draw {
    dice: Dice,
    features: Vec<Feature>,
    steps: Vec<Step>,
    /// The feature whose steps are being drawn.
    feature: Option<Feature>,
    nodes: Vec<String>,
    /// The permanent targets.
    targets: Vec<String>,
    sources: Vec<String>,
    files: Vec<String>,
    /// Each with its source.
    patterns: Vec<(String, String)>,
}

fn pick<T: ToString>(dice: &mut Dice, of: &[T]) -> String {
    of.get(dice.below(of.len())).map(T::to_string).unwrap_or_default()
}

fn is_within(path: &str, folder: &str) -> bool {
    std::path::Path::new(path).starts_with(folder)
}

impl Draw {
    fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn has_any(&self, features: &[Feature]) -> bool {
        features.iter().any(|feature| self.has(*feature))
    }

    fn push(&mut self, action: Action) {
        self.steps.push(Step { feature: self.feature, action });
    }

    fn run(&mut self, node: &str, line: &str) {
        self.push(Action::command(node, line));
    }

    fn run_for(&mut self, path: &str, line: &str) {
        self.run(node_of(path), line);
    }

    /// Like [`Self::run`], for a long command, which may be interrupted.
    fn run_long(&mut self, node: &str, line: &str) {
        let mut action = Action::command(node, line);
        if let Action::Command { cut, .. } = &mut action
            && self.has(Feature::Interruptions)
            && self.dice.one_in(3)
        {
            *cut = Some(self.cut());
        }
        self.push(action);
    }

    fn cut(&mut self) -> Cut {
        let most = if self.dice.one_in(2) { 9 } else { 30 };
        Cut { at: 1 + self.dice.below(most), is_logged: self.dice.one_in(2) }
    }

    fn one_of(&mut self, of: &[&str]) -> String {
        pick(&mut self.dice, of)
    }

    fn node(&mut self) -> String {
        pick(&mut self.dice, &self.nodes)
    }

    fn other_node(&mut self) -> String {
        pick(&mut self.dice, &self.nodes[1..])
    }

    fn source(&mut self) -> String {
        pick(&mut self.dice, &self.sources)
    }

    fn target(&mut self) -> String {
        pick(&mut self.dice, &self.targets)
    }

    fn file(&mut self) -> String {
        pick(&mut self.dice, &self.files)
    }

    /// A folder in a source, or the source itself.
    fn folder(&mut self) -> String {
        let source = self.source();
        let mut folders = Vec::from_iter(FOLDERS.map(|folder| format!("{}/{folder}", node_of(&source))));
        folders.retain(|folder| is_within(folder, &source));
        folders.push(source);
        pick(&mut self.dice, &folders)
    }

    fn set_up(&mut self) {
        use Feature::*;
        let needs_second = self.has_any(&[Restricted, AbsentTargets, LostTargets, FullTargets, SlowTargets]);
        if needs_second || self.dice.one_in(3) {
            self.add_target();
        }
        if self.has(Rotation) {
            self.feature = Some(Rotation);
            for disk in ROTATING {
                self.run(FIRST_NODE, &format!("target add @targets/{disk} --name {disk} --domain office"));
                self.run(FIRST_NODE, &format!("target set {disk} --swap-every 7d"));
            }
            self.push(Action::Swap);
            self.feature = None;
        }
        if self.has_any(&[StoppedNodes, TravellingNodes, RemovedNodes]) {
            for node in &NODES[1..2 + self.dice.below(2)] {
                self.push(Action::Node((*node).to_owned(), NodeEvent::Join));
                self.nodes.push((*node).to_owned());
            }
        }
        for node in self.nodes.clone() {
            self.add_source(&format!("{node}/home"));
        }
        if self.has(Moves) || self.dice.one_in(3) {
            self.add_source("nas/srv");
        }
        for _ in 0..3 {
            self.write();
        }
        // These matter most if the first backup has them already.
        for feature in [Nested, Patterns, Filters, WriteOnly, Restricted, Continuous, HardLinks, Images, Policies] {
            if self.has(feature) && !self.dice.one_in(4) {
                self.use_feature(feature);
            }
        }
        for node in self.nodes.clone() {
            self.run_long(&node, "backup @@");
        }
    }

    fn add_target(&mut self) {
        if let Some(name) = ["b", "c"].into_iter().find(|name| !self.targets.iter().any(|it| it == name)) {
            self.run(FIRST_NODE, &format!("target add @targets/{name} --name {name} --domain site/{name}"));
            self.targets.push(name.to_owned());
        }
    }

    fn add_source(&mut self, path: &str) {
        self.write_in(path);
        self.run_for(path, &format!("source add @{path}"));
        if !self.sources.iter().any(|known| known == path) {
            self.sources.push(path.to_owned());
        }
    }

    fn write(&mut self) {
        let folder = self.folder();
        self.write_in(&folder);
    }

    fn write_in(&mut self, folder: &str) {
        let path = format!("{folder}/{}", self.one_of(&FILES));
        let len = [300, 6000, 40_000][self.dice.below(3)];
        self.write_file(path, len);
    }

    fn write_file(&mut self, path: String, len: usize) {
        if !self.files.contains(&path) {
            self.files.push(path.clone());
        }
        self.push(Action::Edit(Edit::Write { path, len }));
    }

    fn delete(&mut self) {
        let path = self.file();
        if self.files.len() > 3 {
            self.files.retain(|file| *file != path);
            self.push(Action::Edit(Edit::Delete { path }));
        }
    }

    fn wait(&mut self) {
        let hours = [2, 7, 13, 24, 24, 24, 30, 4 * 24, 8 * 24, 35 * 24][self.dice.below(10)];
        self.push(Action::Wait { hours });
    }

    fn back_up(&mut self, options: &str) {
        let source = self.source();
        let what = if self.dice.one_in(2) { "@@".to_owned() } else { format!("@{source}") };
        self.run_long(node_of(&source), &format!("backup {what} {options}"));
    }

    fn next(&mut self) {
        self.feature = None;
        match self.dice.below(20) {
            0..2 => self.write(),
            2 => self.delete(),
            3..5 => self.wait(),
            5..7 => self.back_up(""),
            7..10 => {
                self.write();
                self.wait();
                self.back_up("");
            }
            _ => {
                if let Some(feature) = self.dice.pick(&self.features) {
                    self.use_feature(feature);
                }
            }
        }
    }

    fn use_feature(&mut self, feature: Feature) {
        self.feature = Some(feature);
        let source = self.source();
        let node = node_of(&source).to_owned();
        let nth = self.dice.below(12);
        match feature {
            Feature::Nested => {
                let folder = self.one_of(&FOLDERS[1..4]);
                self.add_source(&format!("{node}/{folder}"));
            }
            Feature::Patterns => self.change_patterns(&source),
            Feature::Filters => self.change_filters(&source),
            Feature::WriteOnly => match self.dice.below(6) {
                0 => self.set(&source, "--zone-readable"),
                1 => self.run(&node, &format!("source forget-keys @{source}")),
                _ => self.set(&source, "--write-only"),
            },
            Feature::Restricted => {
                let to_one = format!("--target {}", self.target());
                let copies = format!("--copies {}", 1 + self.dice.below(3));
                let options =
                    self.one_of(&[&to_one, &to_one, "--target all", &copies, "--priority 10", "--priority -20"]);
                self.set(&source, &options);
            }
            Feature::Continuous => self.record(&source),
            Feature::Moves => self.move_folder(&source),
            Feature::Imports => {
                self.write_in(&format!("{node}/dump"));
                self.run(&node, &format!("source import @{node}/old @{node}/dump --apply"));
            }
            Feature::RemovedSources if self.sources.len() > 1 && self.dice.one_in(2) => {
                self.run(&node, &format!("source remove @{source}"));
                self.sources.retain(|known| *known != source);
            }
            Feature::RemovedSources => {
                let folder = self.one_of(&["home", "srv"]);
                self.add_source(&format!("{node}/{folder}"));
            }
            Feature::HardLinks => self.link(),
            Feature::Images => self.change_image(),
            Feature::BackupKinds => match self.dice.below(5) {
                0 => self.run_long(&node, "backup --synthetic"),
                n => self.back_up(["--full", "--differential", "--tag keep", "--allow-empty"][n - 1]),
            },
            Feature::Policies => self.change_policy(&source),
            Feature::TimeZones => {
                for _ in 0..2 {
                    let zone = self.one_of(&TIME_ZONES);
                    self.push(Action::Node(node.clone(), NodeEvent::SetTimeZone(zone)));
                    let hours = 3 + self.dice.below(18) as u64;
                    self.push(Action::Wait { hours });
                    self.run(&node, "backup @@");
                }
            }
            Feature::Forgetting => self.forget(&source, nth),
            Feature::Prunes => {
                if self.dice.one_in(2) {
                    self.run(FIRST_NODE, &format!("forget #{nth} --apply --now"));
                }
                self.prune();
            }
            Feature::Erasures => self.erase(),
            Feature::Rollbacks => self.roll_back(&node, nth),
            Feature::RestoresInPlace => {
                let option = self.one_of(&["", "--delete"]);
                self.run(&node, &format!("restore #{nth} @{source} --in-place {option}"));
            }
            Feature::Interruptions if self.dice.one_in(5) => self.run(&node, "backup --stop"),
            Feature::Interruptions => self.interrupt(&node),
            Feature::Rotation => {
                self.push(Action::Swap);
                self.back_up("");
            }
            Feature::AbsentTargets | Feature::FullTargets | Feature::SlowTargets => self.disturb_target(feature),
            Feature::LostTargets => self.lose_target(),
            Feature::StoppedNodes | Feature::TravellingNodes | Feature::RemovedNodes => self.disturb_node(feature),
            Feature::Recoveries if self.dice.one_in(5) => self.run(FIRST_NODE, "prune --unreferenced --apply"),
            Feature::Recoveries => {
                let event = if self.dice.one_in(3) { TargetEvent::Recover } else { TargetEvent::Rehearse };
                let is_disk = self.has(Feature::Rotation) && self.dice.one_in(2);
                let target = if is_disk { self.one_of(&ROTATING) } else { self.target() };
                self.push(Action::Target(target, event));
            }
        }
        self.feature = None;
    }

    fn set(&mut self, source: &str, options: &str) {
        self.run_for(source, &format!("source set @{source} {options}"));
    }

    fn change_patterns(&mut self, source: &str) {
        if !self.patterns.is_empty() && self.dice.one_in(2) {
            let (source, pattern) = self.patterns.swap_remove(self.dice.below(self.patterns.len()));
            return self.set(&source, &format!("--no-exclude {pattern}"));
        }
        // A source that still excludes something does not show that a pattern was lifted.
        if self.patterns.is_empty() && self.dice.one_in(2) {
            self.write_file(format!("{source}/scratch.tmp"), 300);
            self.set(source, "--also-exclude *.tmp");
        }
        // A pattern matters only if it matches something.
        let inside = Vec::from_iter(self.files.iter().filter(|file| is_within(file, source)));
        let file = pick(&mut self.dice, &inside);
        let names = Vec::from_iter(file.get(source.len() + 1..).unwrap_or("films").split('/'));
        let pattern = match self.dice.below(6) {
            0 if !file.is_empty() => format!("@{file}"),
            1 => "*.log".to_owned(),
            _ => pick(&mut self.dice, &names),
        };
        let option = if self.dice.one_in(5) { "--exclude" } else { "--also-exclude" };
        self.set(source, &format!("{option} {pattern}"));
        self.patterns.push((source.to_owned(), pattern));
    }

    fn change_filters(&mut self, source: &str) {
        let (name, option) = match self.dice.below(5) {
            0 => (MARKER, format!("--exclude-if-present {MARKER}")),
            1 => (CACHE_TAG, "--exclude-caches".to_owned()),
            2 => (IGNORE_FILE, format!("--ignore-file-name {IGNORE_FILE}")),
            3 => return self.set(source, "--exclude-larger-than 10K"),
            _ => return self.set(source, "--exclude-larger-than none --exclude-caches=no"),
        };
        self.set(source, &option);
        let path = format!("{}/{name}", self.folder());
        self.write_file(path, 0);
    }

    fn record(&mut self, source: &str) {
        let node = node_of(source);
        match self.dice.below(12) {
            0 => return self.set(source, "--continuous=no"),
            1 => return self.run(FIRST_NODE, "retention set --keep-moments 8d"),
            _ => {}
        }
        let first = Action::command(node, &format!("source set @{source} --continuous"));
        if !self.steps.iter().any(|step| step.action == first) {
            self.push(first);
            self.run(node, &format!("backup @{source}"));
        }
        self.write_in(source);
        self.push(Action::Node(node.to_owned(), NodeEvent::Record));
    }

    fn move_folder(&mut self, source: &str) {
        let node = node_of(source);
        let to = format!("{node}/{}", self.one_of(&NEW_FOLDERS));
        // A file or folder that is no source moves without a command.
        let from = if self.dice.one_in(4) { self.folder() } else { source.to_owned() };
        if node_of(&from) != node || is_within(&to, &from) || self.files.iter().any(|file| is_within(file, &to)) {
            return;
        }
        self.push(Action::Edit(Edit::Rename { from: from.clone(), to: to.clone() }));
        if self.sources.iter().any(|source| is_within(source, &from)) {
            self.run(node, &format!("source move @{from} @{to}"));
        }
        for path in self.sources.iter_mut().chain(&mut self.files).filter(|path| is_within(path, &from)) {
            path.replace_range(..from.len(), &to);
        }
    }

    fn link(&mut self) {
        let from = self.file();
        let to = format!("{}/link.txt", self.folder());
        if node_of(&from) == node_of(&to) && from != to {
            self.files.push(to.clone());
            self.push(Action::Edit(Edit::Link { from, to }));
        }
    }

    fn change_image(&mut self) {
        match self.files.iter().find(|file| file.ends_with(IMAGE)).cloned() {
            Some(path) => {
                let block = self.dice.below(8) as u64;
                self.push(Action::Edit(Edit::Patch { path, block }));
                self.back_up("");
            }
            None => {
                let path = format!("{}/{IMAGE}", self.folder());
                self.write_file(path, 0);
            }
        }
    }

    fn change_policy(&mut self, source: &str) {
        let policy = self.one_of(&POLICIES);
        let line = match self.dice.below(12) {
            0 => "retention clear".to_owned(),
            1 => format!("retention set --source @{source} {}", self.one_of(&["--keep-all", "--inherit"])),
            2 | 3 => format!("retention set --source @{source} {policy}"),
            4 => format!("tag #{} --add keep", self.dice.below(12)),
            5 => format!("retention set {policy} --grace 3d --owner"),
            6 => "forget --apply --owner".to_owned(),
            _ => format!("retention set {policy} --prune {}", self.one_of(&["auto", "auto", "off"])),
        };
        self.run(FIRST_NODE, &line);
    }

    fn forget(&mut self, source: &str, nth: usize) {
        let scope = if self.dice.one_in(3) { format!("--source @{source}") } else { String::new() };
        let line = match self.dice.below(5) {
            0 => format!("undelete !{nth} {scope}"),
            1 => format!("forget #{nth} {scope} --apply --now"),
            _ => format!("forget #{nth} {scope} --apply --owner"),
        };
        self.run_for(source, &line);
    }

    fn prune(&mut self) {
        let node = self.node();
        let waste = self.one_of(&["--max-waste 0", "--max-waste 0", ""]);
        let key = if self.has(Feature::WriteOnly) { self.one_of(&["--with-owner-key", ""]) } else { String::new() };
        self.run_long(&node, &format!("prune --apply --owner {waste} {key}"));
    }

    fn erase(&mut self) {
        let linked = self.steps.iter().rev().find_map(|step| match &step.action {
            Action::Edit(Edit::Link { from, to }) => Some([from.clone(), to.clone()]),
            _ => None,
        });
        let path = match linked {
            Some(names) if self.dice.one_in(2) => pick(&mut self.dice, &names),
            _ if self.dice.one_in(4) => self.folder(),
            _ => self.file(),
        };
        match self.dice.below(6) {
            0 => self.run(FIRST_NODE, "erase --undo"),
            1 => self.run(FIRST_NODE, "erase --status"),
            2 | 3 => self.run_for(&path, &format!("erase @{path} --apply")),
            _ => self.run_long(node_of(&path), &format!("erase @{path} --apply --now")),
        }
    }

    fn roll_back(&mut self, node: &str, nth: usize) {
        self.run_long(node, &format!("rollback #{nth} --apply"));
        if self.has(Feature::Interruptions) {
            self.run(node, "rollback --apply");
        }
        if self.dice.one_in(3) {
            self.write();
        }
        if self.dice.one_in(4) {
            self.run(node, "rollback --undo --apply");
        }
        if !self.dice.one_in(4) {
            self.run(node, "rollback --release --apply");
        }
    }

    fn interrupt(&mut self, node: &str) {
        self.write_in(&format!("{node}/home"));
        let cut = Some(self.cut());
        self.push(Action::Command { node: node.to_owned(), args: vec!["backup".to_owned(), "@@".to_owned()], cut });
    }

    fn disturb_target(&mut self, feature: Feature) {
        let target = self.target();
        let event = match feature {
            _ if self.dice.one_in(3) => TargetEvent::Repair,
            Feature::FullTargets if self.dice.one_in(4) => {
                let quota = self.one_of(&["200KiB", "1TiB"]);
                return self.run(FIRST_NODE, &format!("target set {target} --quota {quota}"));
            }
            Feature::FullTargets => TargetEvent::Fill { spare: [0, 30_000, 100_000][self.dice.below(3)] },
            Feature::SlowTargets => TargetEvent::Throttle,
            _ if self.dice.one_in(3) => {
                let verb = self.one_of(&["pause", "resume"]);
                return self.run(FIRST_NODE, &format!("target {verb} {target}"));
            }
            _ => TargetEvent::Unplug,
        };
        self.push(Action::Target(target, event));
    }

    fn lose_target(&mut self) {
        if self.targets.len() < 2 || self.dice.one_in(3) {
            return self.add_target();
        }
        let target = self.target();
        if self.dice.one_in(2) {
            self.run_long(FIRST_NODE, &format!("target evacuate {target}"));
            self.back_up("");
            self.run(FIRST_NODE, &format!("target remove {target}"));
        } else {
            self.push(Action::Target(target.clone(), TargetEvent::Destroy));
            if self.dice.one_in(2) {
                self.run(FIRST_NODE, &format!("target remove {target} --lose-copies"));
            }
        }
    }

    fn disturb_node(&mut self, feature: Feature) {
        let node = self.other_node();
        let event = |event| Action::Node(node.clone(), event);
        if self.dice.one_in(3) {
            return self.push(event(NodeEvent::Return));
        }
        if feature == Feature::TravellingNodes {
            self.push(event(NodeEvent::Leave));
            self.write_in(&format!("{node}/home"));
            self.run(&node, "backup @@");
            if self.dice.one_in(2) {
                self.push(Action::Node(FIRST_NODE.to_owned(), NodeEvent::Import));
            }
            return;
        }
        if self.dice.one_in(2) {
            self.interrupt(&node);
        }
        self.push(event(NodeEvent::Stop));
        match self.dice.below(3) {
            0 => self.run(FIRST_NODE, &format!("node mark-faulty {node}")),
            1 => self.run(FIRST_NODE, &format!("node excuse {node}")),
            _ => {}
        }
        if feature == Feature::RemovedNodes && self.dice.one_in(2) {
            self.push(event(NodeEvent::Remove));
        }
    }
}
