//! The assistant's pages in each state.

use zoneward_base::message::Text;
use zoneward_ops::zone::recover::pending::ConsentRequest;

use super::computers::{self, ComputerInvitation, JoinProgress};
use super::loss::{self, FoundZone, ReturnProgress};
use super::pending::{self, CorruptedFolder, PendingItems};
use super::{Computer, FormRetry, closed, first, kit, stranger, tasks, welcome};
use crate::Example;
use crate::alarm::examples::alarm;
use crate::widgets::disks;

fn computer() -> Computer {
    Computer {
        name: "desktop".into(),
        others: vec!["laptop".into()],
        folders: vec!["/home/ann".into()],
        suggestions: vec!["/home/bo".into()],
        has_target: true,
        has_passphrase: true,
        runs: true,
        ..Computer::default()
    }
}

fn invitation(visitor: Option<(String, String)>) -> ComputerInvitation {
    ComputerInvitation { code: format!("zw1-{}", "k7qf2m9xpt4c".repeat(14)), visitor, end: None }
}

pub fn all() -> Vec<Example> {
    const WORDS: &str = "cobalt meadow ferry";
    let one = |name, draw| Example { name, draw };
    vec![
        one("assistant-empty", welcome),
        one("assistant-good", |v| tasks(v, &computer(), &[])),
        one("assistant-untold", |v| tasks(v, &Computer { has_no_recipient: true, ..computer() }, &[])),
        one("assistant-bad", |v| tasks(v, &Computer { runs: false, ..computer() }, &[])),
        one("assistant-closed", closed),
        one("assistant-stranger", stranger),
        one("assistant-disk", |v| first::disk(v, &Ok(disks::examples()))),
        one("assistant-passphrase", |v| first::passphrase(v, disks::examples().first(), &FormRetry::default())),
        one("assistant-folders", |v| first::folders(v, &computer(), &[], &FormRetry::default())),
        one("assistant-heir", |v| {
            first::folders(v, &Computer { misses: true, ..computer() }, &[], &FormRetry::default())
        }),
        one("assistant-change", |v| first::change(v, &computer(), &FormRetry::default())),
        one("assistant-changed", |v| first::changed(v, &[])),
        one("assistant-kit", |v| kit::print(v, &[3, 11, 22], "folders", &[], &FormRetry::default())),
        one("assistant-words", |v| kit::renew(v, &FormRetry::default())),
        one("assistant-invite", |v| computers::invite(v, &computer(), "", &FormRetry::default())),
        one("assistant-invitation", |v| computers::invitation(v, &invitation(None), &[])),
        one("assistant-visitor", |v| computers::invitation(v, &invitation(Some(("1".into(), WORDS.into()))), &[])),
        one("assistant-join", |v| computers::join(v, &FormRetry::default())),
        one("assistant-joining", |v| {
            computers::joining(v, &JoinProgress { words: Some(WORDS.into()), end: None }, &[])
        }),
        one("assistant-loss", |v| loss::open(v, "/media/ann/Elements", &FormRetry::default())),
        one("assistant-found", |v| {
            let computers =
                vec![("desktop".into(), vec!["/home/ann".into()]), ("laptop".into(), vec!["/home/bo".into()])];
            loss::found(
                v,
                &FoundZone {
                    newest_ms: Some(v.now_ms - 86_400_000),
                    fingerprint: ["5551 8a4b"; 8].join(" "),
                    computers,
                    away: vec!["usb".into()],
                    alarms: vec![alarm()],
                },
                &[],
            )
        }),
        one("assistant-return", |v| loss::returning(v, Some(&ReturnProgress::default()), &[])),
        one("assistant-rest", |v| {
            let wish = |name: &str, text: Text, details: &[(&str, &str)]| ConsentRequest {
                name: name.into(),
                text,
                details: details.iter().map(|(option, text)| ((*option).into(), (*text).into())).collect(),
            };
            let wishes = vec![
                wish(
                    "postgres://cloud",
                    t!(
                        "load {name} into its server, which will run any code that the backup contains",
                        name = "postgres://cloud"
                    ),
                    &[("--from", "docker://cloud_db_1")],
                ),
                wish(
                    "/home/ann",
                    t!("back up {name} from now on", name = "/home/ann"),
                    &[("--before", "/usr/local/bin/export-mail")],
                ),
            ];
            let list =
                PendingItems { wishes: Some(wishes), others: pending::example_rows(), ..PendingItems::default() };
            pending::list(v, &computer(), &list, &[], &FormRetry::default())
        }),
        one("assistant-rest-ruined", |v| {
            let ruined = vec![CorruptedFolder { source: "1".into(), name: alarm().name, alarm: Some(alarm()) }];
            pending::list(
                v,
                &computer(),
                &PendingItems { wishes: Some(Vec::new()), ruined, ..PendingItems::default() },
                &[],
                &FormRetry::default(),
            )
        }),
        one("assistant-rest-locked", |v| {
            pending::list(v, &computer(), &PendingItems::default(), &[], &FormRetry::default())
        }),
        one("assistant-rest-working", |v| pending::working(v, Some("postgres://cloud"))),
        one("assistant-rest-done", |v| {
            pending::list(
                v,
                &computer(),
                &PendingItems { wishes: Some(Vec::new()), ..PendingItems::default() },
                &[],
                &FormRetry::default(),
            )
        }),
        one("assistant-cut", |v| loss::returning(v, None, &[])),
    ]
}
