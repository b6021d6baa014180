//! One good history, and forgeries of it that each break one invariant.

use serde_json::{Value, json};

use super::*;
use crate::history::{Event, What};

/// A host, and an event or a call with its answer. An event of `MANY` comes 24 times.
const GOOD: &str = r#"
nas {"event":"secret","name":"the passphrase","value":"walnut"}
nas {"op":"change","from":0,"to":1} => {"revision":5}
nas {"op":"read","min_revision":5} => {"value":1,"revision":6}
attic {"op":"read","min_revision":0} => {"value":0,"revision":4}
attic {"op":"change","from":0,"to":2} => {"outcome":"refused"}
nas {"op":"change","from":1,"to":3} => {"outcome":"unknown"}
nas {"op":"change","from":1,"to":4} => {"outcome":"unknown"}
nas {"op":"read","min_revision":0} => {"value":3,"revision":7}
nas {"op":"change","from":3,"to":5} => {"revision":8}
nas {"op":"state"} => {"revision":9,"text":"x"}
attic {"op":"state"} => {"text":"x","revision":9}
nas {"op":"write","file":"a","version":"old"} => {}
nas {"op":"write","file":"a","version":"right"} => {}
nas {"op":"write","file":"b","version":"deleted"} => {}
nas {"op":"write","file":"b","version":null} => {}
nas {"op":"backup","folder":"nas"} => {"checkpoint":"c"}
nas {"op":"write","file":"a","version":"late"} => {}
nas {"op":"restore","checkpoint":"c"} => {"folders":{"nas":{"a":"right"}}}
new {"op":"recover","by":"recover","target":"red","newest":"c"} => {"bytes":1,"folders":{"nas":{"a":"right"}}}
nas {"op":"demand","invariant":"healing","that":"it backs up"} => {"outcome":"ok"}
attic {"op":"backup","folder":"attic"} => {"checkpoint":"s","text":"the other nodes do not know about this backup yet"}
attic {"op":"restore","checkpoint":"s"} => {"folders":{"attic":{},"nas":{"a":"old"}}}
attic {"op":"restore","checkpoint":"s"} => {"folders":{"attic":{},"nas":{"a":"late"}}}
red {"event":"harmed"}
red {"event":"accused","of":"copy lost"}
nas {"event":"log","line":"copy made"}
nas {"event":"ended","status":"signal 9","asked":true}
nas {"event":"serves","pid":1,"found":0}
nas {"event":"served","pid":1,"number":1}
nas {"op":"switch","to":"attic"} => {}
attic {"event":"serves","pid":2,"found":1}
attic {"event":"served","pid":2,"number":2}
nas {"op":"write","file":"a","version":"saved","ms":20000} => {"ms":20000}
nas {"op":"restore-at","folder":"nas","at_ms":29000,"ms":40000} => {"ms":40000,"folders":{"nas":{"a":"late"}}}
nas {"op":"restore-at","folder":"nas","at_ms":21000,"ms":40000} => {"ms":40000,"folders":{"nas":{"a":"saved"}}}
nas {"event":"stored","key":"cat","version":"whole","ms":50000}
attic {"op":"fetch","ms":51000} => {"ms":51000,"folders":{"photos":{"cat":"whole","unacknowledged":"x"}}}
nas {"event":"stored","key":"dog","version":"whole","ms":52000}
attic {"op":"lose-blocks","ms":53000} => {"ms":54000}
nas {"event":"claimed","copies":2,"asked_ms":54500,"checked_ms":53500,"key":"cat","holders":["nas"],"ms":55000}
attic {"event":"loss-known","ms":56000}
nas {"event":"claimed","copies":2,"asked_ms":57000,"checked_ms":52500,"key":"dog","holders":["nas"],"ms":58000}
attic {"event":"claimed","copies":2,"asked_ms":55500,"checked_ms":52500,"key":"cat","holders":["nas"],"ms":58000}
attic {"event":"claimed","copies":2,"asked_ms":59000,"checked_ms":56000,"key":"cat","holders":["attic","nas"],"ms":59000}
laptop {"op":"write","file":"note","version":"draft","ms":60000} => {"ms":60000}
laptop {"event":"saved","ms":60000}
laptop {"op":"write","file":"note","version":"final","ms":60000} => {"ms":60000}
nas {"op":"latest","folder":"laptop","ms":60000} => {"folders":{"laptop":{"note":"draft"}},"ms":60000}
laptop {"event":"saved","ms":61000}
laptop {"event":"stray","version":"the thief's","ms":61000}
nas {"op":"latest","folder":"laptop","ms":61000} => {"ms":61000,"folders":{"laptop":{"note":"final"}}}
nas {"op":"command","line":"restore latest","ms":61000} => {"ms":61000,"folders":{"laptop":{"note":"any"}}}
nas {"op":"demand","invariant":"kept","that":"a covered time restores","ms":61000} => {"value":0,"ms":61000}
 {"event":"burnt","ms":62000}
