//! The commands to type, the same in every language.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::NextStep;

use crate::errors::typed;
pub use crate::text::escape::{path_text, typed_path as path};

/// The commands, in order. Words in capitals are placeholders.
pub fn commands(next: &NextStep) -> Vec<Text> {
    match next {
        NextStep::Prove => vec![t!("zoneward check --read-data")],
        NextStep::Wait => vec![t!("zoneward status")],
        NextStep::AddSource => vec![t!("zoneward backup PATH")],
        NextStep::AddTarget => vec![t!("zoneward target add URL")],
        NextStep::AddTargetElsewhere => vec![t!("zoneward target add URL --domain PLACE"), t!("zoneward backup")],
        NextStep::AddTargetOnOtherDevice | NextStep::AddTargetOnOtherDisk => {
            vec![t!("zoneward target add URL"), t!("zoneward backup")]
        }
        NextStep::RaiseCopies { path: p, copies } => {
            vec![t!("zoneward source set {} --copies {copies}", path(p)), t!("zoneward backup")]
        }
        NextStep::ChooseTargets { path: p } => {
            vec![t!("zoneward source set {} --target all", path(p)), t!("zoneward backup")]
        }
        NextStep::AttachChosen { path: p } => vec![t!("zoneward target ls"), t!("zoneward backup {}", path(p))],
        NextStep::PrintKit | NextStep::ConfirmKit => vec![t!("zoneward key show-recovery --same-words")],
        NextStep::DropTarget { target } => {
            vec![t!("zoneward target ls"), t!("zoneward target remove {} --lose-copies", typed(target))]
        }
        NextStep::InviteHeir { node } => vec![t!("zoneward node invite --as {}", typed(node))],
        NextStep::NameDisk { target } => vec![t!("zoneward target set {} --domain site/DISK", typed(target))],
        NextStep::NamePlace { target } => vec![t!("zoneward target set {} --domain PLACE", typed(target))],
        NextStep::ResumeTarget { target } => vec![t!("zoneward target resume {}", typed(target))],
        NextStep::AttachTarget { .. } => vec![t!("zoneward target ls")],
        NextStep::ReplaceTarget { target } => {
            vec![
                t!("zoneward target pause {}", typed(target)),
                t!("zoneward target add URL"),
                t!("zoneward backup --full"),
            ]
        }
        NextStep::Backup | NextStep::FillTarget | NextStep::MakeCopies | NextStep::StoreAgain => {
            vec![t!("zoneward backup")]
        }
        NextStep::FixSource { path: p, is_empty: true } => {
            vec![t!("zoneward backup {}", path(p)), t!("zoneward backup {} --allow-empty", path(p))]
        }
        NextStep::FixPaths { path: p } | NextStep::FixSource { path: p, .. } => {
            vec![t!("zoneward backup {}", path(p))]
        }
        NextStep::LookAtCopies => vec![t!("zoneward check --read-data-subset 5%")],
        NextStep::NameDamage => vec![t!("zoneward check")],
        NextStep::Restore { path: p } => vec![t!("zoneward restore latest {} --to DIR", path(p))],
        NextStep::SaveWhatIsLeft { path: p } => vec![
            t!("zoneward check --read-data"),
            t!("zoneward restore latest {} --to DIR", path(p)),
            t!("zoneward source remove {}", path(p)),
        ],
        NextStep::SaveAllThatIsLeft => {
            vec![t!("zoneward check --read-data"), t!("zoneward restore latest --to DIR")]
        }
        NextStep::UpgradeZone => vec![t!("zoneward zone upgrade")],
        NextStep::StartDaemon => vec![t!("zoneward up")],
        NextStep::InviteNode => vec![t!("zoneward node invite")],
        NextStep::StartNode { node } => vec![t!("zoneward up"), t!("zoneward node mark-faulty {}", typed(node))],
        NextStep::StartVoter { .. } => vec![t!("zoneward up"), t!("zoneward zone recover-quorum")],
        NextStep::StartWitness { node } => vec![t!("zoneward up"), t!("zoneward node remove {}", typed(node))],
        NextStep::ReplaceNode { node } => {
            vec![t!("zoneward node invite"), t!("zoneward node replace {} NEW", typed(node))]
        }
        NextStep::Undrain { node } => vec![t!("zoneward node drain {} --undo", typed(node))],
        NextStep::ChangeReader { path: p } => vec![t!("zoneward source set {} --node NODE", path(p))],
    }
}
