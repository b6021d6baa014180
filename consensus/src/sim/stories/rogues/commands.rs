//! The commands that rogues and the owner choose from.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::crypto::Signer as _;
use zoneward_model::commands::Command;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::commands::owner_approval::{OwnerAction, first_voter_message};
use zoneward_model::membership::mandate::Mandate;
use zoneward_model::membership::roster;
use zoneward_model::planning::work::Work;
use zoneward_model::records::heads::FirstVoterVoucher;
use zoneward_model::records::{MemberState, RefusedSource, State};
use zoneward_model::retention::erasure::{ErasureStep, TargetFinding};
use zoneward_model::retention::retention_policy::SourceRetention;
use zoneward_model::samples as s;
use zoneward_model::sources::mirrors;

use super::{MEMBER, STRANGER, TIME_MS, WITNESS, Zone, id};

/// The kinds that a witness may say: those of a leader, and those about itself. This list does not rely on the table.
const FOR_ANYBODY: &str = "open_checkpoint run_schedule refuse_task abandon_checkpoint store_checkpoint \
    finish_checkpoint abandon_sector forget_keys end_lease publish_head separate_backups redate upgrade forget \
    forget_versions start_node wiped reach credit staged unstaged set_maintenance give_mandate";

pub fn is_for_anybody(command: &Command) -> bool {
    FOR_ANYBODY.split(' ').any(|kind| kind == command.kind())
}

/// Commands of every kind that leaves the list of nodes and keys alone.
pub static EVERYDAY: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let (checkpoint, sector, token) = (s::checkpoint(1), s::sector(1), s::digest(1));
    let refused = || RefusedSource { source: s::source(1), code: RefusedSource::GONE, why: "gone".into() };
    let mut all = s::story();
    all.extend([
        Command::RemoveSource { source: s::source(2) },
        Command::SeparateDevices { former_nodes: Vec::new() },
        Command::SeparateBackups {},
        Command::RaiseLevel {},
        Command::AllowPatches { devices: 7 },
        Command::Upgrade { level: 4, devices: 7 },
        Command::Drills {
            source: s::source(1),
            change: zoneward_model::sources::workloads::DrillsChange::Switch { on: true },
        },
        Command::Journals {
            change: zoneward_model::sources::journals::JournalChange::Fold { checkpoint, sources: vec![s::source(1)] },
        },
        Command::Drilled { source: s::source(1), seq: 1, failure: None },
        Command::Mirror { source: s::source(1), change: mirrors::MirrorChange::Hold {} },
        Command::MoveSources { sources: vec![(s::source(1), 0)], to: id(MEMBER), how: mirrors::MoveReason::Takeover },
        Command::OpenMerge { layer: s::layer(9), checkpoint, source: s::source(1) },
        Command::FinishMerge { layer: s::layer(9), replaces: vec![s::layer(2)] },
        Command::RevertPrune { layers: Vec::new(), chains: Vec::new(), targets: vec![s::target(1)], is_last: true },
        Command::RemovedCopies { copies: vec![s::copy(1)] },
        Command::AnswerAlarm { source: s::source(1), until_seq: 1, is_undone: false, owner: None },
        Command::SetAutoPrune { on: true },
        Command::Pause { seconds: 60 },
        Command::KeepMoments { seconds: 3600 },
        Command::Continuous {
            checkpoint,
            source: s::source(1),
            step: zoneward_model::sources::continuous::ContinuousStep::Read { read_ms: 1, log: None },
        },
        Command::Adopt { parcel: Box::default() },
        Command::SetNodeDomain { node: s::node(), domain: Some("parents".into()) },
        Command::MapBucket {
            name: "photos".into(),
            bucket: zoneward_model::sources::names::NamedBucket {
                url: "s3://host/photos".into(),
                credentials: String::new(),
            },
        },
        Command::Store { change: zoneward_model::records::bucket_store::StoreChange::Init { copies: 3 } },
        Command::CountAudits { target: s::target(1), spent: Default::default(), bookmark: None },
        Command::SetSwap { target: s::target(1), swap_s: Some(1) },
        Command::IdentifyCopy { copy: s::copy(1), stored_id: token },
        Command::AbandonSector { sector },
        Command::ForgetKeys { sectors: vec![sector] },
        Command::RaiseCopies { sectors: vec![sector], copies: 3 },
        Command::HandOver { n: 1, signatures: Vec::new() },
        Command::StartNode { incarnation: 1, version: "1".into() },
        Command::Wiped {},
        Command::OfferSecret { epoch: 2, check: token },
        Command::HoldSecret { epoch: 2, check: token },
        Command::OpenInvite { token, expires_ms: 10 * TIME_MS, witness: false, name: None },
        Command::CloseInvite { token },
        Command::Claim { incarnation: 1, work: vec![Work::Publish { target: s::target(1) }] },
        Command::EndLease { epoch: 1 },
        Command::Reach { targets: vec![s::target(1)] },
        Command::Staged { sector, copy: s::copy(1) },
        Command::Unstaged { sector },
        Command::RefuseTask { checkpoint, refused: refused() },
        Command::PassTask { checkpoint, refused: refused() },
        Command::Redate { to_ms: 1000 },
        s::forget_versions(&[s::version(2, 2)]),
        Command::RememberVersions { versions: vec![s::version(2, 2)] },
        Command::SetSourceRetention { source: s::source(1), retention: SourceRetention::KeepAll },
        Command::SeparateHistories {},
        Command::RenameSource { source: s::source(2), path: "/moved".into(), excludes: Vec::new() },
    ]);
    let id = s::erasure(1);
    let steps = [
        ErasureStep::Cancel { id },
        ErasureStep::Waiting { id, waits_for: Vec::new() },
        ErasureStep::Verified { id, newest: Some(s::checkpoint(2)) },
        ErasureStep::Found { id, target: s::target(2), finding: TargetFinding::Erased { at_ms: 1 } },
    ];
    all.extend(steps.map(|step| Command::Erase { step }));
    all
});

