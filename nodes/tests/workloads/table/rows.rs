//! The promises. Each begins with a zone that has one backup, and a live thing that holds the same.

use rustix::process::Signal;

use super::fixture::Fixture;
use crate::shell::{descendants, parent, signal};
use crate::support::{daemon, flip, flip_at, until};

pub type Row = fn(&Fixture<'_>);

pub const ROWS: [(&str, Row); 15] = [
    ("comes back from the kit and one target", comes_back_after_a_fire),
    ("is refused if emptied or exchanged", is_refused_if_emptied_or_exchanged),
    ("is not backed up until it is back", waits_until_it_is_back),
    ("raises the alarm at a sudden change", raises_the_alarm),
    ("runs on after a backup, a failure and a kill", runs_on),
    ("is unharmed by restores and drills", is_unharmed_by_restores),
    ("is read only where it was allowed", is_read_only_where_allowed),
    ("gets nothing from a removed device", gets_nothing_from_a_removed_device),
    ("has named whatever is left out", names_what_is_left_out),
    ("keeps its last copy, or says so", keeps_its_last_copy),
    ("has a damaged copy made again", is_repaired),
    ("leaves nothing behind", leaves_nothing_behind),
    ("keeps names as text", keeps_names_as_text),
    ("comes back without Zoneward", is_rescued),
    ("goes on from its mirror, without a target", goes_on_from_its_mirror),
];

const REFUSED: &str = "says 4 ZW-1401 backup";
/// No row removes this file before row 13, so that row also judges the commands that earlier ones have typed.
const NOTHING_RAN: &str = "not rm trap/sprung/ran";
const SECOND_TARGET: &str = r#"zoneward target add "$PWD/second" --name second"#;

fn comes_back_after_a_fire(it: &Fixture<'_>) {
    it.types("burn");
    assert_ne!(it.types("look || true"), it.first_look, "the fire has spared it");
    it.types("rm -r zone; zoneward --passphrase-file words recover --target target --in-place --yes --api off");
    it.shows_first("if_needed finish_by_hand; till is_well; zoneward backup; look");
    assert_eq!(it.sh.status()["not_back"], serde_json::json!([]));
    assert_eq!(it.sh.trouble("sudden-change"), None);
}

fn is_refused_if_emptied_or_exchanged(it: &Fixture<'_>) {
    let stored = it.latest();
    it.types(&format!("empty; {REFUSED}"));
    assert_eq!(it.latest(), stored);
    if it.has("exchange") {
        it.types("fill; exchange; says 4 --allow-empty backup");
        assert_eq!(it.latest(), stored);
    }
    it.types(r#"zoneward backup "$SOURCE" --allow-empty"#);
    assert_ne!(it.latest(), stored);
    it.types("change; zoneward backup");
}

fn waits_until_it_is_back(it: &Fixture<'_>) {
    let stored = it.latest();
    it.types("fresh");
    it.burn();
    let up = daemon(it.sh);
    it.types(REFUSED);
    assert_eq!(it.latest(), stored);
    drop(up);
    it.shows_first("back; zoneward backup; look");
    assert_eq!(it.sh.trouble("sudden-change"), None);
    if !it.has("half") {
        return;
    }

    it.reset();
    let pair = it.pair();
    it.types(&format!("on_other zoneward node replace {} other --keep; half; on_other allow", pair.first_id));
    it.types(&format!(r#"on_other {REFUSED}; on_other zoneward backup "$SOURCE" --allow-empty"#));
}

fn raises_the_alarm(it: &Fixture<'_>) {
    it.types("back; zoneward backup");
    assert_eq!(it.sh.trouble("sudden-change"), None);
    it.types("ravage; zoneward backup; says 0 'before a sudden change' forget --keep-last 1");
    assert!(it.sh.trouble("sudden-change").is_some());
}

fn runs_on(it: &Fixture<'_>) {
    // The commands stand for a service that must stop for a backup. All sources are made ready before `slow` is read.
    it.types(
        r#"till is_well
        zoneward source set "$SOURCE" --before "echo stop >>'$PWD/service'" --after "echo start >>'$PWD/service'"
        zoneward source add stream://slow --priority 9 \
            --command "cd '$PWD'; touch waiting; until [ -e go ]; do sleep 0.1; done; echo; [ ! -e fail ]""#,
    );
    let runs = r#"same "$(tail -n 2 service | xargs)" 'stop start'; rm service; till is_well; look"#;
    for fault in [Signal::INT, Signal::KILL] {
        let backup = it.sh.begin(&["backup"]);
        until("the moment", || std::fs::remove_file(it.sh.path("waiting")).ok());
        let started = descendants(backup.id());
        if fault == Signal::KILL {
            // None of them may clean up after another.
            started.iter().for_each(|(pid, _)| signal(*pid, Signal::STOP));
            signal(backup.id(), fault);
            started.iter().for_each(|(pid, _)| signal(*pid, fault));
        } else {
            signal(backup.id(), fault);
        }
        assert!(!backup.wait_with_output().status.success());
        until("the end of its helpers", || started.iter().all(|(pid, _)| parent(*pid).is_none()).then_some(()));
        it.shows_first(&format!("zoneward tidy; {runs}"));
    }
    it.shows_first(&format!("touch go fail; not zoneward backup; {runs}"));

    it.types("rm fail; change");
    let changed = it.types("look");
    assert_ne!(changed, it.first_look);
    it.shows(&changed, &format!("zoneward backup; {runs}"));
    it.shows(&changed, "back; look");
}

fn is_unharmed_by_restores(it: &Fixture<'_>) {
    it.types("change");
    let live = it.types("look");
    assert_ne!(live, it.first_look);
    if it.has("drill") {
        it.types("drill");
    }
    it.shows_first("latest; beside");
    it.shows(&live, "till is_well; look");
}

fn is_read_only_where_allowed(it: &Fixture<'_>) {
    let stored = it.latest();
    let pair = it.pair();
    it.types(r#"zoneward source set "$SOURCE" --node other; says 4 'has not been allowed on' backup"#);
    drop(pair);
    // Until the move, the first device has recorded moments.
    assert!(it.is_continuous || it.latest() == stored);
    if it.has("redirect") {
        it.reset();
        it.types(
            "mkdir -pm 700 private; echo only-for-root >private/secret; redirect
            zoneward backup >said 2>&1 || true; grep -F \"$NOT_FOLLOWED\" said || not cat said >&2
            latest; not grep -rqa only-for-root out",
        );
    }
}

fn gets_nothing_from_a_removed_device(it: &Fixture<'_>) {
    let pair = it.pair();
    it.types(
        r#"on_other zoneward source set "$SOURCE" --node other; on_other if_needed allow; on_other zoneward backup"#,
    );
    if it.is_continuous {
        // Only a device that already follows the source goes on without the zone.
        it.types("till has_journal other");
    }
    // After a kill, only the leader could tell it again that its backup counts. Its moments would have no base.
    signal(pair.other.id(), Signal::TERM);
    pair.other.wait_with_output();
    it.types("zoneward node remove other --yes");
    drop(pair.first);
    let stored = it.latest();
    it.types("change; journals >journals-before");
    // It hears nothing of the zone, and still reaches the target.
    let other = it.other_daemon();
    if it.is_continuous {
        // Their length says nothing: it may delete its earlier journal, which the new one replaces.
        it.types("till has_new_journal journals-before || fails_with_state_of_other >&2");
    }
    it.types(r#"had=$(find target | sort); on_other zoneward backup || true; [ "$(find target | sort)" != "$had" ]"#);
    drop(other);
    it.types("touch src/file; zoneward backup src");
    assert_eq!(it.latest(), stored);
}

fn names_what_is_left_out(it: &Fixture<'_>) {
    it.types(r#"omit; zoneward backup >said 2>&1 || [ $? = 3 ]; grep -F "$OMITTED" said || not cat said >&2"#);
}

fn keeps_its_last_copy(it: &Fixture<'_>) {
    let stored = it.latest();
    it.types(&format!(
        "zoneward check; says 4 'newest checkpoint cannot be deleted' forget 1 --apply; zoneward forget --keep-last 1 --apply; zoneward prune --apply
        {SECOND_TARGET}; says 4 --lose-copies target remove first"
    ));
    assert_eq!(it.latest(), stored);
    it.reset();
    std::fs::remove_file(it.sector()).unwrap();
    it.sh.expect(5, &["check"]);
    assert!(it.sh.status()["troubles"].as_array().unwrap().iter().any(|trouble| trouble["severity"] == "error"));
    if it.is_continuous {
        it.reset();
        it.types(&format!("{SECOND_TARGET}; zoneward backup; mv second away"));
        drop(it.follow());
        it.types("mv away second; says 4 --lose-copies target remove first");
    }
}

fn is_repaired(it: &Fixture<'_>) {
    let damaged = it.sector();
    let stored = it.types("restored 1");
    it.types(&format!("{SECOND_TARGET}; zoneward backup"));
    flip(&damaged);
    it.types("says 5 '' check --read-data; zoneward backup; zoneward check --read-data");
    assert_eq!(it.types("mv second away; restored 1; mv away second"), stored);
    if it.is_continuous {
        let _up = it.follow();
        flip_at(&it.sh.path(&it.types("find target -name '*.zwj' | sed -n 1p")), 4200);
        it.types("not zoneward check --read-data; pause=2 till zoneward check --read-data");
    }
}

fn leaves_nothing_behind(it: &Fixture<'_>) {
    for leave in [r#"zoneward source remove "$SOURCE""#, "touch zone/wipe-begun; says 0 'was wiped' up"] {
        it.types("install -d -m 1777 scratch; change; TMPDIR=$PWD/scratch zoneward backup");
        if it.keeps_traces {
            assert_ne!(it.types("inventory"), it.first_inventory);
        }
        it.types(&format!(r#"{leave}; not grep -rsqaF "$PLAIN" zone target; rmdir scratch; till is_well"#));
        assert_eq!(it.types("inventory"), it.first_inventory);
        it.reset();
    }
}

fn keeps_names_as_text(it: &Fixture<'_>) {
    it.shows_first("zoneward backup --full; back; finds_odd; look");
    it.types(NOTHING_RAN);
    it.types("proves_trap");
}

fn is_rescued(it: &Fixture<'_>) {
    assert!(it.sh.rescue("target", "rescued"));
    it.shows_first("by_hand");
    it.types(NOTHING_RAN);
}

fn goes_on_from_its_mirror(it: &Fixture<'_>) {
    let pair = it.pair();
    let add = r#"on_other zoneward mirror add "$SOURCE" --to "$PWD/mirror""#;
    if !it.has("look_at_mirror") {
        it.types(&format!(r#"not {add} 2>said; grep -F 'cannot have a mirror' said"#));
        return;
    }
    it.types(&format!("{add}; on_other zoneward mirror update; change; zoneward backup"));
    let changed = it.types("look");
    assert_ne!(changed, it.first_look);
    let follows = format!(r#"till eval '[ "$(look_at_mirror)" = "{changed}" ]'"#);
    it.types(&format!("{follows}; on_other zoneward mirror update"));
    // Only the first node votes, so the other one takes the zone over too.
    drop(pair);
    it.types("mv target away; on_other zoneward zone recover-quorum --confirm home");
    let _other = it.other_daemon();
    it.shows(&changed, r#"on_other zoneward mirror takeover "$SOURCE" --apply; look_at_mirror"#);
}
