//! Backups that begin because stored data was lost.

use super::*;

/// A checkpoint of source 1 in one sector, whose only copy is on target 1.
fn backed_up(state: &mut State) {
    let (target, sector, copy) = (TargetId([1; 16]), SectorId([1; 16]), CopyId([1; 16]));
    let (checkpoint, source, layer) = (CheckpointId([1; 16]), SourceId([1; 16]), LayerId([1; 16]));
    let part = LayerPart { sector, part: 0, offset: 0, length: 100, entries: 3 };
    for command in [
        Command::AddTarget {
            target,
            name: "t".into(),
            url: "file:///t".into(),
            alias: ZoneAlias([1; 16]),
            domain: None,
            credentials: None,
        },
        Command::Reach { targets: [target].into() },
        Command::OpenCheckpoint {
            checkpoint,
            checkpoint_kind: CheckpointKind::Full,
            sources: vec![source],
            allow_empty: false,
        },
        Command::OpenLayer { layer, checkpoint, source, full: true },
        Command::OpenSector {
            sector,
            checkpoint,
            class_log2: 31,
            system: false,
            copies_wanted: 1,
            targets: Default::default(),
            assigned: Default::default(),
            min_priority: 0,
            write_only: false,
            form: None,
        },
        Command::OpenCopy {
            copy,
            sector,
            target,
            alias: ZoneAlias([1; 16]),
            header: "aGVhZGVy".into(),
            header_hash: Digest([1; 32]),
            sealed_dek: "ZGVr".into(),
            relayed: None,
        },
        Command::SealSector {
            sector,
            raw_id: Digest([1; 32]),
            raw_len: 900,
            tar_len: 1000,
            index: (800, 100),
            seek_table: (850, 50),
            entries: 3,
            parts: vec![(layer, part)],
            refs: Default::default(),
            copy,
            stored_len: 9000,
            stored_id: Some(Digest([2; 32])),
        },
        Command::FinishTask {
            checkpoint,
            source,
            stats: Default::default(),
            warnings: Vec::new(),
            ground: None,
            entries: 3,
        },
        Command::StoreCheckpoint { checkpoint },
    ] {
        at(state, DAY, &command);
    }
}

#[test]
fn lost_data_is_backed_up_again_once_where_allowed() {
    let mut state = zone();
    backed_up(&mut state);
    let none = BTreeSet::new();
    assert_eq!(repair(&state, &idle(), &none), None, "nothing is gone");
    let lost = Command::MarkCopy { copy: CopyId([1; 16]), state: CopyState::Lost };
    at(&mut state, DAY, &lost);
    let due = repair(&state, &idle(), &none).unwrap();
    assert_eq!((&due.sources[..], due.gone.len()), (&[SourceId([1; 16])][..], 1));
    assert_eq!(repair(&state, &idle(), &due.gone), None, "it was tried");
    assert_eq!(repair(&state, &BTreeMap::new(), &none), None, "nobody is there who could read it");
    let poor = [(n(1), MachineLoad { on_battery: Some(true), ..MachineLoad::default() })].into();
    assert_eq!(repair(&state, &poor, &none).is_some(), state.policy.conditions.on_battery);
    let but = |change: &dyn Fn(&mut State)| {
        let mut other = state.clone();
        change(&mut other);
        repair(&other, &idle(), &none)
    };
    let rests = put("daily", |s| s.paused = true);
    assert_eq!(but(&|s| at(s, DAY, &rests)), None, "who paused the schedule wants no checkpoints");
    let others = put("daily", |s| s.sources = vec![SourceId([2; 16])]);
    assert_eq!(but(&|s| at(s, DAY, &others)), None, "no schedule has the source");
    let away = Command::Reach { targets: Default::default() };
    assert_eq!(but(&|s| at(s, DAY, &away)), None, "no target could take it");
    let running = Command::OpenCheckpoint {
        checkpoint: CheckpointId([2; 16]),
        checkpoint_kind: CheckpointKind::Incremental,
        sources: vec![SourceId([1; 16])],
        allow_empty: false,
    };
    assert_eq!(but(&|s| at(s, DAY, &running)), None, "one is being made already");
}