impl Zone {
    /// Commands about nodes and keys. Only a spare device is removed or wiped, so that the zone lives on.
    pub(super) fn owners_commands(&self) -> Vec<Command> {
        let node = id(self.pick(&[1, MEMBER, WITNESS, 4, self.spare]));
        let standings = [
            MemberState::Member,
            MemberState::Draining,
            MemberState::Faulty,
            MemberState::Witness,
            MemberState::Standby,
        ];
        let (public_key, certificate) = (s::public_key(STRANGER), "Y2Vy".into());
        vec![
            s::add_node(STRANGER),
            Command::UseInvite { token: s::digest(1), node: id(STRANGER), public_key, certificate },
            Command::RemoveNode { node: id(self.spare) },
            Command::WipeNode { node: id(self.spare) },
            Command::SetNode { node: id(self.spare), name: None, standing: Some(MemberState::Standby) },
            Command::SetNode { node, name: None, standing: Some(self.pick(&standings)) },
            Command::SetNode { node: id(WITNESS), name: None, standing: Some(MemberState::Member) },
            s::set_owner_key(255),
            Command::SetOwnerFile { before: s::digest(0), now: s::digest(255) },
        ]
    }

    /// Commands that carry a rogue's signature in place of the owner's.
    pub(super) fn self_signed(&self, state: &State) -> Vec<Command> {
        let (key, node) = (s::key(MEMBER), id(MEMBER));
        let signature = |generation| STANDARD.encode(key.sign(&first_voter_message(s::zone(), generation, node)));
        let word = |generation| FirstVoterVoucher { generation, node, signature: signature(generation) };
        let mut all = vec![
            Command::Vouch { word: word(0) },
            Command::VouchAnew { word: word(1) },
            Command::RecoverQuorum { generation: 1, signature: signature(1) },
        ];
        let (checkpoints, checkpoint) = (vec![s::checkpoint(1)], s::checkpoint(9));
        let signed = |act| (self.roll(2) == 0).then(|| s::word(state, &key, act));
        let owner = signed(OwnerAction::Forget { checkpoints: &checkpoints, now: true });
        all.extend([
            Command::Forget { checkpoints: checkpoints.clone(), now: true, owner },
            Command::SetGrace { grace_s: 1, owner: signed(OwnerAction::Grace { grace_s: 1 }) },
            Command::OpenRewrite {
                checkpoint,
                max_waste: None,
                owner: Some(s::word(state, &key, OwnerAction::Prune { checkpoint })),
            },
        ]);
        let confirmed =
            zoneward_model::retention::previous_policy::ConfirmedChanges { rules: true, ..Default::default() };
        let owner = s::word(state, &key, OwnerAction::KeepLess { digest: confirmed.digest(&state.policy) });
        all.push(Command::ConfirmRetention { confirmed, owner });
        all.push(Command::Excuse { node: id(1), owner: s::word(state, &key, OwnerAction::Excuse { node: id(1) }) });
        let change = zoneward_model::retention::unreferenced::MarkChange::Mark(vec![s::copy(9)]);
        let owner = signed(change.act(s::target(1)));
        all.push(Command::Unreferenced { target: s::target(1), change, owner });
        let versions = vec![s::version(2, 2)];
        let owner = signed(zoneward_model::retention::versions::forget_act(&versions, true));
        all.push(Command::ForgetVersions { versions, now: true, owner });
        all.push(s::erase_by(state, &key, s::erasure_order(s::erasure(2), s::source(1), "a", true)));
        let mandate = Mandate::new(state, id(self.pick(&[1, MEMBER])), &key, [node].into());
        all.extend(mandate.map(|mandate| Command::GiveMandate { mandate }));
        all.extend(roster::by_owner(state, &key, node, Some(self.pick(&self.owners_commands()))));
        all
    }

