//! Any node can propose any command, and a node may be stolen. This module decides who may give which command.
//!
//! Once a zone has a roster, each command needs a role or the owner's signature, as the table below says.
//! `docs/dev/promises.md` has the same table, and a test compares the two. A leader can write an entry in any node's
//! name. So only the rows that need a signature hold against a leader.

use super::{ApplyResult, Refusal, StateChange, StateRow, tried};
use crate::commands::Command;
use crate::commands::owner_approval::{OwnerAction, OwnerApproval, UsedApproval, allows};
use crate::membership::roster::{Roster, RosterRole};
use crate::planted::{Bug, planted};
use crate::records::MemberState;

/// Declares the rows and the lookup from one list. It has no wildcard, so a new command does not compile without a row.
macro_rules! table {
    ($($row:ident: $who:literal, $proof:literal => [$($command:ident),*];)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        enum Who { $($row),* }

        fn who(command: &Command) -> Who {
            match command { $($(Command::$command { .. })|* => Who::$row,)* }
        }

        /// The commands of each row, who may send them, and how that is proven.
        #[cfg(any(test, feature = "sim"))]
        pub const TABLE: &[(&[&str], &str, &str)] = &[$((&[$(stringify!($command)),*], $who, $proof)),*];
    };
}

table! {
    Owner: "the owner", "inside `by_owner`: a signature over the roster after the command"
        => [AddNode, UseInvite, SetOwnerKey, SetOwnerFile];
    OwnerForRoles: "a full member; the owner, if a node becomes a witness or stops being one",
        "the sender's role; inside `by_owner`"
        => [SetNode];
    MemberThenOwner: "a full member, and the owner confirms it", "the sender's role; the owner's next signature"
        => [RemoveNode, WipeNode];
    Signed: "the owner", "the signature in the command"
        => [ByOwner, Vouch, VouchAnew, RecoverQuorum, ConfirmRetention, Excuse];
    MemberWithinLimits: "a full member; the owner for a shorter grace, or to drop much",
        "the sender's role; the signature in the command"
        => [SetGrace, OpenRewrite];
    MemberOrOwner: "a full member; only the owner also ends the warnings", "the sender's role; the signature in the command"
        => [AnswerAlarm];
    MemberToCancel: "the owner; a full member may cancel", "the sender's role; the signature in the command"
        => [Unreferenced];
    OwnerToOrder: "the owner orders; a full member may cancel, and reports the progress",
        "the sender's role; the signature in the command"
        => [Erase];
    AnyWithinLimits: "any node; the owner at once, or beyond the limits", "the signature in the command"
        => [Forget, ForgetVersions];
    Maker: "whoever makes the store", "no zone exists yet"
        => [CreateZone];
    Itself: "a node, of itself only", "the command names no other node"
        => [StartNode, Wiped, Reach, Credit, Staged, Unstaged, OfferSecret, HoldSecret, SetMaintenance];
    ItselfSigned: "a node, of itself only", "its signature in the command"
        => [GiveMandate];
    Wrapper: "whoever may say the command inside", "its row, and the lease or the record that was seen"
        => [Under, IfSeen];
    MemberWithConsent: "a full member", "the sender's role; a device reads and runs only what its own lists allow"
        => [PutSource, RenameSource, SetReading, MapName, Mirror, MoveSources, Store];
    Any: "any node, because a leader says these and a witness may lead", "nothing"
        => [OpenCheckpoint, RunSchedule, RefuseTask, AbandonCheckpoint, StoreCheckpoint, FinishCheckpoint,
            AbandonSector, ForgetKeys, EndLease, PublishHead, SeparateBackups, Redate, Upgrade];
    Member: "a full member", "the sender's role"
        => [SetZone, OpenInvite, CloseInvite, AddTarget, SetTarget, EditTarget, RemoveTarget, SetCredentials, SetTerms,
            RemoveSource, SeparateDevices, SetWriteOnly, PutSchedule, RemoveSchedule, SetConditions, Pause, SetLimits,
            SetAudits, SetRetention, SetTags, Remember, PutToken, RemoveToken, PutUser, SetUserKey, RemoveUser, Claim,
            ResumeCheckpoint, Rebase, OpenLayer, OpenSector, OpenCopy, SealSector, StoreCopy, AbandonCopy, MarkCopy,
            RemovedCopies, RevertPrune, OpenMerge, FinishMerge,
            RaiseCopies, FinishTask, PassTask, Verified, Audited, CountAudits, SetStripes, SpendStripes, HandOver,
            PublishedPointer, Misshown, RaiseLevel, AllowPatches, IdentifyCopy, SetAutoPrune, SetSwap, Adopt, Drilled,
            SetNodeDomain, MapBucket, Continuous, KeepMoments, Drills, Journals, RememberVersions, SetSourceRetention,
            SeparateHistories];
}

