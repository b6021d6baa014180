//! Checks a new target, and adds it.

use zoneward_backup::copies::readded_target::{self, RediscoveredCopies};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_targets::{MARKER_NAME, Url};
use zoneward_zone::Zone;
use zoneward_zone::init::{TargetAccess, add_target, try_target};
use zoneward_zone::state::dry_run::DryRunDepth;

use super::folder::{self, FolderWarning};
use super::place::{check_answers, check_place};
use super::{TargetAddress, check_domain, check_name};
use crate::errors::{Failure, table};
use crate::text::units::plural;
use crate::{OpContext, OpOutcome};

/// A new target whose address, name and domain are valid. No server has been contacted yet.
#[derive(Clone, Debug)]
pub struct TargetCandidate {
    pub address: TargetAddress,
    name: String,
    domain: Option<String>,
}

impl TargetCandidate {
    /// Checks an address, and gives the target a free name. This may wait for a disk.
    pub fn at(cx: &OpContext, address: TargetAddress) -> Result<Self, Failure> {
        let state = cx.state();
        let url = &address.access.url;
        check_place(cx, url, None)?;
        if let Url::File(folder) = url {
            crate::mirrors::refuse_target(cx, folder)?;
        }
        if let Some(t) = state.targets.values().find(|t| t.url == url.to_string()) {
            // Scripts rely on these numbers: a location with backups is refused as taken, unless it is to be shared.
            let is_emptied = matches!(url, Url::File(folder) if !folder.join(MARKER_NAME).exists());
            let is_taken = t.pointer.is_some() && !is_emptied;
            let kind = if is_taken && !address.shared { table::OTHER_TARGET } else { table::CHANGE_REFUSED };
            let what = "the zone already has this target";
            let why = t!("the zone already has it, under the name {}", t.name);
            let help = t.is_disk().then(|| t!("for another disk at the same mount point, use a different folder name"));
            return Err(Failure { help, ..Failure::new(kind, what) }.why(&why).conflict_at(what, "/address", why));
        }
        if let Url::File(at) = url {
            super::missing_disk::refuse_unmounted(at)?;
        }
        Ok(Self { name: state.free_target_name(), address, domain: None })
    }

    /// Sets the domain, and the name if one is given. An empty domain is none.
    pub fn label(&mut self, state: &State, name: Option<String>, domain: Option<String>) -> Result<(), Failure> {
        let name = name.unwrap_or_else(|| self.name.clone());
        check_name(state, &name)?;
        if let Some(domain) = &domain {
            check_domain(domain)?;
        }
        self.name = name;
        self.domain = domain.filter(|d| !d.is_empty()).as_deref().map(super::stored_domain);
        Ok(())
    }

    pub fn url(&self) -> &Url {
        &self.address.access.url
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn domain(&self) -> Option<&str> {
        self.domain.as_deref()
    }
}

/// The warnings about a new target, if it is a folder. This may wait for a disk.
pub fn doubts(cx: &OpContext, url: &Url) -> Result<Vec<FolderWarning>, Failure> {
    let Url::File(at) = url else { return Ok(Vec::new()) };
    check_answers(cx, url)?;
    Ok(folder::doubts(at, cx.home(), &cx.state(), cx.me()))
}

/// The warning about a server that works, but lacks something.
pub fn caveat(TargetAccess { url, credentials }: &TargetAccess) -> Option<Text> {
    zoneward_targets::caveat(url, credentials.as_ref()).map(|caveat| t!("target {url}: {caveat:t}"))
}

#[derive(Clone, Copy, Debug)]
pub struct AddedTarget {
    pub id: TargetId,
    /// It has sectors of this zone, from before it was removed.
    pub has_old_copies: bool,
}

/// Creates the target, and records it in the zone.
pub fn add(cx: &OpContext, new: TargetCandidate) -> Result<OpOutcome<AddedTarget>, Failure> {
    if cx.is_rehearsal() {
        return rehearse(cx, new).map(OpOutcome::new);
    }
    let TargetCandidate { address: TargetAddress { access, shared, .. }, name, domain } = new;
    let state = cx.state();
    let unbound = state.sources.values().filter_map(|source| super::choice::unbound(&state, source));
    let warnings = Vec::from_iter(caveat(&access).into_iter().chain(unbound));
    let added = cx.with_zone(move |zone| {
        let id = add_target(zone, &access, &name, domain, shared)?;
        // Only this handle has the target open yet. `check` names one that cannot be listed.
        let has_old_copies = readded_target::unknown_on(zone, id).is_ok_and(|files| !files.is_empty());
        Ok(AddedTarget { id, has_old_copies })
    })?;
    Ok(OpOutcome::with_warnings(added, warnings))
}

/// Records a target without creating it.
fn rehearse(cx: &OpContext, new: TargetCandidate) -> Result<AddedTarget, Failure> {
    let TargetCandidate { address: TargetAddress { access, shared, .. }, name, domain } = new;
    let id = TargetId::random();
    let alias = cx.read_zone(|zone| {
        if zone.rehearsal() == Some(DryRunDepth::Online) {
            try_target(zone.keys(), &access, shared)?.check_recovery()?;
        }
        Ok(zone.keys().alias(id))
    })?;
    cx.propose(Command::AddTarget { target: id, name, url: access.url.to_string(), alias, domain, credentials: None })?;
    Ok(AddedTarget { id, has_old_copies: false })
}

/// How to make old copies count.
pub const OLD_COPIES_WAIT: &str = "this target was previously removed from this zone, and still has its copies. To \
     use them again: zoneward check --with-owner-key";

/// Lets the copies on a target count that the zone has forgotten with it. Returns their number.
pub fn take_old_copies(zone: &mut Zone, id: TargetId, owner: &OwnerKeys) -> Result<OpOutcome<u64>, Failure> {
    let RediscoveredCopies { taken, unopened } = readded_target::take(zone, id, owner)?;
    let mut warnings = Vec::new();
    if unopened > 0 {
        let name = zone.state().targets.get(&id).map_or("", |target| &target.name);
        warnings.push(t!(
            "{} on target {name} cannot be opened, so the zone does not rely on that data",
            plural(unopened, "sector", "sectors")
        ));
    }
    Ok(OpOutcome::with_warnings(taken, warnings))
}
