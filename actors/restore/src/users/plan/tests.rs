use zoneward_base::message::Text;
use zoneward_model::records::CheckpointKind;
use zoneward_model::records::users::UserKey;

use super::*;

fn offered(source: Source) -> OfferedSource {
    OfferedSource { name: source.path.clone(), source, files: 2, bytes: 1000 }
}

fn source(n: u8, path: &Path, priority: i32, copies: Option<u8>) -> Source {
    Source {
        priority,
        copies,
        excludes: vec!["*.tmp".into()],
        exclude_caches: true,
        added_ms: 9,
        last_entries: 9,
        reading: ReadOptions { before: Some("evil".into()), ..ReadOptions::default() },
        ..Source::new(SourceId([n; 16]), path.as_os_str().as_encoded_bytes().to_vec(), vec![NodeId([9; 16])])
    }
}

fn user(name: &str, rights: Rights) -> User {
    let sources = Default::default();
    User { id: UserId([1; 16]), name: name.into(), added_ms: 1, sources, rights, locked: false, key: None }
}

fn schedule(sources: &[u8]) -> Schedule {
    Schedule {
        drill: None,
        together: false,
        cron: "0 3 * * *".into(),
        time_zone: None,
        window: None,
        sources: sources.iter().map(|n| SourceId([*n; 16])).collect(),
        checkpoint_kind: CheckpointKind::Incremental,
        idle_wait_min: 0,
        paused: false,
        since_ms: 5,
        begun_ms: 5,
    }
}

const HAD: Rights = Rights { priority_max: 20, copies_max: 3, quota_bytes: None };

/// The offer of a user with wide rights, a folder and a share.
fn brought(dir: &Path) -> ExportOffer {
    ExportOffer {
        zone: ZoneId([3; 16]),
        user: user("ann", HAD),
        fingerprint: Digest([3; 32]),
        checkpoint: CheckpointId([4; 16]),
        tags: Default::default(),
        sources: vec![
            offered(source(1, &dir.join("docs"), 15, None)),
            offered(source(2, Path::new("dfs://media/ann"), -20, Some(2))),
        ],
        schedules: BTreeMap::from([("nightly".to_owned(), schedule(&[1, 2]))]),
    }
}

fn asked(dir: &Path) -> ImportOptions {
    ImportOptions { at: BTreeMap::from([(b"dfs://media/ann".to_vec(), dir.join("media"))]), ..ImportOptions::default() }
}

const NODE: NodeId = NodeId([7; 16]);

#[test]
fn an_import_with_equal_rights_keeps_all_but_machine_settings() {
    let dir = tempfile::tempdir().unwrap();
    let here = dir.path().canonicalize().unwrap();
    let asked = ImportOptions { grant: true, ..asked(&here) };
    let (plan, said) = plan(&State::default(), NODE, &brought(&here), &asked);
    assert_eq!((&said.clashes, &said.fewer), (&vec![], &vec![]));
    assert!(plan.new);
    assert_eq!(plan.granted.and(&HAD), plan.granted, "no right is lost");
    let [docs, media] = &plan.sources[..] else { panic!() };
    assert_eq!((docs.place(), media.place()), (here.join("docs"), here.join("media")));
    for (coming, was) in [(docs, 15), (media, -20)] {
        let s = &coming.source;
        assert_eq!((s.priority, &s.nodes, s.last_entries), (was, &vec![NODE], 0));
        assert!(s.exclude_caches && s.excludes == ["*.tmp"] && s.id != coming.held);
        assert_eq!(s.reading, ReadOptions::default(), "commands of another machine are not taken");
    }
    assert_eq!(plan.schedules["nightly"].sources, [docs.source.id, media.source.id]);
}

#[test]
fn an_import_reports_fewer_rights_and_lowers_settings_to_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut state = State::default();
    let few = Rights { priority_max: 3, copies_max: 1, quota_bytes: Some(1 << 20) };
    state.users.insert(UserId([1; 16]), user("ann", few));
    let (got, said) = plan(&state, NODE, &brought(dir.path()), &asked(dir.path()));
    assert_eq!((got.granted, got.new), (few, false));
    let all = Text::join(said.fewer.iter(), "; ");
    for part in [
        "up to 3: previously up to 20",
        "1 copies: previously",
        "1048576 bytes: previously unlimited",
        "priority changes from 15 to 3",
        "copies changes from 2 to 1",
    ] {
        assert!(all.english().contains(part), "{part}: {all}");
    }
    assert_eq!(said.clashes, Vec::<Text>::new());
    for s in &got.sources {
        assert_eq!(few.exceeded(&s.source), None);
    }
    // More space than there is for their data is no matter of settings.
    state.users.get_mut(&UserId([1; 16])).unwrap().rights.quota_bytes = Some(1999);
    let (_, said) = plan(&state, NODE, &brought(dir.path()), &asked(dir.path()));
    assert!(said.clashes[0].english().contains("2000 bytes"), "{said:?}");
}

#[test]
fn an_import_lists_all_obstacles_before_it_starts() {
    let dir = tempfile::tempdir().unwrap();
    let here = dir.path().canonicalize().unwrap();
    let mut state = State::default();
    let key = UserKey {
        fingerprint: Digest([8; 32]),
        public: String::new(),
        sign_public: String::new(),
        file: String::new(),
        signer: String::new(),
    };
    state.users.insert(UserId([1; 16]), User { locked: true, key: Some(key), ..user("ann", HAD) });
    state.policy.schedules.insert("nightly".into(), schedule(&[]));
    std::fs::write(here.join("docs"), "mine").unwrap();
    let mut offer = brought(&here);
    offer.sources.push(OfferedSource { files: 0, bytes: 0, ..offered(source(5, &here.join("none/x"), 0, None)) });
    offer.sources.push(OfferedSource { files: 0, bytes: 0, ..offered(source(6, &here.join("a"), 0, None)) });
    offer.sources.push(OfferedSource { files: 0, bytes: 0, ..offered(source(7, &here.join("b"), 0, None)) });
    offer.sources[4].source.excludes = vec!["[".into()];
    let at = [("b", "a/in"), ("unknown", "c")];
    let at = at.map(|(was, to)| (here.join(was).into_os_string().into_vec(), here.join(to)));
    let (got, said) = plan(&state, NODE, &offer, &ImportOptions { at: at.into(), ..ImportOptions::default() });
    let all = Text::join(said.clashes.iter(), "\n");
    for part in [
        "is locked in this zone",
        "has a different key",
        "already exists and will not be overwritten",
        "needs a path on this node: use --at dfs://media/ann=PATH",
        "does not exist: create it",
        "would be nested",
        "does not contain the source",
        "pattern",
    ] {
        assert!(all.english().contains(part), "{part}: {all}");
    }
    assert_eq!(got.schedules.keys().collect::<Vec<_>>(), ["nightly-ann"]);
    assert!(said.notes.iter().any(|n| n.english().contains("nightly-ann")), "{said:?}");
    // Another name is another person.
    let (got, said) =
        plan(&state, NODE, &offer, &ImportOptions { name: Some("ann2".into()), ..ImportOptions::default() });
    assert!(got.new && !Text::join(said.clashes.iter(), "\n").english().contains("locked"));
}
