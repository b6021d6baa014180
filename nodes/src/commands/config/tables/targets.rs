//! `[[target]]`: `target add`, `set`, `credentials`, `pause` and `remove`.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{Args, Command};
use zoneward_base::message::Text;
use zoneward_model::records::TargetRecord;
use zoneward_ops::errors::Failure;
use zoneward_ops::health::quotas::{amount, day, per};
use zoneward_ops::targets::{self, CopiesPolicy, NewCredentials, TargetAddress, TargetCandidate, TargetChange};
use zoneward_sectors::ids::TargetId;
use zoneward_targets::code::is_code;
use zoneward_targets::{DirectoryTarget, Url};
use zoneward_zone::init::credentials_of;

use super::{ConfigTable, is_own, waits_for_own_device};
use crate::cli::SetTargetArgs;
use crate::commands::cluster::majority;
use crate::commands::config::file::{ConfigEntry, SettingsFile, at_key};
use crate::commands::config::plan::ConfigSession;
use crate::commands::config::record::{ConfigRecord, IfUnnamed, size, time};
use crate::commands::context;
use crate::commands::storage::target;
use crate::commands::storage::target_place::read_credentials;

pub static TABLE: ConfigTable = ConfigTable {
    name: "target",
    is_list: true,
    options,
    left_out: &["target"],
    all,
    find: |session, entry| Ok(known(session, entry)?.map(|target| record(session, target))),
    waits,
    put,
    remove: Some(remove),
};

/// The keys that only a target's own node can apply.
const OF_OWN_DEVICE: [&str; 4] = ["credentials-file", "parity", "in-return", "data"];

#[derive(Args)]
struct TargetEntry {
    #[command(flatten)]
    settings: SetTargetArgs,
    /// Store nothing new on it. Its data stays and is still read
    #[arg(long, value_parser = BoolishValueParser::new())]
    pause: Option<bool>,
    /// Node that adds it: the one with its disk or its credentials
    #[arg(long)]
    node: Option<String>,
}

fn options(command: Command) -> Command {
    TargetEntry::augment_args(command)
        .mut_arg("name", |arg| arg.required(true).help("Name of the target"))
        .mut_arg("url", |arg| arg.required(true).help("Its folder or its URL"))
}

fn all(session: &ConfigSession) -> Result<Vec<ConfigRecord>, Failure> {
    let mut all = Vec::from_iter(session.state().targets.values().map(|target| record(session, target)));
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

/// The folder of a target, if this node has it now.
fn folder(session: &ConfigSession, target: &TargetRecord) -> Option<DirectoryTarget> {
    let is_away = session.zone.unavailable_targets().any(|away| away.target == target.id);
    match target.url.parse() {
        Ok(Url::File(path)) if !is_away => DirectoryTarget::open(&path, Some(target.id)).ok(),
        _ => None,
    }
}

fn record(session: &ConfigSession, target: &TargetRecord) -> ConfigRecord {
    let state = session.state();
    let terms = &target.terms;
    let folder = folder(session, target);
    let device = match (&terms.in_return, &folder) {
        (Some(friend), _) => Some(friend.node),
        (None, Some(_)) => Some(session.me()),
        (None, None) if target.is_disk() => target.reached_by.first().copied(),
        (None, None) => None,
    };
    let is_being_emptied = target.leaving && state.left_on(target.id) > 0;
    ConfigRecord::new(target.id, &target.name)
        .if_unnamed(if is_being_emptied { IfUnnamed::Show } else { IfUnnamed::Remove })
        .plain("name", target.name.as_str())
        .plain("url", target.url.as_str())
        .plain("node", device.map(|id| state.label(id)))
        .secret("credentials-file", target.credentials.as_ref().map(String::as_bytes))
        .text("domain", target.domain.as_ref())
        .text("price", terms.price.as_ref().map(|p| format!("{}{}/{}", amount(p.micros), p.currency, per(p))))
        .text("paid-until", terms.paid_until_ms.map(day))
        .text("quota", terms.quota_bytes.map(size))
        .text("audit-budget", terms.audit_bytes.map(size))
        .text("in-return", terms.in_return.as_ref().map(|friend| &friend.account))
        .plain("data", terms.in_return.as_ref().map(|friend| friend.data.as_str()))
        .text("swap-every", target.swap_s.map(time))
        .optional("parity", folder.is_none_or(|folder| folder.has_parity()), true)
        .optional("pause", target.paused, false)
}

fn url_text(file: &SettingsFile, entry: &ConfigEntry) -> Result<String, Failure> {
    let text = entry.required("url")?;
    let is_relative = !text.is_empty() && !Url::has_scheme(text) && !is_code(text);
    Ok(if is_relative { file.path(text).display().to_string() } else { text.to_owned() })
}

fn url(file: &SettingsFile, entry: &ConfigEntry) -> Result<Url, Failure> {
    Ok(TargetAddress::parse(&url_text(file, entry)?)?.access.url)
}

/// The address of a new target, with its credentials.
pub fn address(file: &SettingsFile, entry: &ConfigEntry) -> Result<TargetAddress, Failure> {
    let text = url_text(file, entry)?;
    let credentials: Option<PathBuf> = match entry.text("credentials-file") {
        Some(name) => Some(file.secret_file(name).map_err(|failure| at_key("credentials-file", failure))?),
        None => None,
    };
    target::code::given(&text, credentials.as_deref())
}

/// By its address first, so that a new name renames it.
fn known<'s>(session: &'s ConfigSession, entry: &ConfigEntry) -> Result<Option<&'s TargetRecord>, Failure> {
    let name = entry.required("name")?;
    let url = url(session.file, entry)?.to_string();
    let all = || session.state().targets.values();
    Ok(all().find(|target| target.url == url).or_else(|| all().find(|target| target.name == name)))
}

