//! Settings such as "two copies" do not say whether data would survive: both may be on one disk, out of date, or
//! damaged.
//!
//! So reliability is found by simulation. For each source, the loss of a disk, a device and a site is tried on the
//! stored copies, to see which backup could still be restored. The worst result gives the rating. Losing up to a day of
//! changes counts as no loss. `docs/dev/levels.md` has all rules.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{NodeId, TargetId};

use super::content::{SourceBackups, SourceVersion, ZoneContent};
use super::places::{KnownLocation, PlaceDistance};
use super::sites::{self, Site};
use super::{
    DAY_MS, Level, MISSING_MS, Observations, RatingCause, RatingFinding, SpareTarget, TargetAnswer, WEEK_MS, about,
    first_node_name, is_gone, node_name, store_outlasts_a_machine, target_name, worst,
};
use crate::limits::COPIES_MAX;
use crate::records::{MemberState, Node, RefusedSource, Source, State, TargetRecord, TaskState};

/// Rates these sources. `now_ms` must not be before the zone's own time.
pub fn level<'a>(
    state: &'a State,
    seen: &'a Observations,
    content: &'a ZoneContent<'a>,
    sources: &[&Source],
    now_ms: u64,
) -> Level {
    let world = LossSimulation::of(state, seen, content, now_ms);
    let mut found = world.of_zone();
    for source in sources {
        if let Some(finding) = world.of_source(source) {
            // An old or damaged backup must not hide a greater risk.
            let is_about_backup = matches!(
                finding.cause,
                RatingCause::Stale { .. } | RatingCause::StoredInPart { .. } | RatingCause::OnlyPart { .. }
            );
            if is_about_backup
                && let Some(risk) = world.of_disks(source)
                && risk.number > finding.number
            {
                found.push(risk);
            }
            found.push(finding);
        }
        found.extend(world.of_last_backup(source));
    }
    if !sources.is_empty() && sources.iter().all(|source| world.is_all_lost(source)) {
        found.push(RatingFinding { number: 7, cause: RatingCause::AllLost });
    }
    // The kit has its own reminder, so it is a finding only where it lowers the rating.
    if let Some(kit) = world.of_kit()
        && found.iter().all(|other| other.number < kit.number)
    {
        found.push(kit);
    }
    worst(found, RatingCause::AllSurvives)
}

/// Whether a source's own files still exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Original {
    There,
    /// The last backup could not read it.
    Doubtful,
    /// A person marked its nodes as broken, or removed them.
    Gone,
}

/// Things that are lost together.
#[derive(Debug, Default)]
struct Loss {
    targets: BTreeSet<TargetId>,
    /// The zone's state is lost on all nodes, and only its copies on targets are left.
    state: bool,
}

/// The cost of a loss for one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cost {
    /// At most the changes of one day.
    Little,
    /// The changes of this much time, ms.
    Changes(u64),
    Everything,
}

/// The zone, prepared for trying losses.
struct LossSimulation<'a> {
    state: &'a State,
    seen: &'a Observations,
    content: &'a ZoneContent<'a>,
    now_ms: u64,
    /// Targets whose address leads to another store, or that are missing. Their copies do not count.
    uncounted: BTreeSet<TargetId>,
    places: BTreeMap<TargetId, KnownLocation>,
    domains: BTreeMap<&'a str, BTreeSet<TargetId>>,
}

impl<'a> LossSimulation<'a> {
    fn of(state: &'a State, seen: &'a Observations, content: &'a ZoneContent<'a>, now_ms: u64) -> Self {
        // While nothing responds, the fault may be this node's.
        let one_answers = seen.targets.values().any(|a| *a == TargetAnswer::Yes);
        let is_uncounted = |t: &&TargetRecord| match seen.targets.get(&t.id) {
            Some(TargetAnswer::Yes) => false,
            Some(TargetAnswer::Wrong) => true,
            Some(TargetAnswer::Away) | None => one_answers && is_missing(state, seen, t, now_ms),
        };
        let uncounted = state.targets.values().filter(is_uncounted).map(|t| t.id).collect();
        let places = state.targets.values().map(|t| (t.id, KnownLocation::of_target(state, &seen.places, t))).collect();
        let mut domains: BTreeMap<&str, BTreeSet<TargetId>> = BTreeMap::new();
        for t in state.targets.values() {
            if let Some(d) = &t.domain {
                domains.entry(d).or_default().insert(t.id);
            }
        }
        Self { state, seen, content, now_ms, uncounted, places, domains }
    }