nas {"op":"state","ms":62000} => {"revision":9,"ms":62000,"text":"recovered"}
mac {"op":"write","file":"letter","version":"first","ms":70000} => {"ms":70000}
mac {"op":"write","file":"letter","version":"second","ms":71000} => {"ms":71000}
blue {"event":"promised","since_ms":{"mac":71001},"ms":72000}
mac {"op":"write","file":"letter","version":"third","ms":73000} => {"ms":73000}
finder {"op":"alone","promise":PROMISE,"ms":73000} => {"bytes":2,"folders":{"mac":{"letter":"second"}},"ms":73000}
green {"event":"promised","since_ms":{"mac":73001},"ms":74000}
green {"event":"harmed","ms":74000}
mac {"event":"saved","ms":74000}
mac {"event":"unsaved","ms":74000}
nas {"op":"latest","folder":"mac","ms":75000} => {"ms":75000,"folders":{"mac":{"letter":"second"}},"bytes":3}
prober {"op":"probe","target":"grey","backup":"old","ms":76000} => {"folders":{"mac":{"letter":"probed"}},"ms":76000}
prober {"op":"probe","target":"grey","backup":"expired","ms":76000} => {"ms":76000}
prober {"op":"probe","target":"pink","backup":"lost","ms":76000} => {"ms":76000}
prober {"op":"probe","target":"pink","backup":"old","ms":76000} => {"outcome":"refused","ms":76000}
nas {"op":"forget","checkpoints":["expired"],"ms":76000} => {"ms":76000}
pink {"event":"harmed","ms":76000}
prober {"op":"probe","target":"grey","backup":"expired","ms":77000} => {"outcome":"refused","ms":77000}
nas {"op":"restore-old","backup":"lost","ms":77000} => {"outcome":"refused","ms":77000}
prober {"op":"probe","target":"grey","backup":"old","ms":77000} => {"bytes":4,"folders":{"mac":{"letter":"probed"}},"ms":77000}
nas {"op":"restore-old","backup":"old","ms":77000} => {"bytes":5,"folders":{"mac":{"letter":"probed"}},"ms":77000}
study {"op":"write","file":"secret","version":"leaked","ms":78000} => {"ms":78000}
study {"op":"write","file":"plain","version":"kept","ms":78000} => {"ms":78000}
study {"op":"backup","folder":"study","ms":78000} => {"checkpoint":"e1","ms":78000}
study {"op":"restore","checkpoint":"e1","ms":78000} => {"folders":{"study":{"plain":"kept","secret":"leaked"}},"ms":78000}
study {"op":"erase","folder":"study","file":"secret","ms":78000} => {"ms":78000}
study {"op":"restore","checkpoint":"e1","ms":78000} => {"bytes":6,"folders":{"study":{"plain":"kept"}},"ms":78000}
study {"op":"backup","folder":"study","ms":78000} => {"checkpoint":"e2","ms":78000}
study {"op":"expire","folder":"study","last":1,"ms":78000} => {"ms":78000}
study {"op":"restore","checkpoint":"e1","ms":78000} => {"ms":78000}
study {"op":"restore","checkpoint":"e2","ms":78000} => {"bytes":7,"folders":{"study":{"plain":"kept"}},"ms":78000}
MANY {"event":"night","day":400,"memory_bytes":50,"cpu_ms":10,"sent_bytes":30,"home_bytes":70,"ms":80000}
MANY {"event":"night","day":900,"memory_bytes":999,"cpu_ms":999,"sent_bytes":999,"home_bytes":999,"ms":80000}
MANY {"event":"night","day":3400,"memory_bytes":100,"cpu_ms":20,"sent_bytes":60,"home_bytes":140,"ms":80000}
 {"event":"aged","ms":80000}"#;

