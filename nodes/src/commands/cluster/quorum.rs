//! The commands of `zone`, chiefly `recover-quorum`: when most voters are lost for good, the zone has no quorum, and
//! the owner has it continue with this node alone.
//!
//! If the others do still run, that splits the zone into two histories. So no daemon may run here, the others are
//! contacted first, and the user must type the zone's name and give the owner's secret. Where the targets hold another
//! history, only an option chooses which one is dropped.

use zoneward_actors::node::removal::ask_peers;
use zoneward_actors::node::resync::forget_others;
use zoneward_base::message::Text;
use zoneward_ops::access::keys::change::adopt;
use zoneward_ops::access::keys::{needs_newest_words, newer_files};
use zoneward_ops::errors::{Failure, table};
use zoneward_restore::recover::{ForceQuorumError, ForcedQuorum, HistoryChoice, SearchNote, go_on_alone};
use zoneward_zone::Zone;
use zoneward_zone::keys::sealed_key;

use crate::cli::{GlobalArgs, ZoneCommand};
use crate::commands::access::keys::{NO_PASSPHRASE, unlock};
use crate::commands::daemon;
use crate::commands::question::{agrees, is_person};
use crate::commands::{home, open, operate};
use crate::output::Out;

pub fn zone(g: &GlobalArgs, out: Out, command: ZoneCommand) -> Result<i32, Failure> {
    match command {
        ZoneCommand::Set { compression } => {
            operate(g, &mut open(g)?, |cx| zoneward_ops::zone::compression::set(cx, compression))?;
            out.json(&serde_json::json!({"schema": "zoneward.zone-set/1", "compression": compression}));
            out.say(t!("Compression level for new data: {compression}"));
            Ok(0)
        }
        ZoneCommand::Reunite { apply } => crate::commands::cluster::reunite::reunite(g, out, apply),
        ZoneCommand::Upgrade { without_absent } => crate::commands::cluster::upgrade::upgrade(g, out, without_absent),
        ZoneCommand::RecoverQuorum { confirm, allow_older_home, drop_own_backups } => {
            let history = match (allow_older_home, drop_own_backups) {
                (true, _) => HistoryChoice::Own,
                (_, true) => HistoryChoice::Targets,
                _ => HistoryChoice::Newest,
            };
            recover_quorum(g, out, confirm.as_deref(), history)
        }
    }
}

fn recover_quorum(g: &GlobalArgs, out: Out, confirm: Option<&str>, history: HistoryChoice) -> Result<i32, Failure> {
    let what = "a daemon is running for this state directory, and may still reach the other nodes";
    daemon::refuse(g, what, "stop it first, then run this command again")?;
    let zone = open(g)?;
    let me = zone.node();
    let others = others_of(&zone);
    let record = zone
        .state()
        .zone
        .clone()
        .ok_or_else(|| Failure::new(table::ZONE_UNFINISHED, "there is no zone in this state directory"))?;
    if others.is_empty() {
        return Err(Failure::new(
            table::NO_OTHER_NODE,
            "this is the only node in the zone, so it already has a quorum",
        )
        .help("zoneward status shows what it is waiting for"));
    }
    drop(zone);
    refuse_removed(g, out, history)?;
    let is_confirmed = confirm == Some(record.name.as_str());
    if !is_confirmed {
        return Err(Failure::new(
            table::LOSS_NOT_CONFIRMED,
            t!(
                "this declares {} permanently lost, and continues the zone with only this node",
                Text::join(others.iter(), ", ")
            ),
        )
        .why(t!("if they are still running somewhere, they continue as a separate zone, and neither side sees the \
             other's changes"))
        .help(t!(
            "shut them down first; then: zoneward zone recover-quorum --confirm {}; never start them again with \
             their old state directories",
            zoneward_ops::errors::typed(&record.name)
        )));
    }
    let zone = open(g)?;
    let unlocked = unlock(g, &zone)?;
    let lacks_words = !unlocked.is_from_target && !newer_files(&zone, &unlocked).is_empty();
    let accepts = |note: &SearchNote| {
        out.warn(zoneward_ops::zone::recover::notes::note(note));
        let is_asked = history != HistoryChoice::Targets && is_person(g, out);
        !is_asked || agrees(&zoneward_ops::zone::recover::notes::WAS_IT_YOU.into())
    };
    let went = go_on_alone(zone, &unlocked.keys, history, accepts).map_err(|e| stopped(e, lacks_words))?;
    forget_others(&home(g)?)?;
    let mut zone = open(g)?;
    if unlocked.is_from_target {
        adopt(&mut zone, &unlocked)?;
    }
    sealed_key::remember(&zone)?;
    // The heads of the dropped history would overrule the chosen one.
    if history == HistoryChoice::Targets && went.took_over {
        crate::commands::cluster::node::confirm::publish(g, &mut zone);
    }
    let generation = zone.state().zone.as_ref().map(|z| z.generation);
    let others = others_of(&zone);
    let unasked: Vec<Text> = went.unasked.iter().map(zoneward_ops::zone::recover::notes::note).collect();
    out.json(&serde_json::json!({
        "schema": "zoneward.recover-quorum/1", "zone": record.id, "node": me, "generation": generation, "lost": others,
        "took_over": went.took_over, "notes": unasked,
    }));
    tell(out, &zone, &went, &unasked);
    if lacks_words {
        out.warn(sealed_key::KEPT);
    } else if !unlocked.file.has_passphrase() {
        out.warn(NO_PASSPHRASE);
    }
    out.say(t!("the zone continues with only this node; marked as faulty: {}", Text::join(others.iter(), ", ")));
    out.say("next: zoneward up; zoneward node invite for each new node; zoneward node replace OLD NEW");
    Ok(0)
}

