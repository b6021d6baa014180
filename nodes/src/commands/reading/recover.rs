//! `recover`: restores a lost zone on this machine, from one target and the owner's keys.
//!
//! `zoneward_ops::recover` takes the steps, and asks a [`RecoveryUi`] wherever it needs a secret or consent.
//! [`TerminalRecovery`] answers for a user at a keyboard or for a script. Files are restored in place only with
//! `--in-place` or after a yes.

mod deleted_backups;
mod list;
pub(crate) mod page;
pub(crate) mod pending;
mod place;

use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_ops::Reporter;
use zoneward_ops::access::kit::grouped;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::moments::{RestoreTime, TakenView};
use zoneward_ops::restore::CheckedRestore;
use zoneward_ops::targets::restorable::RestorableView;
use zoneward_ops::text::units::{bytes, local_time, plural, utc_time};
use zoneward_ops::zone::recover::find_zone::ChosenZone;
use zoneward_ops::zone::recover::notes::{WAS_IT_YOU, note, offline_note};
use zoneward_ops::zone::recover::pending::ReplacementUi;
use zoneward_ops::zone::recover::progress::RecoveryProgress;
use zoneward_ops::zone::recover::{self, FileRecovery, RecoverRequest, RecoveryUi, ZoneSearch};
use zoneward_restore::RestoreOptions;
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::recover::FoundState;
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sectors::keys::keyfile::{OwnerKeyFile, Words};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::restore::RestoreReport;
use zoneward_zone::Zone;
use zoneward_zone::init::TargetAccess;

use crate::cli::{GlobalArgs, RecoverArgs};
use crate::commands::access::keys::VARIABLE;
use crate::commands::cluster::node::{has_keyboard, is_watched};
use crate::commands::home;
use crate::commands::question::agrees;
use crate::commands::reading::stored_names::{print_json, report_taken};
use crate::commands::storage::target::code::way_in;
use crate::output::Out;
use crate::passphrase;

pub fn recover(g: &GlobalArgs, out: Out, a: &RecoverArgs) -> Result<i32, Failure> {
    if a.kept {
        return deleted_backups::recover(&TerminalRecovery { g, out, a: Some(a) }, a);
    }
    let ended = recover_zone(g, out, a);
    deleted_backups::advise(out, a, &ended);
    ended
}

fn recover_zone(g: &GlobalArgs, out: Out, a: &RecoverArgs) -> Result<i32, Failure> {
    let dir = &home(g)?;
    let person = &TerminalRecovery { g, out, a: Some(a) };
    if let Some(names) = &a.rest {
        return pending::bring_back(person, names);
    }
    if !a.give_up.is_empty() {
        return pending::give_up(person, &a.give_up);
    }
    let search = ZoneSearch {
        zone: a.zone.as_deref(),
        key: a.key.as_deref(),
        head: a.head.as_deref(),
        only_this_target: a.only_this_target,
        no_side: a.no_side,
        gaps_of: (a.list || a.state_only).then_some(&a.checkpoint),
    };
    let search = if a.target.is_some() { Some(search) } else { None };
    if a.list
        && let Some(search) = search
    {
        return list::list(out, recover::look(dir, &search, true, person)?, &a.checkpoint);
    }
    if a.salvage
        && let Some(search) = search
        && let Some(to) = a.to.as_deref()
    {
        return crate::commands::reading::salvage::without_state(out, dir, &search, to, person);
    }
    if a.finish {
        recover::end(dir, person)?;
        out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.recover/1", "finished": true}));
        out.say(recover::STOP_OLD_NODES);
        recover::report_steps(person, &person.open()?);
        return person.begin(0);
    }
    let request = RecoverRequest {
        search,
        replaces: a.replaces.as_deref(),
        node_name: a.node_name.as_deref(),
        in_place: a.to.is_none(),
    };
    let recovered = recover::state(dir, &request, person)?;
    if a.state_only {
        out.say(
            "next: zoneward recover --to DIR or --in-place restores the files; zoneward checkpoints lists the \
             checkpoints",
        );
        return person.begin(recover::exit_of(recovered.doubt));
    }
    let options = options(a);
    recover::files(
        recovered,
        &FileRecovery { checkpoint: &a.checkpoint, only: &a.only, to: a.to.as_deref(), options },
        person,
    )
}

fn options(a: &RecoverArgs) -> RestoreOptions {
    RestoreOptions {
        as_stored: a.as_stored,
        owners: zoneward_restore::OwnerMapping::of_options(a.owners_by_name, a.numeric_owners),
        verify: a.verify,
        ..RestoreOptions::default()
    }
}

struct TerminalRecovery<'a> {
    g: &'a GlobalArgs,
    out: Out,
    /// `None` in `join`.
    a: Option<&'a RecoverArgs>,
}

impl TerminalRecovery<'_> {
    /// `--yes` gives consent in advance.
    fn has_said_yes(&self) -> bool {
        self.a.is_some_and(|a| a.yes)
    }
}

impl Reporter for TerminalRecovery<'_> {
    fn say(&self, line: &Text) {
        self.out.say(line);
    }

    fn warn(&self, line: &Text) {
        self.out.warn(line);
    }
}