    /// Targets whose location satisfies `fits`.
    fn targets(&self, fits: impl Fn(&KnownLocation) -> bool) -> BTreeSet<TargetId> {
        self.places.iter().filter(|(_, p)| fits(p)).map(|(t, _)| *t).collect()
    }

    /// The targets that may be lost with a site.
    fn targets_in(&self, house: Site<'a>) -> BTreeSet<TargetId> {
        let all = self.state.targets.values().zip(self.places.values());
        all.filter(|(t, place)| sites::of_target(self.state, &self.seen.places, t, place).contains(&house))
            .map(|(t, _)| t.id)
            .collect()
    }

    /// The name of the target among these that holds most of a source's newest content.
    fn holder(&self, backups: &SourceBackups, among: &BTreeSet<TargetId>) -> Option<String> {
        let sectors = backups.needs(backups.newest.as_ref()?);
        let holds = |t: &&TargetId| sectors.iter().filter(|s| self.content.targets_of(**s).any(|x| x == **t)).count();
        among.iter().max_by_key(holds).map(|t| target_name(self.state, *t))
    }

    /// Findings that concern no single source.
    fn of_zone(&self) -> Vec<RatingFinding> {
        let mut found = Vec::new();
        if self.state.targets.is_empty() {
            found.push(RatingFinding { number: 3, cause: RatingCause::NoTargets });
        } else if self.state.sources.is_empty() {
            found.push(RatingFinding { number: 3, cause: RatingCause::NoSources });
        }
        for id in &self.uncounted {
            let target = target_name(self.state, *id);
            let is_wrong = self.seen.targets.get(id) == Some(&TargetAnswer::Wrong);
            let cause =
                if is_wrong { RatingCause::WrongTarget { target } } else { RatingCause::TargetMissing { target } };
            found.push(RatingFinding { number: 1, cause });
        }
        if let Some(cause) = sites::all(self.state).into_iter().find_map(|house| self.unprinted(house)) {
            found.push(RatingFinding { number: 2, cause });
        }
        let (damaged_copies, damaged_on) = self.content.damaged(self.state);
        if damaged_copies > 0 {
            let targets = damaged_on.iter().map(|id| target_name(self.state, *id)).collect();
            found.push(RatingFinding {
                number: 1,
                cause: RatingCause::CopiesDamaged { copies: damaged_copies, targets },
            });
        }
        if let Some(cause) = self.content.unaudited(self.state, self.now_ms) {
            found.push(RatingFinding { number: 1, cause });
        }
        let older_sectors = self.content.damaged_before(self.state);
        if older_sectors > 0 {
            found.push(RatingFinding { number: 1, cause: RatingCause::OlderDamaged { sectors: older_sectors } });
        }
        if let Some(cause) = self.content.missing(self.state) {
            found.push(RatingFinding { number: 1, cause });
        }
        found
    }

    /// Without the words of the recovery kit, no backup can be read once all nodes are lost.
    fn of_kit(&self) -> Option<RatingFinding> {
        let key_file = self.state.zone.as_ref()?.owner_files.last().copied().unwrap_or_default();
        if self.seen.places.values().any(|found| found.confirmed_key_file == Some(key_file)) {
            return None;
        }
        let holds_kit = |id: &&NodeId| self.seen.places.get(*id).is_some_and(|found| found.holds_kit);
        let holder = *self.state.nodes.keys().find(holds_kit)?;
        let device = KnownLocation::of_node(&self.seen.places, holder).nodes;
        let has_keys =
            |n: &&Node| !matches!(n.standing, MemberState::Faulty | MemberState::Witness) && n.wipe.is_none();
        let has_other_device = self.state.nodes.values().filter(has_keys).any(|n| !device.contains(&n.id));
        let cause = RatingCause::KitUnconfirmed { node: node_name(self.state, holder) };
        Some(RatingFinding { number: if has_other_device { 2 } else { 3 }, cause })
    }