fn others_of(zone: &Zone) -> Vec<String> {
    zone.state().nodes.values().filter(|n| n.id != zone.node()).map(|n| n.name.clone()).collect()
}

/// Contacts the other nodes. A removed one knows only that nobody answers it.
fn refuse_removed(g: &GlobalArgs, out: Out, history: HistoryChoice) -> Result<(), Failure> {
    let peers = ask_peers(&home(g)?)?;
    if !peers.answering.is_empty() {
        out.warn(t!("these nodes still respond, so they are not lost: {}", Text::join(peers.answering.iter(), ", ")));
    }
    if peers.refusing.is_empty() {
        return Ok(());
    }
    let text = t!("this node was removed: its key is not accepted by {}", Text::join(peers.refusing.iter(), ", "));
    if history != HistoryChoice::Own {
        return Err(removed(text));
    }
    out.warn(text);
    Ok(())
}

fn removed(text: Text) -> Failure {
    Failure::new(table::NOT_A_MEMBER, text).help(
        "nothing was changed. Join again with an empty state directory. If all other nodes are lost: zoneward --home \
         DIR recover --target URL",
    )
}

/// `lacks_words`: a target has a key file that the given secret does not open.
pub(crate) fn stopped(obstacle: ForceQuorumError, lacks_words: bool) -> Failure {
    match obstacle {
        ForceQuorumError::Zone(e) => e.into(),
        ForceQuorumError::Removed => {
            removed(t!("this node was removed: the zone's newest checkpoint no longer lists it"))
        }
        ForceQuorumError::Forked(target) => Failure::new(
            table::HISTORIES_DIFFER,
            "the zone has two histories that have diverged: you must choose which one to use",
        )
        .why(t!("target {target} has checkpoints from the lost nodes, and this node has continued without \
                     those checkpoints"))
        .help(
            "nothing was changed. First restore any files that you need from the history that you will \
                     discard. Then keep this node's history with --allow-older-home, or the target's with \
                     --drop-own-backups",
        ),
        ForceQuorumError::Unreadable { .. } if lacks_words => needs_newest_words(),
        ForceQuorumError::Unreadable { target, why } => {
            let text = t!("target {target} has newer zone metadata than this node, but it cannot be read");
            let failure = Failure::new(table::SYSTEM_DATA_UNREADABLE, text).help(
                "nothing was changed. Make the other targets reachable. To discard the newer metadata: \
                 --allow-older-home",
            );
            why.into_iter().fold(failure, Failure::why)
        }
        ForceQuorumError::OtherKeys => Failure::new(
            table::HISTORIES_DIFFER,
            "the zone has two histories that have diverged: you must choose which one to use",
        )
        .why("the owner's keys were changed in the history that is not on the targets")
        .help(
            "nothing was changed. First restore any files that you need from the other history. Then: zoneward \
                 zone recover-quorum",
        ),
        ForceQuorumError::Unbacked(signer) => Failure::new(
            table::STATE_UNBACKED,
            "the zone metadata that was found could have been forged on a stolen node",
        )
        .why(t!("{signer} signed newer zone metadata, but there is no evidence that a majority of the voting \
                     nodes agreed"))
        .help("nothing was changed. To accept it: --drop-own-backups. To discard it: --allow-older-home"),
    }
}

fn tell(out: Out, zone: &Zone, went: &ForcedQuorum, unasked: &[Text]) {
    if went.took_over
        && let Some(newest) = zone.state().complete().last()
    {
        out.say(t!("this node loaded the newer zone metadata from the targets, up to checkpoint {}", newest.seq));
    }
    if went.may_be_removed {
        out.warn(
            "since their last backup, the other nodes have chosen voting nodes that do not include this one: \
             they may have removed it",
        );
    }
    for note in unasked {
        out.warn(note);
    }
    if !unasked.is_empty() {
        out.warn("run this command again when the target is reachable, if possible before the next backup");
    }
}