impl RecoveryUi for TerminalRecovery<'_> {
    fn place(&self) -> Result<TargetAccess, Failure> {
        let target = self.a.and_then(|a| a.target.as_deref()).unwrap_or_default();
        way_in(target, self.a.and_then(|a| a.credentials_file.as_deref()), is_watched(self.out))
    }

    fn unlock(
        &self,
        takes_passphrase: bool,
        open: &dyn Fn(&str) -> Result<ChosenZone, Failure>,
    ) -> Result<ChosenZone, Failure> {
        let file = self.g.passphrase_file.as_deref();
        let questions = ["24 recovery words, or passphrase", "24 words of the recovery kit"];
        let secret = passphrase::get_secret(takes_passphrase, file, VARIABLE, questions)?;
        let chosen = match open(&secret) {
            // It was no passphrase, but the first row of the words.
            Err(f) if f.is(table::WRONG_PASSPHRASE) && self.is_asked() && Words::is_beginning(&secret) => {
                open(&passphrase::rest_of_words(secret, VARIABLE)?)
            }
            chosen => chosen,
        };
        chosen.map_err(|f| passphrase::named(f, file, VARIABLE))
    }

    fn report_state(&self, found: &FoundState, owner: &Digest) {
        report_found(self.out, found, owner);
    }

    fn report_recovery_point(&self, zone: &Zone, view: &ZoneAtTime) {
        report_taken(Out { quiet: true, ..self.out }, zone, view, RestoreTime::Newest);
        print_json(self.out, view);
        for TakenView { source, local, .. } in
            TakenView::all(view.zone.state(), zone.node(), &view.taken).into_iter().filter(|t| t.moment)
        {
            self.say(&t!("{source} is restored from its newest recovery point, {local}. For an earlier one, use \
                 zoneward restore with --at TIME"));
        }
    }

    fn restore_files(
        &self,
        zone: &Zone,
        plan: &CheckedRestore,
        course: RecoveryProgress,
    ) -> Result<RestoreReport, Failure> {
        page::run(self.g, self.a.and_then(|a| a.api.as_deref()), zone, plan, Arc::new(course))
    }

    fn has_service(&self) -> bool {
        crate::commands::cluster::service::is_set_up(&home(self.g).unwrap_or_default())
    }

    fn wants_old_places(&self) -> bool {
        if self.a.is_some_and(|a| a.in_place) {
            return true;
        }
        is_watched(self.out) && agrees(&t!("Restore the files to their original locations? [y/N]"))
    }

    fn begin(&self, code: i32) -> Result<i32, Failure> {
        crate::commands::begin(self.g, self.out, code)
    }

    fn wants_the_rest(&self) -> bool {
        self.is_asked() || self.has_said_yes()
    }

    fn is_asked(&self) -> bool {
        has_keyboard(self.out) && !passphrase::is_given(self.g.passphrase_file.as_deref(), VARIABLE)
    }

    fn removed_a_device(&self) -> bool {
        !self.is_asked() || agrees(&WAS_IT_YOU.into())
    }

    fn choose_device(&self, state: &State, offers_all: bool) -> Option<Option<NodeId>> {
        place::ask(state, offers_all)
    }

    fn offer_passphrase(&self, file: &mut OwnerKeyFile, owner: &OwnerKeys) -> Result<(), Failure> {
        if self.is_asked() { offer_passphrase(self.out, file, owner) } else { Ok(()) }
    }
}

fn offer_passphrase(out: Out, file: &mut OwnerKeyFile, owner: &OwnerKeys) -> Result<(), Failure> {
    while agrees(&t!(
        "Set a passphrase now, so that you do not need the 24 recovery words for each additional node? [y/N]"
    )) {
        let chosen = match passphrase::get_new(None, "ZONEWARD_NEW_PASSPHRASE", &t!("new passphrase")) {
            Err(f) if f.is(table::PROMPT_INTERRUPTED) => return Err(f),
            chosen => chosen.map_err(|f| f.what),
        };
        match chosen.and_then(|text| file.set_passphrase(owner, &text).map_err(|e| Text::of(&e))) {
            Ok(()) => break,
            Err(why) => out.warn(why),
        }
    }
    Ok(())
}

fn report_found(out: Out, found: &FoundState, owner: &Digest) {
    let state = &found.state;
    let name = state.zone.as_ref().map_or("", |z| &z.name);
    let newest = state.complete().last().copied();
    let notes: Vec<Text> = found.notes.iter().map(note).chain(found.offline_backups.iter().map(offline_note)).collect();
    out.json(&serde_json::json!({
        "type": "state", "schema": "zoneward.recover/1", "zone": state.zone.as_ref().map(|z| z.id), "name": name,
        "head": found.head.as_ref().map(|h| h.n), "written": utc_time(found.time_ms), "checkpoint": newest.map(|c| c.seq),
        "notes": notes, "owner_fingerprint": owner,
        "behind": Vec::from_iter(found.fallbacks.iter().map(|fallback| RestorableView::of_fallback(state, fallback))),
    }));
    out.say(t!("zone {name}: metadata as of {}", local_time(found.time_ms)));
    out.say(t!("owner key fingerprint (should match the recovery kit): {}", grouped(owner)));
    if let Some(user) = &found.exported_user {
        out.say(t!("this is an export for user {user}"));
    }
    if let Some(c) = newest {
        out.say(t!(
            "newest checkpoint {} from {}; {}, {}",
            c.seq,
            local_time(c.started_ms),
            plural(c.tasks.len() as u64, "source", "sources"),
            bytes(c.tasks.iter().map(|t| t.stats.bytes).sum())
        ));
    }
    for n in &notes {
        out.warn(n);
    }
}