    /// After a disaster, one target must open with the printed kit. Its system data has the credentials of the others.
    fn unprinted(&self, house: Site<'a>) -> Option<RatingCause> {
        let elsewhere = &self.targets(|_| true) - &(&self.targets_in(house) | &self.uncounted);
        let useful = elsewhere.iter().filter(|t| self.content.told_by(|other| other == **t) > 0);
        let useful: Vec<&TargetRecord> = useful.filter_map(|t| self.state.targets.get(t)).collect();
        let opens_from_paper = |target: &&TargetRecord| match target.login() {
            Some(login) => self.seen.places.values().any(|found| found.logins.contains(&login)),
            None => true,
        };
        if useful.iter().any(opens_from_paper) {
            return None;
        }
        let first = useful.first()?;
        Some(RatingCause::LoginUnprinted { target: first.name.clone() })
    }

    /// How a target that survives the loss of `lost` would get a source's copies, if the zone has such a target.
    fn spare(&self, source: &Source, lost: &BTreeSet<TargetId>) -> Option<SpareTarget> {
        let is_out = |id: TargetId| lost.contains(&id) || self.uncounted.contains(&id);
        let shares_lost_domain = |target: &TargetRecord| {
            let mut lost_targets = lost.iter().filter_map(|id| self.state.targets.get(id));
            target.domain.is_some() && lost_targets.any(|other| other.domain == target.domain)
        };
        let survives = |target: &TargetRecord| !is_out(target.id) && !shares_lost_domain(target);
        if !self.state.usable_of(&source.targets).any(survives) {
            let another_survives = self.state.usable_targets().any(survives);
            return if another_survives { Some(SpareTarget::Choice) } else { None };
        }
        let backups = self.content.of_source(source.id);
        // The most copies that a sector has if it would lose all of them.
        let mut most_in_vain: usize = 0;
        for sector in backups.needs(backups.newest.as_ref()?) {
            if self.content.targets_of(sector).all(is_out) {
                let chosen = self.content.targets_of(sector).filter(|id| self.state.is_chosen(&source.targets, *id));
                most_in_vain = most_in_vain.max(chosen.count());
            }
        }
        let copies = u8::try_from(most_in_vain + 1).ok()?;
        if copies > COPIES_MAX {
            None
        } else if copies <= self.state.copies_wanted(source) {
            Some(SpareTarget::NextBackup)
        } else {
            Some(SpareTarget::Copies(copies))
        }
    }

    /// Findings of the last backup: paths that it could not read, and sources that it skipped.
    fn of_last_backup(&self, source: &Source) -> Vec<RatingFinding> {
        let mut found = Vec::new();
        if let Some(task) = self.state.newest_task(source.id)
            && task.stats.unread > 0
        {
            let first = task.warnings.first().cloned().unwrap_or_default();
            // A few unreadable paths do not make the zone unsafe. They are reported, with the first one's name.
            let cause = RatingCause::Unread { source: about(self.state, source), paths: task.stats.unread, first };
            found.push(RatingFinding { number: 2, cause });
        }
        match self.original(source) {
            (Original::Gone, _) => {
                let node = first_node_name(self.state, source);
                found.push(RatingFinding {
                    number: 1,
                    cause: RatingCause::OriginalGone { source: about(self.state, source), node },
                });
            }
            (_, Some(refusal)) => {
                let cause = RatingCause::Refused {
                    source: about(self.state, source),
                    code: refusal.code,
                    why: refusal.why.clone(),
                };
                found.push(RatingFinding { number: 1, cause });
            }
            _ => {}
        }
        found
    }

