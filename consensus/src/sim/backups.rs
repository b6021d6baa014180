//! Begins backups as `backup` and the leader do, by the product's rules in `parallel` and `turns`.

use std::time::Duration;

use zoneward_base::ids::{CheckpointId, SourceId};
use zoneward_model::commands::Command;
use zoneward_model::planning::backup_queue::{self, FollowUpCheckpoint, NodeReadiness, OFF_MS};
use zoneward_model::planning::leader::LeaderFacts;
use zoneward_model::planning::parallel;
use zoneward_model::records::CheckpointKind;

use super::voice::Reporter;

/// Asks for a backup of these sources.
pub async fn ask(voice: Reporter, sources: Vec<SourceId>, kind: CheckpointKind) {
    if let Some(separate) = voice.state().separation() {
        let _ = voice.insist(&separate).await;
    }
    let there: Vec<_> = voice.state().nodes.keys().copied().filter(|id| voice.net.answers(voice.me(), *id)).collect();
    let seen = |id| if id == voice.me() || there.contains(&id) { NodeReadiness::Able } else { NodeReadiness::Off };
    let openings = parallel::openings(&voice.state(), &sources, voice.me(), &seen);
    for opening in openings {
        let checkpoint = CheckpointId(voice.fresh());
        for command in [opening.open(checkpoint, kind, false)].into_iter().chain(opening.commands(checkpoint)) {
            if voice.insist(&command).await.is_err() {
                break;
            }
        }
    }
}

/// The leader's commands that end a wait for an absent device, or begin what was deferred.
pub fn due(voice: &Reporter, facts: &LeaderFacts) -> Vec<Command> {
    let state = voice.state();
    let seen = |ms| {
        move |id| {
            if facts.silent_for(id) > Duration::from_millis(ms) { NodeReadiness::Off } else { NodeReadiness::Able }
        }
    };
    let let_go = |c| backup_queue::let_go(&state, c, &seen(backup_queue::timeout_ms(&state, c)));
    let next = backup_queue::following(&state, &seen(OFF_MS), true).map(
        |FollowUpCheckpoint { sources, kind, allow_empty }| Command::OpenCheckpoint {
            checkpoint: CheckpointId(voice.fresh()),
            checkpoint_kind: kind,
            sources,
            allow_empty,
        },
    );
    state.running_all().into_iter().flat_map(let_go).chain(next).collect()
}