fn waits(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Text>, Failure> {
    let url = url(session.file, entry)?.to_string();
    match known(session, entry)? {
        Some(target) if target.url == url => Ok(None),
        _ => waits_for_own_device(session, entry),
    }
}

fn add(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<TargetId, Failure> {
    let name = entry.required("name")?.to_owned();
    let address = address(session.file, entry)?;
    if session.is_real() {
        // With its location set from the start, no copy goes to a location that has one.
        let domain = entry.text("domain").filter(|domain| !domain.eq_ignore_ascii_case("none")).map(str::to_owned);
        target::add(session.g, session.zone, address, Some(name.clone()), domain)?;
        return targets::by_name(session.state(), &name);
    }
    let mut new = TargetCandidate::at(&context(session.g, session.zone), address)?;
    new.label(session.state(), Some(name), None)?;
    Ok(session.operate(|cx| targets::add(cx, new))?.id)
}

fn put(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let mut entry = entry.clone();
    if !is_own(session, &entry) {
        for key in &OF_OWN_DEVICE {
            entry.remove(key);
        }
    }
    let TargetEntry { mut settings, pause, .. } = session.parse(&entry)?;
    let url = url(session.file, &entry)?;
    let old = known(session, &entry)?.cloned();
    let id = match &old {
        Some(old) => old.id,
        None => add(session, &entry)?,
    };

    // A new address and new credentials are tested before they are stored, so an offline dry run skips them.
    let mut access = TargetChange::default();
    if let Some(old) = &old {
        access.url = (old.url != url.to_string()).then(|| url.clone());
        if let Some(file) = &settings.credentials_file
            && url.needs_credentials()
        {
            let new = read_credentials(file)?;
            let stored = credentials_of(session.zone, id)?.unwrap_or_default();
            if new.clone().or(&stored) != stored || access.url.is_some() {
                access.login = Some(NewCredentials::Secrets(new));
            }
        }
    }
    let has_new_login = access.login.is_some();
    if (has_new_login || access.url.is_some()) && !session.is_offline() {
        session.operate(|cx| targets::change(cx, id, access))?;
    }

    // The folder itself stores its parity setting. A dry run has created no new one, and a disk may be offline.
    let parity = settings.parity;
    let is_available = old.as_ref().is_some_and(|old| folder(session, old).is_some());
    if matches!(url, Url::File(_)) && !is_available && (old.is_some() || !session.is_real()) {
        settings.parity = None;
    }
    let target = old.as_ref().map(|old| old.name.clone()).or(settings.name.clone()).unwrap_or_default();
    target::set(session.g, session.zone, SetTargetArgs { target, url: None, credentials_file: None, ..settings })?;
    if pause.is_some_and(|pause| pause != old.as_ref().is_some_and(|old| old.paused)) {
        session.operate(|cx| targets::change(cx, id, TargetChange { paused: pause, ..TargetChange::default() }))?;
    }

    let target = session.state().targets.get(&id).ok_or_else(super::gone)?;
    let mut after = record(session, target);
    after.predict("url", url.to_string());
    if has_new_login {
        after.predict("credentials-file", true);
    }
    if let Some(is_on) = parity
        && (is_available || old.is_none())
    {
        after.predict("parity", is_on);
    }
    Ok(after)
}

/// No copy is abandoned: a target that holds needed ones is evacuated first.
fn remove(session: &mut ConfigSession, record: &ConfigRecord) -> Result<(), Failure> {
    let id = targets::by_name(session.state(), &record.name)?;
    if session.is_real() {
        majority::adopt_before_removal(session.g)?;
    }
    session.operate(|cx| targets::remove(cx, id, CopiesPolicy::Evacuate, None))?;
    if session.is_real() && session.state().targets.contains_key(&id) {
        let name = &record.name;
        session.g.out().warn(t!(
            "target {name} is being evacuated first: zoneward target ls shows the progress. Afterwards, apply the \
             file with --remove again"
        ));
    }
    Ok(())
}
