//! Changes, evacuates and removes the zone's targets.
//!
//! A target may hold the only copy of a sector or of a journal. So [`remove`] refuses it, or begins to *evacuate* it,
//! which makes those copies elsewhere, unless the user has agreed to lose them. It deletes no file.
//!
//! One [`change`] becomes several commands, so all values are checked first. Moving, pausing, evacuating and removing a
//! target trigger a notification, because each can silently end the backups there.

use zoneward_backup::journal::survey;
use zoneward_model::commands::Command;
use zoneward_model::commands::edit_conflicts::of_target;
use zoneward_model::health::quotas::Price;
use zoneward_model::records::{State, TargetRecord};
use zoneward_sectors::ids::{Digest, TargetId};
use zoneward_targets::code::TargetCode;
use zoneward_targets::{Credentials, DirectoryTarget, Url};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::init::{TargetEdit, credentials_of, edit_target, set_credentials};
use zoneward_zone::storage::archived;

use super::choice::before_leaving;
use super::code::merged;
use super::place::{check_place, parse_url};
use super::{check_domain, check_name, known, unusable_credentials};
use crate::errors::{Failure, table};
use crate::health::quotas::{self, TermInput};
use crate::notifications::alerts::changes::{self, ChangeKind};
use crate::text::units::{bytes, plural};
use crate::{OpContext, OpOutcome};

/// A smaller quota is probably a number without its unit.
const QUOTA_PLAUSIBLE_MIN: u64 = 1 << 20;

/// Changes to a target. Settings that are `None` stay.
#[derive(Debug, Default)]
pub struct TargetChange {
    /// The hash of the settings that the caller saw. The zone refuses the change if they differ by then.
    pub seen: Option<Digest>,
    pub name: Option<String>,
    /// The same target must be there. Only the command line sets this, because the stored credentials are sent there.
    pub url: Option<Url>,
    pub login: Option<NewCredentials>,
    /// An empty one removes the domain.
    pub domain: Option<String>,
    pub paused: Option<bool>,
    pub evacuating: Option<bool>,
    /// Begins an evacuation even if no other target can take the copies yet.
    pub may_await_target: bool,
    pub price: Option<TermInput<Price>>,
    pub paid_until: Option<TermInput<u64>>,
    pub quota: Option<TermInput<u64>>,
    /// Bytes that audits may read in a month.
    pub audit_budget: Option<TermInput<u64>>,
    /// The account of the target's owner on a server of this node, and that server's folder.
    pub in_return: Option<TermInput<(String, std::path::PathBuf)>>,
    /// Seconds between two swaps of a disk that is rotated with others.
    pub swap: Option<TermInput<u32>>,
    /// Whether a folder of this node keeps parity beside new sectors. The folder itself stores that setting.
    pub parity: Option<bool>,
}

/// New credentials. They are stored only if they open the target.
#[derive(Debug)]
pub enum NewCredentials {
    /// All of them, as in a file: a certificate or host key that they lack is dropped.
    Whole(Credentials),
    /// The stored certificate, pin and host key stay unless these name others. No old secret stays: it must not go to a
    /// server that the new values vouch for.
    Secrets(Credentials),
}

impl TargetChange {
    fn edits_record(&self) -> bool {
        self.name.is_some() || self.url.is_some() || self.domain.is_some() || self.evacuating.is_some()
    }

    fn edits_terms(&self) -> bool {
        self.price.is_some()
            || self.paid_until.is_some()
            || self.quota.is_some()
            || self.in_return.is_some()
            || self.audit_budget.is_some()
    }

    fn check(&self, cx: &OpContext, state: &State, old: &TargetRecord) -> Result<(), Failure> {
        let edits_other = self.paused.is_some() || self.login.is_some() || self.swap.is_some() || self.parity.is_some();
        if !edits_other && !self.edits_record() && !self.edits_terms() {
            return Err(Failure::new(table::BAD_COMMAND_LINE, "there is nothing to set")
                .help(
                    "--name, --url, --domain, --price, --paid-until, --quota, --audit-budget, --swap-every or --parity",
                )
                .at("", "there is nothing to change"));
        }
        if let Some(name) = &self.name
            && *name != old.name
        {
            check_name(state, name)?;
        }
        if let Some(domain) = &self.domain {
            check_domain(domain)?;
        }
        if let Some(url) = &self.url {
            check_place(cx, url, Some(old.id))?;
        }
        let needs_other_target = self.evacuating == Some(true) && !self.may_await_target;
        let has_other_target = state.usable_targets().any(|other| other.id != old.id);
        if needs_other_target && !has_other_target {
            let why = "no other target can take its copies: add one, or resume a paused one";
            return Err(Failure::new(table::LAST_TARGET, why).conflict(why));
        }
        Ok(())
    }

