//! The commands to type, the same in every language.

use zoneward_consensus::levels::NextStep;

use crate::errors::typed;
use crate::units::show_path;

pub fn path(bytes: &[u8]) -> String {
    let text = path_text(bytes);
    if text.as_bytes() == bytes {
        return typed(&text);
    }
    // A shell turns these escapes back into the bytes.
    let escaped = |b: &u8| match b {
        b' '..=b'~' if !b"'\\".contains(b) => char::from(*b).to_string(),
        _ => format!("\\{b:03o}"),
    };
    format!("$'{}'", bytes.iter().map(escaped).collect::<String>())
}

/// A path for a command, before it is quoted.
pub fn path_text(bytes: &[u8]) -> String {
    // Control characters cannot be typed and must not reach the terminal; all else is as it is.
    match std::str::from_utf8(bytes) {
        Ok(t) if show_path(bytes).replace("\\\\", "\\") == t => t.to_owned(),
        _ => show_path(bytes),
    }
}

/// The commands, in order. Words in capitals are for the reader to fill in.
pub fn commands(next: &NextStep) -> Vec<String> {
    let one = |c: &str| vec![c.to_owned()];
    let on = |what: &str, name: &str, rest: &str| format!("zoneward {what} {}{rest}", typed(name));
    match next {
        NextStep::Prove => one("zoneward check --read-data"),
        NextStep::Wait => one("zoneward status"),
        NextStep::AddSource => one("zoneward backup PATH"),
        NextStep::AddTarget => one("zoneward target add URL"),
        NextStep::AddTargetElsewhere => vec!["zoneward target add URL --domain PLACE".into(), "zoneward backup".into()],
        NextStep::AddTargetOnOtherDevice | NextStep::AddTargetOnOtherDisk => {
            vec!["zoneward target add URL".into(), "zoneward backup".into()]
        }
        NextStep::RaiseCopies { path: p, copies } => {
            vec![format!("zoneward source set {} --copies {copies}", path(p)), "zoneward backup".into()]
        }
        NextStep::ChooseTargets { path: p } => {
            vec![format!("zoneward source set {} --target all", path(p)), "zoneward backup".into()]
        }
        NextStep::AttachChosen { path: p } => vec!["zoneward target ls".into(), format!("zoneward backup {}", path(p))],
        NextStep::PrintKit | NextStep::ConfirmKit => one("zoneward key show-recovery --same-words"),
        NextStep::DropTarget { target } => {
            vec!["zoneward target ls".into(), on("target remove", target, " --lose-copies")]
        }
        NextStep::InviteHeir { node } => vec![on("node invite --as", node, "")],
        NextStep::NameDisk { target } => vec![on("target set", target, " --domain site/DISK")],
        NextStep::NamePlace { target } => vec![on("target set", target, " --domain PLACE")],
        NextStep::ResumeTarget { target } => vec![on("target resume", target, "")],
        NextStep::AttachTarget { .. } => one("zoneward target ls"),
        NextStep::ReplaceTarget { target } => {
            let rest = ["zoneward target add URL".into(), "zoneward backup --full".into()];
            std::iter::once(on("target pause", target, "")).chain(rest).collect()
        }
        NextStep::Backup | NextStep::FillTarget | NextStep::MakeCopies | NextStep::StoreAgain => one("zoneward backup"),
        NextStep::FixSource { path: p, is_empty: true } => {
            ["", " --allow-empty"].map(|option| format!("zoneward backup {}{option}", path(p))).into()
        }
        NextStep::FixPaths { path: p } | NextStep::FixSource { path: p, .. } => {
            vec![format!("zoneward backup {}", path(p))]
        }
        NextStep::LookAtCopies => one("zoneward check --read-data-subset 5%"),
        NextStep::NameDamage => one("zoneward check"),
        NextStep::Restore { path: p } => vec![format!("zoneward restore latest {} --to DIR", path(p))],
        NextStep::SaveWhatIsLeft { path: p } => vec![
            "zoneward check --read-data".into(),
            format!("zoneward restore latest {} --to DIR", path(p)),
            format!("zoneward source remove {}", path(p)),
        ],
        NextStep::SaveAllThatIsLeft => {
            vec!["zoneward check --read-data".into(), "zoneward restore latest --to DIR".into()]
        }
        NextStep::UpgradeZone => one("zoneward zone upgrade"),
        NextStep::StartDaemon => one("zoneward up"),
        NextStep::InviteNode => one("zoneward node invite"),
        NextStep::StartNode { node } => vec!["zoneward up".into(), on("node mark-faulty", node, "")],
        NextStep::StartVoter { .. } => vec!["zoneward up".into(), "zoneward zone recover-quorum".into()],
        NextStep::StartWitness { node } => vec!["zoneward up".into(), on("node remove", node, "")],
        NextStep::ReplaceNode { node } => vec!["zoneward node invite".into(), on("node replace", node, " NEW")],
        NextStep::Undrain { node } => vec![on("node drain", node, " --undo")],
        NextStep::ChangeReader { path: p } => vec![format!("zoneward source set {} --node NODE", path(p))],
    }
}
