//! Checks for the zone's quorum before a command begins. Otherwise the command would find out only at its first change,
//! after it has opened targets, read data or asked for a passphrase.

use zoneward_actors::node::removal;
use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use crate::cli::{
    BucketCommand, CliCommand, ConfigCommand, DfsCommand, GlobalArgs, KeyCommand, MirrorCommand, NodeCommand,
    RetentionCommand, ScheduleCommand, SourceCommand, StoreCommand, TargetCommand, TokenCommand, UserCommand,
};
use crate::commands::cluster::node::client_failed;
use crate::commands::daemon::serving;
use crate::commands::home;
use crate::daemon::client::ClientError;
use crate::daemon::resync;

/// Fails if the command changes the zone, and the zone has no quorum, or this state directory takes no part in it.
pub(crate) fn before(g: &GlobalArgs, command: &CliCommand) -> Result<(), Failure> {
    if !changes_the_zone(command) {
        return Ok(());
    }
    if let Some(daemon) = serving(g) {
        // It checks for itself, because it can work without a quorum.
        if matches!(command, CliCommand::Backup(a) if !a.stop && !a.synthetic) {
            return Ok(());
        }
        return daemon.need_majority().map_err(client_failed);
    }
    let dir = home(g)?;
    resync::refuse_while_noted(&dir)?;
    let refusers = removal::refused_by(&dir);
    if refusers.is_empty() { Ok(()) } else { Err(ZoneError::from(removal::refusal(&refusers)).into()) }
}

/// Has the zone import the offline backups of silent nodes, before a command that needs them.
pub(crate) fn adopt_for(g: &GlobalArgs, command: &CliCommand) -> Result<(), Failure> {
    let needs = match command {
        CliCommand::Find(_) | CliCommand::Restore(_) | CliCommand::Node(NodeCommand::Replace { .. }) => true,
        CliCommand::Mirror(c) => matches!(c, MirrorCommand::Takeover { .. }),
        CliCommand::Prune(a) => a.apply,
        CliCommand::Erase(a) => a.apply || a.undo,
        CliCommand::Source(SourceCommand::Set { settings: a, .. }) => a.shared || !a.node.is_empty(),
        CliCommand::Target(c) => {
            matches!(c, TargetCommand::Evacuate { undo: false, .. } | TargetCommand::Remove { .. })
        }
        _ => false,
    };
    if !needs {
        return Ok(());
    }
    // Any other replacement ends with a removal, which searches by itself.
    if matches!(command, CliCommand::Node(NodeCommand::Replace { keep: true, .. })) {
        return adopt_before_removal(g);
    }
    match adopt(g) {
        Err(undecided) if changes_the_zone(command) => Err(undecided),
        _ => Ok(()),
    }
}

/// Returns the offline targets. Fails only while the zone has no quorum: a broken target stops no command.
fn adopt(g: &GlobalArgs) -> Result<Vec<String>, Failure> {
    let Some(daemon) = serving(g) else { return Ok(Vec::new()) };
    daemon.adopt_now().or_else(|e| {
        if matches!(&e, ClientError::Refused(refused) if refused.lacks_majority()) {
            return Err(client_failed(e));
        }
        g.out().warn(t!(
            "an unreachable node may have created checkpoints that the zone does not know about: {}",
            chain(&e)
        ));
        Ok(Vec::new())
    })
}

/// The last chance for a node's offline backups. Fails only while the zone has no quorum.
pub(crate) fn adopt_before_removal(g: &GlobalArgs) -> Result<(), Failure> {
    let away = adopt(g)?;
    if !away.is_empty() {
        g.out().warn(t!(
            "an unreachable node may have backed up to a target that is not available here: {}. The zone does not \
             import checkpoints from a removed node",
            Text::join(away.iter(), ", ")
        ));
    }
    Ok(())
}

/// Fails if a daemon serves the state directory and reaches no quorum.
pub(crate) fn need(g: &GlobalArgs) -> Result<(), Failure> {
    serving(g).map_or(Ok(()), |daemon| daemon.need_majority().map_err(client_failed))
}

pub(crate) fn changes_the_zone(command: &CliCommand) -> bool {
    use NodeCommand as N;
    use TargetCommand as T;
    match command {
        CliCommand::Backup(a) => !a.dry_run,
        CliCommand::Forget(a) => a.apply,
        CliCommand::Prune(a) => a.apply,
        CliCommand::Erase(a) => a.apply || a.undo,
        CliCommand::Rollback(a) => a.apply && a.checkpoint.is_some(),
        CliCommand::Undo(a) => a.that_was_me,
        CliCommand::Undelete(_) | CliCommand::Tag(_) | CliCommand::Zone(crate::cli::ZoneCommand::Set { .. }) => true,
        CliCommand::Retention(c) => !matches!(c, RetentionCommand::Show),
        CliCommand::Schedule(c) => !matches!(c, ScheduleCommand::Ls),
        CliCommand::Config(c) => matches!(c, ConfigCommand::Apply { .. }),
        CliCommand::Dfs(c) => !matches!(c, DfsCommand::Ls),
        CliCommand::Mirror(c) => !matches!(c, MirrorCommand::Ls | MirrorCommand::Update { .. }),
        CliCommand::Store(c) => {
            !matches!(c, StoreCommand::Ls | StoreCommand::Bucket(BucketCommand::Key { renew: false, .. }))
        }
        CliCommand::Token(c) => matches!(c, TokenCommand::Create { .. } | TokenCommand::Revoke { .. }),
        CliCommand::Source(c) => {
            !matches!(c, SourceCommand::Ls | SourceCommand::History { .. } | SourceCommand::Allow { .. })
        }
        CliCommand::Key(c) => {
            !matches!(c, KeyCommand::ShowRecovery { same_words: true, .. } | KeyCommand::Seal | KeyCommand::Unseal)
        }
        CliCommand::Target(c) => {
            !matches!(c, T::Ls | T::Balance | T::Qr { .. } | T::Test { .. } | T::Serve(_) | T::Token(_))
        }
        // `invite`, `remove` and `wipe` check for themselves.
        CliCommand::Node(c) => !matches!(c, N::Ls | N::Invite(_) | N::Remove { .. } | N::Wipe { .. }),
        CliCommand::User(UserCommand::Import(a)) => !a.dry_run && !a.give_up,
        CliCommand::User(c) => !matches!(c, UserCommand::Ls | UserCommand::Export(_)),
        _ => false,
    }
}