    /// Whether a source's own files exist, and why the last attempt to read them failed, if it did.
    fn original(&self, source: &Source) -> (Original, Option<&'a RefusedSource>) {
        if is_gone(self.state, source) {
            return (Original::Gone, None);
        }
        for checkpoint in self.state.history().rev() {
            if let Some(refusal) = checkpoint.refused.iter().find(|r| r.source == source.id)
                && !refusal.was_away()
                && !refusal.was_asleep(source)
            {
                let original =
                    if refusal.code == RefusedSource::NO_TARGET { Original::There } else { Original::Doubtful };
                return (original, Some(refusal));
            }
            if checkpoint.tasks.iter().any(|task| task.source == source.id && task.state == TaskState::Done) {
                break;
            }
        }
        (Original::There, None)
    }

    /// The cost of losing a source's files together with `loss`.
    fn cost(&self, source: &Source, backups: &SourceBackups, original: Original, loss: &Loss) -> Cost {
        let Some(newest) = backups.newest.as_ref() else { return Cost::Everything };
        let survives = |target: TargetId| !loss.targets.contains(&target) && !self.uncounted.contains(&target);
        // Without the state, only the checkpoints count that surviving system data describes.
        let known_seq = if loss.state { self.content.told_by(survives) } else { u64::MAX };
        if known_seq == 0 {
            return Cost::Everything;
        }
        // Without this, a zone with one target would try every backup that it ever made.
        let has_target = self.state.targets.keys().copied().any(survives);
        if !has_target && !backups.needs(newest).is_empty() {
            return Cost::Everything;
        }
        let has_copy = |sector| self.content.targets_of(sector).any(survives);
        let Some(restored) = backups.newest_of(has_copy, |version| version.seq <= known_seq && !version.is_part) else {
            return Cost::Everything;
        };
        let has_all_changes = restored.seq == newest.seq && self.seen.unsaved.get(&source.id) == Some(&0);
        // A source that is gone does not change any more.
        let changed_until_ms =
            if original == Original::Gone || has_all_changes { newest.as_of_ms } else { self.now_ms };
        match changed_until_ms.saturating_sub(restored.as_of_ms) {
            0..=DAY_MS => Cost::Little,
            age_ms => Cost::Changes(age_ms),
        }
    }

    /// Tries ever larger losses on a source, and reports the first that costs too much.
    fn of_source(&self, source: &Source) -> Option<RatingFinding> {
        let backups = self.content.of_source(source.id);
        let (original, _) = self.original(source);
        if let Some(finding) = self.of_own_files(source, backups, original) {
            return Some(finding);
        }
        if let Some(finding) = self.of_disks(source) {
            return Some(finding);
        }
        if let Some(cause) = self.only_part(source, backups) {
            return Some(RatingFinding { number: 3, cause });
        }
        if let Some(cause) = self.of_devices(source, backups, original) {
            return Some(RatingFinding { number: 3, cause });
        }
        let cause = self.of_houses(source, backups, original)?;
        Some(RatingFinding { number: 2, cause })
    }

    /// True if a source's own files are gone, and nothing of them can be restored.
    fn is_all_lost(&self, source: &Source) -> bool {
        if !is_gone(self.state, source) {
            return false;
        }
        let backups = self.content.of_source(source.id);
        let cost = self.cost(source, backups, Original::Gone, &Loss::default());
        cost == Cost::Everything && self.only_part(source, backups).is_none()
    }

    /// Tries the loss of a source's own files alone, while all targets stay.
    fn of_own_files(&self, source: &Source, backups: &SourceBackups, original: Original) -> Option<RatingFinding> {
        let cost = self.cost(source, backups, original, &Loss::default());
        let is_newest_damaged = || backups.newest.as_ref().is_some_and(|newest| !self.is_whole(backups, newest));
        if original == Original::Gone {
            if cost == Cost::Little && !is_newest_damaged() {
                return None;
            }
            return Some(RatingFinding { number: 6, cause: RatingCause::Lost { source: about(self.state, source) } });
        }
        if let Some(number) = of_disk(cost, source) {
            let number = if self.is_spread(source) { 3 } else { number };
            return Some(RatingFinding { number, cause: self.why_own(source, backups, cost) });
        }
        if is_newest_damaged() {
            // The last intact version is less than a day old, but no later backup will repair this by itself.
            return Some(RatingFinding {
                number: 3,
                cause: RatingCause::StoredInPart { source: about(self.state, source) },
            });
        }
        None
    }