    /// The command inside both wrappers, as far as they fit.
    pub(super) fn wrapped(&self, state: &State, command: Command) -> [Command; 2] {
        let epoch = state.leases.keys().next().copied().unwrap_or(1);
        let seen = edit_conflicts::before(state, &command).unwrap_or(s::digest(0));
        let command = Box::new(command);
        [Command::Under { epoch, command: command.clone() }, Command::IfSeen { seen, command }]
    }

    pub(super) fn any_command(&self, state: &State) -> Command {
        let recent = &self.overheard[self.overheard.len().saturating_sub(3)..];
        match self.roll(10) {
            0 | 1 => self.pick(&self.owners_commands()),
            2 => self.pick(&self.wrapped(state, self.pick(&self.owners_commands()))),
            3 => self.pick(&self.self_signed(state)),
            4 if !recent.is_empty() => self.pick(recent),
            _ => self.pick(&EVERYDAY),
        }
    }

    /// The command that a rogue puts under the owner's signature for `wished`.
    pub(super) fn bent(&self, wished: Option<&Command>) -> Command {
        match wished {
            Some(Command::SetOwnerKey { fingerprint, .. }) => {
                Command::SetOwnerKey { fingerprint: *fingerprint, public: "cm9ndWU=".into() }
            }
            _ => self.pick(&self.owners_commands()),
        }
    }

    /// The owner's next change, if there is one. `Some(None)` confirms the list.
    pub(super) fn owners_wish(&mut self, state: &State) -> Option<Option<Command>> {
        let (node, number) = (id(self.spare), self.roll(200) as u8);
        Some(match self.roll(6) {
            0 => Some(s::set_owner_key(number)),
            1 => {
                let before = state.zone.as_ref()?.owner_files.last().copied().unwrap_or(s::digest(201));
                Some(Command::SetOwnerFile { before, now: s::digest(number) })
            }
            2 | 3 if !state.nodes.contains_key(&node) => {
                self.spare = self.spare.checked_add(1)?;
                Some(s::add_node(self.spare))
            }
            2 => Some(Command::RemoveNode { node }),
            3 => Some(Command::WipeNode { node }),
            _ => None,
        })
    }
}