    /// The folder whose parity this change sets, if it does.
    fn folder_for_parity(&self, old: &TargetRecord) -> Result<Option<DirectoryTarget>, Failure> {
        if self.parity.is_none() {
            return Ok(None);
        }
        let Some(Url::File(path)) = self.url.clone().or_else(|| old.url.parse().ok()) else {
            return Err(Failure::new(table::BAD_COMMAND_LINE, "--parity applies only to folder targets").help(
                "a target server stores parity unless its own folder contains the file parity/off. Other targets \
                 have no parity",
            ));
        };
        Ok(Some(DirectoryTarget::open(&path, Some(old.id)).map_err(ZoneError::from)?))
    }

    /// The command that changes how the target is swapped, if this change does.
    fn swap_command(&self, old: &TargetRecord) -> Result<Option<Command>, Failure> {
        let Some(TermInput(swap_s)) = self.swap else { return Ok(None) };
        if swap_s == old.swap_s {
            return Ok(None);
        }
        let is_disk = match &self.url {
            Some(url) => matches!(url, Url::File(_)),
            None => old.is_disk(),
        };
        if swap_s.is_some() && !is_disk {
            let why = "only a folder on a disk can be swapped";
            return Err(Failure::new(table::BAD_COMMAND_LINE, why).at("/swap_every", why));
        }
        Ok(Some(Command::SetSwap { target: old.id, swap_s }))
    }
}

/// Changes a target. All values are checked before the first command is proposed.
pub fn change(cx: &OpContext, target: TargetId, mut change: TargetChange) -> Result<OpOutcome<()>, Failure> {
    let state = cx.state();
    let old = known(&state, target)?;
    change.check(cx, &state, old)?;
    let mut unbound = None;
    if change.evacuating == Some(true) {
        unbound = before_leaving(&state, old)?;
        if state.has_moments() && !cx.is_rehearsal() {
            cx.with_zone(survey::record_all)?;
        }
    }
    let swap = change.swap_command(old)?;
    let parity = change.folder_for_parity(old)?.zip(change.parity);
    let in_return = match &change.in_return {
        Some(TermInput(Some((account, data)))) => Some(Some(super::balance::in_return(cx, account, data)?)),
        Some(TermInput(None)) => Some(None),
        None => None,
    };
    let credentials = match change.login.take() {
        Some(login) => resolve(cx, old, change.url.as_ref(), login)?,
        None => None,
    };
    let edits_record = change.edits_record();
    let edits_terms = change.edits_terms();
    let TargetChange { mut seen, name, url, domain, paused, evacuating: leaving, price, paid_until, quota, .. } =
        change;
    let domain = domain.as_deref().map(super::stored_domain);
    let mut warnings = Vec::new();
    if let Some(TermInput(Some(len))) = quota
        && len < QUOTA_PLAUSIBLE_MIN
    {
        warnings.push(t!("a quota of {} is too small for any backup: add a unit, as in --quota 500GiB", bytes(len)));
    }
    warnings.extend(unbound);

    // In a conditional request, each command is based on the settings that the one before has left.
    let renewed = |seen: Option<Digest>| -> Result<Option<Digest>, Failure> {
        if seen.is_none() {
            return Ok(None);
        }
        Ok(Some(of_target(known(&cx.state(), target)?)))
    };
    if url.is_some() {
        let edit = TargetEdit { name, url, credentials, domain, leaving };
        cx.with_zone(move |zone| edit_target(zone, target, edit))?;
        if known(&cx.state(), target)?.url != old.url {
            changes::note(cx, ChangeKind::TargetMoved, vec![old.name.clone()]);
        }
        seen = renewed(seen)?;
    } else {
        if let Some(credentials) = credentials {
            open_with(cx, target, credentials)?;
            seen = renewed(seen)?;
        }
        if edits_record {
            cx.propose_if(seen, Command::EditTarget { target, name, url: None, domain, leaving })?;
            seen = renewed(seen)?;
        }
    }
    if leaving == Some(true) && !old.leaving {
        changes::note(cx, ChangeKind::TargetStopped, vec![old.name.clone()]);
    }
    if edits_terms {
        // The command replaces all terms, so it must never undo another person's change.
        let now = known(&cx.state(), target)?.clone();
        let mut terms = quotas::changed(now.terms.clone(), price, paid_until, quota);
        if let Some(in_return) = in_return {
            terms.in_return = in_return;
        }
        if let Some(TermInput(budget)) = change.audit_budget {
            terms.audit_bytes = budget;
        }
        cx.propose_if(seen.or(Some(of_target(&now))), Command::SetTerms { target, terms })?;
        seen = renewed(seen)?;
    }
    if let Some((folder, is_on)) = parity
        && !cx.is_rehearsal()
    {
        folder.set_parity(is_on).map_err(ZoneError::from)?;
    }
    if let Some(command) = swap {
        cx.propose_if(seen, command)?;
        seen = renewed(seen)?;
    }
    if paused.is_some() {
        cx.propose_if(seen, Command::SetTarget { target, paused, owner_key_hash: None })?;
    }
    if paused == Some(true) && !old.paused {
        changes::note(cx, ChangeKind::TargetStopped, vec![old.name.clone()]);
    }
    Ok(OpOutcome::with_warnings((), warnings))
}