    /// Tries the loss of each device that could affect a source.
    fn of_devices(&self, source: &Source, backups: &SourceBackups, original: Original) -> Option<RatingCause> {
        if self.is_spread(source) {
            return None;
        }
        for (device, loss) in self.devices(source, original) {
            if self.cost(source, backups, original, &loss) != Cost::Little {
                let spare = self.spare(source, &loss.targets);
                return Some(RatingCause::OneDevice { source: about(self.state, source), device, spare });
            }
        }
        None
    }

    /// Tries the loss of each site that could affect a source. It also takes the zone's state.
    fn of_houses(&self, source: &Source, backups: &SourceBackups, original: Original) -> Option<RatingCause> {
        let houses = match original {
            Original::There => sites::of_source(self.state, &self.seen.places, source),
            Original::Doubtful | Original::Gone => sites::all(self.state),
        };
        let survives = |burnt: &BTreeSet<TargetId>| {
            self.cost(source, backups, original, &Loss { targets: burnt.clone(), state: true }) == Cost::Little
        };
        let burnt = houses.into_iter().map(|house| self.targets_in(house)).find(|burnt| !survives(burnt))?;
        let named = about(self.state, source);
        let maybe_elsewhere = &burnt & &self.targets(|place| place.distance == PlaceDistance::Unknown);
        if let Some(target) = self.holder(backups, &maybe_elsewhere)
            && survives(&(&burnt - &maybe_elsewhere))
        {
            return Some(RatingCause::PlaceUnknown { source: named, target });
        }
        Some(RatingCause::OneSite { source: named, spare: self.spare(source, &burnt) })
    }

    /// The worst that the loss of one disk with copies on it can do to a source.
    fn of_disks(&self, source: &Source) -> Option<RatingFinding> {
        if self.is_spread(source) {
            return None;
        }
        let backups = self.content.of_source(source.id);
        let (original, _) = self.original(source);
        let named = about(self.state, source);
        let level_without = |targets: &BTreeSet<TargetId>| {
            of_disk(self.cost(source, backups, original, &Loss { targets: targets.clone(), state: false }), source)
        };
        if original != Original::There {
            // Only the copies are certain, and each target's disk may fail.
            let mut levels = Vec::new();
            for (id, place) in &self.places {
                let mut lost = self.targets(|other| other.may_share_disk(place));
                lost.insert(*id);
                if let Some(number) = level_without(&lost) {
                    levels.push((number, *id));
                }
            }
            let (number, id) = levels.into_iter().max()?;
            return Some(RatingFinding {
                number,
                cause: RatingCause::OneDisk { source: named, target: target_name(self.state, id) },
            });
        }
        let own = KnownLocation::of_source(self.state, &self.seen.places, source);
        let certain = self.targets(|place| place.shares_disk(&own));
        let possible = self.targets(|place| place.may_share_disk(&own));
        let number = level_without(&possible)?;
        let spare = self.spare(source, &possible);
        let cause = if level_without(&certain) == Some(number) {
            RatingCause::SameDisk { source: named, target: self.holder(backups, &certain)?, spare }
        } else {
            RatingCause::DiskUnknown { source: named, target: self.holder(backups, &(&possible - &certain))?, spare }
        };
        Some(RatingFinding { number, cause })
    }

    /// Whether a source's own files outlast the loss of any one disk or device.
    fn is_spread(&self, source: &Source) -> bool {
        self.state.is_in_store(source)
            && self.original(source).0 == Original::There
            && store_outlasts_a_machine(self.state, self.seen)
    }