const FORGERIES: [(&str, &str, &str); 58] = [
    ("changes", r#""from":3,"to":5"#, r#""from":0,"to":5"#),
    ("changes", r#""to":3} => {"outcome":"unknown""#, r#""to":3} => {"outcome":"refused""#),
    ("changes", r#""value":3"#, r#""value":77"#),
    ("changes", r#""revision":8"#, r#""revision":5"#),
    ("reads", r#""revision":4"#, r#""revision":6"#),
    ("reads", r#""min_revision":5"#, r#""min_revision":7"#),
    ("reads", r#"{"text":"x""#, r#"{"text":"y""#),
    ("backups", r#""a":"right""#, r#""a":"old""#),
    ("backups", r#""a":"right""#, r#""a":"late""#),
    ("backups", r#""a":"right""#, r#""a":"right","b":"deleted""#),
    ("backups", r#""a":"right""#, ""),
    ("backups", r#""nas":{"a":"right"}"#, ""),
    ("backups", "do not know about this backup", ""),
    ("backups", r#"6,"folders":{"study":{"plain":"kept""#, r#"6,"folders":{"study":{"#),
    ("backups", r#""erase","folder":"study""#, r#""erase","folder":"other""#),
    ("backups", r#"7,"folders":{"study":{"plain":"kept"}}"#, "7"),
    ("backups", r#""last":1"#, r#""last":2"#),
    ("backups", r#""expire","folder":"study""#, r#""expire","folder":"other""#),
    ("deleted", r#"6,"folders":{"study":{"#, r#"6,"folders":{"study":{"secret":"leaked","#),
    ("fire", r#""bytes":1"#, r#""outcome":"refused""#),
    ("fire", r#"1,"folders":{"nas":{"a":"right""#, r#"1,"folders":{"nas":{"a":"old""#),
    ("moments", "29000", "31000"),
    ("moments", "21000", "18000"),
    ("kept", r#""note":"final""#, r#""note":"draft""#),
    ("kept", r#""laptop":{"note":"final"}"#, ""),
    ("kept", r#"{"value":0,"ms""#, r#"{"outcome":"refused","ms""#),
    ("kept", r#""event":"unsaved""#, r#""event":"leads""#),
    ("safe", r#""second"}},"ms""#, r#""first"}},"ms""#),
    ("safe", r#""bytes":2,"folders":{"mac""#, r#""bytes":2,"folders":{"other""#),
    ("safe", r#""bytes":2"#, r#""outcome":"refused""#),
    ("safe", r#""second"}},"bytes":3"#, r#""first"}},"bytes":3"#),
    ("safe", r#"green {"event":"harmed""#, r#"red {"event":"harmed""#),
    ("redundancy", r#""bytes":4"#, r#""outcome":"refused""#),
    ("redundancy", r#""bytes":5"#, r#""outcome":"refused""#),
    ("redundancy", r#"5,"folders":{"mac":{"letter":"probed""#, r#"5,"folders":{"mac":{"letter":"other""#),
    ("redundancy", r#"["expired"]"#, r#"["another"]"#),
    ("redundancy", r#"pink {"event":"harmed""#, r#"red {"event":"harmed""#),
    ("costs", r#""memory_bytes":100"#, r#""memory_bytes":101"#),
    ("costs", r#""cpu_ms":20"#, r#""cpu_ms":21"#),
    ("costs", r#""sent_bytes":60"#, r#""sent_bytes":61"#),
    ("costs", r#""home_bytes":140"#, r#""home_bytes":141"#),
    ("removed", r#""note":"any""#, r#""note":"the thief's""#),
    ("reads", r#""event":"burnt""#, r#""event":"leads""#),
    ("healing", r#""outcome":"ok""#, r#""outcome":"refused""#),
    ("honesty", r#"red {"event":"harmed""#, r#"blue {"event":"harmed""#),
    ("honesty", "copy made", "the zone refuses: an entry has feature level 2"),
    ("honesty", "copy made", "key=walnut"),
    ("honesty", r#""asked":true"#, r#""asked":false"#),
    ("one-side", r#"attic {"event":"served","pid":2"#, r#"nas {"event":"served","pid":1"#),
    ("switch", r#""found":1"#, r#""found":0"#),
    ("objects", r#""cat":"whole","#, ""),
    ("objects", r#""cat":"whole""#, r#""cat":"torn""#),
    ("claims", r#"["attic","nas"]"#, r#"["nas"]"#),
    ("claims", "53500", "54200"),
    ("claims", "55500", "56500"),
    ("claims", r#"attic {"event":"loss-known""#, r#" {"event":"loss-known""#),
    ("claims", r#"attic {"op":"lose-blocks""#, r#"nas {"op":"lose-blocks""#),
    ("claims", r#"2,"asked_ms":54500"#, r#"3,"asked_ms":54500"#),
];

fn events(text: &str) -> Vec<Event> {
    let mut all = Vec::new();
    for (host, line) in text.lines().filter_map(|line| line.split_once(' ')) {
        let promise = all.iter().rposition(|event: &Event| matches!(event.what, What::Promised { .. }));
        let line = line.replace("PROMISE", &promise.unwrap_or(0).to_string());
        for (part, kind) in line.split(" => ").zip(["call", "answer"]) {
            let mut event = json!({"ms": all.len(), "host": host, "event": kind, "call": all.len().saturating_sub(1)});
            event
                .as_object_mut()
                .unwrap()
                .append(serde_json::from_str::<Value>(part).unwrap().as_object_mut().unwrap());
            let copies = if host == "MANY" { 24 } else { 1 };
            all.extend(vec![serde_json::from_value::<Event>(event).unwrap(); copies]);
        }
    }
    all
}

fn names(events: &[Event]) -> Vec<&'static str> {
    check(&History::new(events)).into_iter().map(|(name, _)| name).collect()
}

#[test]
fn every_beginning_of_a_good_history_holds() {
    let all = events(GOOD);
    (0..=all.len()).for_each(|len| assert_eq!(names(&all[..len]), [""; 0], "{len}"));
}

#[test]
fn an_older_release_reports_an_offline_backup_in_its_own_words() {
    let older = GOOD.replace("nodes do not know about this backup yet", "devices do not know it yet");
    assert_ne!(older, GOOD);
    assert_eq!(names(&events(&older)), [""; 0]);
}

#[test]
fn each_wording_of_an_unreadable_entry_breaks_honesty() {
    for why in ["a consensus log entry has feature level 7", "cannot parse a consensus log entry: unknown field"] {
        let forged = GOOD.replace("copy made", &format!("the zone refuses: {why}"));
        assert_eq!(names(&events(&forged)), ["honesty"], "{why}");
    }
}

#[test]
fn each_invariant_has_a_forgery_that_breaks_it_alone() {
    for (name, good, bad) in FORGERIES {
        assert_eq!(names(&events(&GOOD.replace(good, bad))), [name], "{good} as {bad}");
    }
    assert!(ALL.iter().all(|i| FORGERIES.iter().any(|f| f.0 == i.name)));
}