/// The credentials to store. A target that moves to a folder ignores them, as a new one does.
fn resolve(
    cx: &OpContext,
    old: &TargetRecord,
    moved: Option<&Url>,
    login: NewCredentials,
) -> Result<Option<Credentials>, Failure> {
    let url = match moved {
        Some(url) => url.clone(),
        None => parse_url(&old.url).map_err(|f| f.in_field("/credentials"))?,
    };
    match (&url, login) {
        (Url::File(_), _) if moved.is_some() => Ok(None),
        (Url::File(_), _) => Err(unusable_credentials(&t!("a local folder does not need credentials"))),
        (_, NewCredentials::Whole(all)) => Ok(Some(all)),
        (_, NewCredentials::Secrets(new)) => {
            let stored = cx.read_zone(|zone| Ok(credentials_of(zone, old.id)?))?;
            merged(new, &TargetCode::plain(&url, stored.as_ref()).credentials).map(Some)
        }
    }
}

/// Stores credentials. If the target does not open with them, that is their fault and not the zone's.
fn open_with(cx: &OpContext, target: TargetId, credentials: Credentials) -> Result<(), Failure> {
    cx.with_zone(move |zone| match set_credentials(zone, target, &credentials) {
        Err(e @ ZoneError::Target(_)) => Ok(Err(Failure::from(e).in_field("/credentials"))),
        other => other.map(Ok),
    })?
}

/// What happens to the copies on a target that is to be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopiesPolicy {
    /// All must have been made again elsewhere. Until then the target is evacuated instead of removed.
    Evacuate,
    /// They may be abandoned, unless one is the only copy of its sector.
    KeepOne,
    /// They are abandoned, even the only ones.
    Lose,
}

/// Removes a target from the zone, or begins to evacuate it. Its files stay where they are.
pub fn remove(
    cx: &OpContext,
    target: TargetId,
    copies: CopiesPolicy,
    seen: Option<Digest>,
) -> Result<OpOutcome<()>, Failure> {
    let state = cx.state();
    before_leaving(&state, known(&state, target)?)?;
    let may_lose = copies == CopiesPolicy::Lose;
    if !may_lose && state.has_moments() && !cx.is_rehearsal() {
        // A node may have appended to its journal on this target since its last report to the zone.
        cx.with_zone(survey::record_all)?;
    }
    let state = cx.state();
    let name = &known(&state, target)?.name;
    let archived = archived::only_on(&state, target);
    if copies == CopiesPolicy::Evacuate && state.left_on(target) + archived > 0 {
        // Some copies are not made elsewhere yet.
        return change(cx, target, TargetChange { seen, evacuating: Some(true), ..TargetChange::default() });
    }
    let advice = match state.targets.len() {
        1 => t!("add another target first: zoneward target add URL, then zoneward target evacuate {name}"),
        _ => t!("zoneward target evacuate {name} copies the data elsewhere first; --lose-copies abandons this data"),
    };
    let only = (state.only_on(target).len() + archived) as u64;
    if only > 0 && !may_lose {
        return Err(Failure::new(
            table::TARGET_HAS_ONLY_COPY,
            t!("target {name} holds the only copy of {}", plural(only, "sector", "sectors")),
        )
        .help(advice));
    }
    if let Some(journal) = state.journals_only_on(target).next()
        && !may_lose
    {
        let device = state.label(journal.node);
        return Err(Failure::new(
            table::TARGET_HAS_ONLY_COPY,
            t!("target {name} holds the only copy of the last recovery points of {device}"),
        )
        .why(
            "a running daemon copies them elsewhere once you evacuate the target, and so does a backup of their source",
        )
        .help(advice));
    }
    match cx.propose_if(seen, Command::RemoveTarget { target, lose: may_lose }) {
        // The zone refuses to lose its last target. REST passes that refusal on, so its fault stays.
        Err(refusal) if refusal.is(table::CHANGE_REFUSED) && state.targets.len() == 1 => {
            let last = Failure::new(table::LAST_TARGET, t!("target {name} is the zone's only target"))
                .help("add another one first: zoneward target add URL");
            Err(Failure { fault: refusal.fault, ..last })
        }
        Err(failure) => Err(failure),
        Ok(_) => {
            changes::note(cx, ChangeKind::TargetRemoved, vec![name.clone()]);
            Ok(OpOutcome::new(()))
        }
    }
}
