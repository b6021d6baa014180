use std::fs;

use zoneward_sectors::ids::SourceId;
use zoneward_zone::home::files;

use super::*;

struct Fixture {
    dir: tempfile::TempDir,
    source: Source,
}

impl Fixture {
    fn new(reading: ReadOptions) -> Self {
        let dir = tempfile::tempdir().unwrap();
        for d in ["home", "data"] {
            fs::create_dir(dir.path().join(d)).unwrap();
        }
        let source = Source {
            reading,
            ..Source::new(SourceId([7; 16]), dir.path().join("data").into_os_string().into_vec(), Vec::new())
        };
        allowed::allow(&dir.path().join("home"), source.id, &source.reading).unwrap();
        Self { dir, source }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn ready(&self, stop: bool) -> Result<PreparedFolder, ZoneError> {
        let home = self.path("home");
        let host = HookHost { home: &home, node: "attic" };
        make_ready(host, &self.source, self.path("data"), &AtomicBool::new(stop))
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }
}

/// Commands that write down what they are told, in `log` beside the source.
fn hooks(before: &str) -> ReadOptions {
    let log =
        r#"echo "$ZONEWARD_HOOK $ZONEWARD_OUTCOME $ZONEWARD_NODE $ZONEWARD_SOURCE_ID" >> "$ZONEWARD_SOURCE/../log""#;
    ReadOptions {
        before: Some(format!("{log}; {before}")),
        after: Some(log.into()),
        snapshot: SnapshotKind::Off,
        ..ReadOptions::default()
    }
}

const ID: &str = "07070707070707070707070707070707";

#[test]
fn a_source_is_read_between_its_commands() {
    let place = Fixture::new(hooks("true"));
    let mut ready = place.ready(false).unwrap();
    assert_eq!((ready.root.clone(), ready.clones), (place.path("data"), CloneUse::Never));
    assert_eq!(place.log(), format!("before  attic {ID}\n"));
    ready.end(HookOutcome::Read);
    ready.end(HookOutcome::Failed);
    drop(ready);
    assert_eq!(place.log(), format!("before  attic {ID}\nafter read attic {ID}\n"), "once, whatever comes later");
}

#[test]
fn a_missed_command_runs_once_though_several_sweep_at_once() {
    let place = Fixture::new(hooks("true"));
    let home = place.path("home");
    let ready = place.ready(false).unwrap();
    let record = fs::read_dir(files::SOURCE_SNAPSHOTS.path(&home)).unwrap().next().unwrap().unwrap().path();
    let bytes = fs::read(&record).unwrap();
    drop(ready);
    fs::write(record, bytes).unwrap();
    fs::remove_file(place.path("log")).unwrap();
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(|| assert_eq!(snapshot::sweep(&home), [""; 0])))));
    assert_eq!(place.log(), format!("after failed attic {ID}\n"));
}

#[ignore = "slow"]
#[test]
fn the_command_after_runs_whatever_happens() {
    let place = Fixture::new(hooks("echo no room >&2; exit 9"));
    let e = place.ready(false).unwrap_err();
    assert!(matches!(&e, ZoneError::Hook { what: "before", .. }), "{e:?}");
    assert!(e.to_string().ends_with("failed: it exited with code 9: no room"), "{e}");
    assert_eq!(place.log(), format!("before  attic {ID}\nafter failed attic {ID}\n"));
    // The source's reader panics or returns early.
    let place = Fixture::new(hooks("true"));
    drop(place.ready(false).unwrap());
    assert!(place.log().ends_with(&format!("after failed attic {ID}\n")));
    let place = Fixture::new(hooks("sleep 60"));
    assert!(matches!(place.ready(true), Err(ZoneError::Interrupted)));
    assert!(place.log().ends_with(&format!("after failed attic {ID}\n")));
    let limit = Fixture::new(ReadOptions { limit_s: 5, ..hooks("sleep 60") });
    let e = limit.ready(false).unwrap_err();
    assert!(e.to_string().contains("took longer than 5 s"), "{e}");
    assert!(limit.log().ends_with(&format!("after failed attic {ID}\n")));
    let after = Fixture::new(ReadOptions { after: Some("exit 3".into()), ..hooks("true") });
    let mut ready = after.ready(false).unwrap();
    ready.end(HookOutcome::Read);
    assert_eq!(ready.failed, 1);
    assert_eq!(ready.notes, ["its --after command failed: it exited with code 3"]);
}

#[test]
fn a_command_that_this_node_did_not_allow_does_not_run() {
    let mut place = Fixture::new(hooks("true"));
    let never = place.path("never");
    place.source.reading.after = Some(format!("touch {}", never.display()));
    let e = place.ready(false).unwrap_err();
    assert!(matches!(&e, ZoneError::NotAllowed { what: "after", .. }), "{e:?}");
    assert_eq!((place.log(), never.exists()), (String::new(), false), "not even the one before, which is allowed");
}

#[test]
fn a_snapshot_command_names_the_folder_to_read() {
    let of = |text: &str| {
        let place = Fixture::new(ReadOptions {
            snapshot: SnapshotKind::Command,
            snapshot_command: Some(text.into()),
            ..hooks("true")
        });
        let ready = place.ready(false);
        (place, ready)
    };
    let (place, ready) =
        of(r#"cp -r "$ZONEWARD_SOURCE" "$ZONEWARD_SOURCE/../shot"; echo made; echo "$ZONEWARD_SOURCE/../shot""#);
    let mut ready = ready.unwrap();
    assert_eq!(ready.root, place.path("data/../shot"));
    // It is read until the end, and removing it is for the command after.
    assert!(!place.log().contains("after"));
    ready.end(HookOutcome::Read);
    assert!(place.log().contains("after read"));
    for bad in ["echo relative/path", "true", "exit 1"] {
        let (place, ready) = of(bad);
        assert!(matches!(ready, Err(ZoneError::Hook { .. })), "{bad}");
        assert!(place.log().contains("after failed"), "{bad}");
    }
}

#[test]
fn an_unavailable_snapshot_fails_the_source_unless_its_kind_is_auto() {
    // Where tests run there may be anything; `/proc` is neither of these.
    let here = |kind| {
        let mut place = Fixture::new(ReadOptions { snapshot: kind, ..hooks("true") });
        place.source.one_file_system = true;
        let home = place.path("home");
        let host = HookHost { home: &home, node: "attic" };
        let ready = make_ready(host, &place.source, "/proc/sys".into(), &AtomicBool::new(false));
        ready.map(|mut r| {
            r.end(HookOutcome::Read);
            (r.notes.clone(), r.root.clone())
        })
    };
    assert_eq!(here(SnapshotKind::Auto).unwrap_or_default().1, PathBuf::from("/proc/sys"));
    for kind in [SnapshotKind::Btrfs, SnapshotKind::Zfs, SnapshotKind::Lvm, SnapshotKind::Reflink] {
        assert!(matches!(here(kind), Err(ZoneError::Snapshot { .. })), "{kind:?}");
    }
}