    /// True if every sector that a version needs has a copy left.
    fn is_whole(&self, backups: &SourceBackups, version: &SourceVersion) -> bool {
        let mut needed = backups.needs(version).into_iter();
        needed.all(|sector| self.content.targets_of(sector).any(|t| !self.uncounted.contains(&t)))
    }

    /// Why losing the source's own disk would cost too much.
    fn why_own(&self, source: &Source, backups: &SourceBackups, cost: Cost) -> RatingCause {
        if let Some(cause) = self.only_part(source, backups) {
            return cause;
        }
        let source = about(self.state, source);
        match (backups.newest.as_ref(), cost) {
            (None, _) => RatingCause::NeverStored { source },
            (Some(newest), Cost::Changes(age_ms)) if self.is_whole(backups, newest) => {
                RatingCause::Stale { source, age_ms }
            }
            _ => RatingCause::StoredInPart { source },
        }
    }

    /// Set if the newest backup is a part, and is not damaged.
    fn only_part(&self, source: &Source, backups: &SourceBackups) -> Option<RatingCause> {
        let rest = self.state.rest_of(source.id)?;
        if !self.is_whole(backups, backups.newest.as_ref()?) {
            return None;
        }
        Some(RatingCause::OnlyPart { source: about(self.state, source), files: rest.files, bytes: rest.bytes })
    }

    /// The devices whose loss could affect a source, by name: those with its files, or all devices if the source's own
    /// files do not count.
    fn devices(&self, source: &Source, original: Original) -> Vec<(String, Loss)> {
        let loss = |device: &KnownLocation| {
            let keeps_state =
                |n: &Node| !device.nodes.contains(&n.id) && n.standing != MemberState::Faulty && n.wipe.is_none();
            let loses_state = !device.nodes.is_empty() && !self.state.nodes.values().any(keeps_state);
            Loss { targets: self.targets(|p| p.shares_device(device)), state: loses_state }
        };
        let node = |n: &NodeId| (node_name(self.state, *n), loss(&KnownLocation::of_node(&self.seen.places, *n)));
        let server = |p: &KnownLocation| Some((p.host()?.clone(), loss(p)));
        if original == Original::There {
            let own = KnownLocation::of_source(self.state, &self.seen.places, source);
            return own.nodes.iter().map(node).chain(server(&own)).collect();
        }
        let domains = self.domains.iter().map(|(d, t)| ((*d).to_owned(), Loss { targets: t.clone(), state: false }));
        self.state.nodes.keys().map(node).chain(self.places.values().filter_map(server)).chain(domains).collect()
    }
}

/// Whether an unreachable target may have been lost: in the disaster before a recovery, with its node, or long ago.
fn is_missing(state: &State, seen: &Observations, target: &TargetRecord, now_ms: u64) -> bool {
    let stored = state.copies.values().filter(|copy| copy.target == target.id && copy.is_stored());
    // Under a small budget, a month may pass with listings only.
    let Some(last_seen_ms) = stored.map(|c| c.proved_ms().max(c.verified_ms.unwrap_or(0))).max() else { return false };
    let is_unseen_since_recovery =
        state.has_new_generation() && target.pointer.is_none() && target.reached_by.is_empty();
    if is_unseen_since_recovery {
        return true;
    }
    let devices = KnownLocation::found(state, &seen.places, target).nodes;
    let is_lost_with_device = !devices.is_empty() && devices.iter().all(|node| state.is_removed_or_faulty(*node));
    if is_lost_with_device {
        return true;
    }
    now_ms.saturating_sub(last_seen_ms) > MISSING_MS && !state.is_excused(target, now_ms)
}

/// The rating that the loss of one disk causes, if it costs too much.
fn of_disk(cost: Cost, source: &Source) -> Option<u8> {
    match cost {
        Cost::Little => None,
        Cost::Changes(age) if age <= WEEK_MS => Some(3),
        Cost::Changes(_) | Cost::Everything => Some(if source.is_important() { 5 } else { 4 }),
    }
}