/// Refuses a command that its sender may not give without the owner.
pub(super) fn check(change: &StateChange<'_>, command: &Command) -> ApplyResult {
    if change.state.roster().is_none() {
        return Ok(());
    }
    match who(command) {
        Who::Owner if !planted(Bug::OwnerNotAsked) => Err(Refusal::Owner),
        Who::OwnerForRoles if changes_role(change, command) && !planted(Bug::WitnessPromoted) => Err(Refusal::Owner),
        Who::Owner
        | Who::OwnerForRoles
        | Who::MemberThenOwner
        | Who::MemberWithinLimits
        | Who::MemberOrOwner
        | Who::MemberToCancel
        | Who::OwnerToOrder
        | Who::MemberWithConsent
        | Who::Member => match change.state.role(change.node) {
            Some(RosterRole::Full) => Ok(()),
            _ if planted(Bug::WitnessObeyed) => Ok(()),
            Some(RosterRole::Witness | RosterRole::Wipe) | None => Err(Refusal::Member),
        },
        Who::Signed | Who::AnyWithinLimits | Who::Maker | Who::Itself | Who::ItselfSigned | Who::Wrapper | Who::Any => {
            Ok(())
        }
    }
}

/// True if the command makes a node a witness, or makes a witness something else. Marking it as broken does neither.
fn changes_role(change: &StateChange<'_>, command: &Command) -> bool {
    let Command::SetNode { node, standing: Some(standing), .. } = command else { return false };
    if *standing == MemberState::Faulty {
        return false;
    }
    let Some(role) = change.state.role(*node) else { return false };
    let is_witness = role == RosterRole::Witness;
    let becomes_witness = *standing == MemberState::Witness;
    is_witness != becomes_witness
}

/// Applies a command if the owner signed the roster as it is after that command. The first such signature gives the
/// zone its roster.
pub(super) fn by_owner(change: &mut StateChange<'_>, signed: &Roster, command: Option<&Command>) -> ApplyResult {
    if let Some(command) = command
        && !matches!(who(command), Who::Owner | Who::OwnerForRoles | Who::MemberThenOwner)
    {
        return Err(Refusal::State("a command that needs no node list"));
    }
    let zone = change.state.zone.as_ref().ok_or(Refusal::NoZone)?;
    if !signed.is_signed_for(zone) {
        return Err(Refusal::Signature);
    }
    let (mut after, rows) = tried(change.state, change.now, change.node, command)?;
    let mut next = Roster::next(&after, signed.signature.clone())?;
    if planted(Bug::OldSignatureCounts) {
        next.serial = signed.serial;
    }
    if next != *signed && !planted(Bug::AnyListCounts) {
        return Err(Refusal::Differs("the node list signed by the owner"));
    }
    let zone = after.zone.as_mut().filter(|z| z.has_named_key()).ok_or(Refusal::Differs("the owner's key"))?;
    zone.roster = Some(next);
    zone.cut_off.clear();
    zone.mandates.clear();
    *change.state = after;
    change.rows.extend(rows);
    change.rows.insert(StateRow::Zone);
    Ok(())
}

/// Refuses a signature that is not the owner's for this act. Call [`use_owner_approval`] once all other checks have
/// passed.
pub(super) fn check_owner_approval(
    change: &StateChange<'_>,
    act: OwnerAction<'_>,
    word: &OwnerApproval,
) -> ApplyResult {
    let zone = change.state.zone.as_ref().ok_or(Refusal::NoZone)?;
    if allows(zone, act, word, change.now) { Ok(()) } else { Err(Refusal::Signature) }
}

/// Counts the command's signature as used, if it has one, so that nobody can replay it.
pub(super) fn use_owner_approval(change: &mut StateChange<'_>, act: OwnerAction<'_>, word: Option<&OwnerApproval>) {
    let Some(word) = word else { return };
    let Some(zone) = &mut change.state.zone else { return };
    zone.owner_words += 1;
    zone.last_word =
        if zone.roster.is_some() { Some(UsedApproval::new(zone.generation, act, word.clone())) } else { None };
    change.rows.insert(StateRow::Zone);
}

#[cfg(test)]
mod tests {
    use super::TABLE;
    use crate::samples::kind_of;

    #[test]
    fn the_page_on_security_has_this_table() {
        let row = |(commands, who, proof): &(&[&str], &str, &str)| {
            let kinds: Vec<String> = commands.iter().map(|name| format!("`{}`", kind_of(name))).collect();
            format!("| {} | {who} | {proof} |\n", kinds.join(", "))
        };
        let rows: String = TABLE.iter().map(row).collect();
        let table = format!("| command | who may say it | how that is proven |\n| --- | --- | --- |\n{rows}\n");
        let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/dev/promises.md")).unwrap();
        assert!(page.contains(&table), "docs/dev/promises.md must have this table:\n\n{table}");
    }
}
