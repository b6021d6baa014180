//! The assistant's pages in each state.

use super::computers::{self, Invitation, Joining};
use super::loss::{self, Found, Return};
use super::{Computer, Retry, closed, first, kit, stranger, tasks, welcome};
use crate::web::{Example, disks};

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

fn invitation(visitor: Option<(String, String)>) -> Invitation {
    Invitation { code: format!("zw1-{}", "k7qf2m9xpt4c".repeat(14)), visitor, end: None }
}

pub fn all() -> Vec<Example> {
    const WORDS: &str = "cobalt meadow ferry";
    let one = |name, draw| Example { name, draw };
    vec![
        one("assistant-empty", welcome),
        one("assistant-good", |v| tasks(v, &computer(), &[])),
        one("assistant-bad", |v| tasks(v, &Computer { runs: false, ..computer() }, &[])),
        one("assistant-closed", closed),
        one("assistant-stranger", stranger),
        one("assistant-disk", |v| first::disk(v, &Ok(disks::examples()))),
        one("assistant-passphrase", |v| first::passphrase(v, disks::examples().first(), &Retry::default())),
        one("assistant-folders", |v| first::folders(v, &computer(), &[], &Retry::default())),
        one("assistant-heir", |v| {
            first::folders(v, &Computer { inherited: computer().folders, ..computer() }, &[], &Retry::default())
        }),
        one("assistant-change", |v| first::change(v, &computer(), &Retry::default())),
        one("assistant-changed", |v| first::changed(v, &[])),
        one("assistant-kit", |v| kit::print(v, &[3, 11, 22], "folders", &[], &Retry::default())),
        one("assistant-words", |v| kit::renew(v, &Retry::default())),
        one("assistant-invite", |v| computers::invite(v, &computer(), &Retry::default())),
        one("assistant-invitation", |v| computers::invitation(v, &invitation(None), &[])),
        one("assistant-visitor", |v| computers::invitation(v, &invitation(Some(("1".into(), WORDS.into()))), &[])),
        one("assistant-join", |v| computers::join(v, &Retry::default())),
        one("assistant-joining", |v| computers::joining(v, &Joining { words: Some(WORDS.into()), end: None }, &[])),
        one("assistant-loss", |v| loss::open(v, "/media/ann/Elements", &Retry::default())),
        one("assistant-found", |v| {
            let computers =
                vec![("desktop".into(), vec!["/home/ann".into()]), ("laptop".into(), vec!["/home/bo".into()])];
            loss::found(v, &Found { newest_ms: Some(v.now_ms - 86_400_000), computers }, &[])
        }),
        one("assistant-return", |v| loss::returning(v, Some(&Return::default()), &[])),
        one("assistant-cut", |v| loss::returning(v, None, &[])),
    ]
}
