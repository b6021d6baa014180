//! `[[person]]`: the people of one node's console. The file never has or changes the password of a known person.

use std::path::PathBuf;

use clap::Args;
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_http::api::actions::people::{PersonChange, PersonFault};
use zoneward_http::console_auth;
use zoneward_http::console_auth::browsers::Browsers;
use zoneward_http::console_auth::password::{self, Password};
use zoneward_http::console_auth::people::{DAYS, NAME_LEN_MAX, PEOPLE_MAX, Person, PersonRole, Profile, SOURCES_MAX};
use zoneward_ops::errors::{Failure, table};
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::ids::{NodeId, hex};
use zoneward_zone::Zone;
use zoneward_zone::util::log::chain;

use super::{
    ConfigTable, gone, is_own, private_of_others, source, source_names, waits_for_own_device, waits_for_sources,
};
use crate::commands::cluster::node::client_failed;
use crate::commands::config::file::{ConfigEntry, at_key, mistake};
use crate::commands::config::plan::ConfigSession;
use crate::commands::config::record::{ConfigRecord, IfUnnamed};
use crate::commands::daemon;
use crate::passphrase;

pub static TABLE: ConfigTable = ConfigTable {
    name: "person",
    is_list: true,
    options: PersonEntry::augment_args,
    left_out: &[],
    all,
    find,
    waits,
    put,
    remove: Some(|session, record| change(session, PersonChange::Remove { name: record.name.clone() })),
};

#[derive(Clone, Copy, clap::ValueEnum)]
enum RoleName {
    Owner,
    Member,
    Viewer,
}

#[derive(Args)]
struct PersonEntry {
    /// Name with which they sign in
    #[arg(long)]
    name: String,
    /// Node whose console they use
    #[arg(long)]
    node: Option<String>,
    /// An owner may do everything. A member restores their own files. A viewer sees whether the backups are in order
    #[arg(long)]
    role: RoleName,
    /// Paths or DEVICE:PATH of a member's folders
    #[arg(long)]
    source: Vec<String>,
    /// Days after which they must change their password: 30, 90 or 365 [initially: never]
    #[arg(long, value_parser = parse_days)]
    password_days: Option<u16>,
    /// File whose first line is the first password of a new person. Without it, an owner sets one in the console
    #[arg(long)]
    password_file: Option<PathBuf>,
}

fn parse_days(text: &str) -> Result<u16, Text> {
    let offered = || DAYS.map(|days| days.to_string()).join(", ");
    text.parse().ok().filter(|days| DAYS.contains(days)).ok_or_else(|| t!("it must be one of {}", offered()))
}

fn unusable(e: &(dyn std::error::Error + 'static)) -> Failure {
    Failure::new(table::SIGN_INS_UNWRITABLE, "cannot read or save the list of people who can sign in to the console")
        .why(chain(e))
}

pub fn stored(zone: &Zone) -> Result<Browsers, Failure> {
    // The parser's message may quote a hash.
    console_auth::stored(zone.home.dir()).map_err(|e| unusable(&std::io::Error::from(e.kind())))
}

fn record(session: &ConfigSession, node: NodeId, Profile { name, role, sources, days }: &Profile) -> ConfigRecord {
    let state = session.state();
    let role = match role {
        PersonRole::Owner => "owner",
        PersonRole::Member => "member",
        PersonRole::Viewer => "viewer",
    };
    ConfigRecord::new(name.to_lowercase(), name)
        .if_unnamed(if node == session.me() { IfUnnamed::Remove } else { IfUnnamed::Ignore })
        .plain("name", name.as_str())
        .plain("node", state.label(node))
        .plain("role", role)
        .optional("source", source_names(state, sources), Vec::new())
        .optional("password-days", *days, None)
}

fn all(session: &ConfigSession) -> Result<Vec<ConfigRecord>, Failure> {
    let mut consoles = vec![(session.me(), session.people.clone())];
    for (node, private) in private_of_others(session)? {
        if let Some(console) = private.console {
            let unreadable = |_| unusable(&std::io::Error::from(std::io::ErrorKind::InvalidData));
            consoles.push((node, serde_json::from_value(console).map_err(unreadable)?));
        }
    }
    consoles.sort_by_key(|(node, _)| session.state().label(*node));
    let mut all = Vec::new();
    for (node, console) in &consoles {
        all.extend(console.people().iter().map(|person| record(session, *node, &person.profile)));
    }
    Ok(all)
}

fn known<'s>(session: &'s ConfigSession, entry: &ConfigEntry) -> Result<Option<&'s Person>, Failure> {
    let name = entry.required("name")?;
    Ok(session.people.people().iter().find(|person| person.is_called(name) && is_own(session, entry)))
}

fn find(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<ConfigRecord>, Failure> {
    Ok(known(session, entry)?.map(|person| record(session, session.me(), &person.profile)))
}

fn waits(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Text>, Failure> {
    let for_sources = waits_for_sources(session, entry.texts("source"))?;
    Ok(waits_for_own_device(session, entry)?.or(for_sources))
}

fn put(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    let old = known(session, entry)?.map(|person| person.profile.clone());
    let mut entry = entry.clone();
    if old.is_some() {
        // The first password may be gone by now.
        entry.remove("password-file");
    }
    let args: PersonEntry = session.parse(&entry)?;
    let first_password = if old.is_some() { Password::default() } else { first_password(session, &args)? };
    let role = match args.role {
        RoleName::Owner => PersonRole::Owner,
        RoleName::Member => PersonRole::Member,
        RoleName::Viewer => PersonRole::Viewer,
    };
    let mut profile = Profile { name: args.name, role, ..old.unwrap_or_default() };
    if args.password_days.is_some() || entry.resets.contains(&"password-days") {
        profile.days = args.password_days;
    }
    if entry.has("source") {
        // The file cannot name a source that is no longer backed up, and its backups stay theirs.
        profile.sources.retain(|id| !session.state().sources.contains_key(id));
    }
    for name in &args.source {
        profile.sources.insert(source(session, name)?.ok_or_else(gone)?);
    }
    if profile.sources.len() > SOURCES_MAX || (role != PersonRole::Member && !args.source.is_empty()) {
        return Err(at_key("source", mistake(t!("only a member can have folders, and at most {SOURCES_MAX}"))));
    }
    if role != PersonRole::Member {
        profile.sources.clear();
    }
    let after = record(session, session.me(), &profile);
    change(session, PersonChange::Put { profile, first_password })?;
    Ok(after)
}

/// Without a file, it is one that nobody knows.
fn first_password(session: &ConfigSession, args: &PersonEntry) -> Result<Password, Failure> {
    let name = &args.name;
    let refused = |why: Text| at_key("password-file", mistake("this password cannot be used").why(why));
    let text = match &args.password_file {
        Some(file) => {
            let text = passphrase::line_of(file).map_err(refused)?;
            let zone = session.state().zone.as_ref().map_or("", |zone| zone.name.as_str());
            let (least, most) = password::LENGTH.into_inner();
            password::check(&text, &[name.as_str(), zone])
                .map_err(|_| refused(t!("it needs {least} to {most} characters that are hard to guess")))?;
            text
        }
        None => Zeroizing::new(hex(&Secret32::random().0)),
    };
    if !session.is_real() {
        return Ok(Password::default());
    }
    if args.password_file.is_none() {
        session.g.out().warn(t!("{name} can sign in once an owner has given them a password in the console"));
    }
    Password::new(&text).map_err(|e| refused(Text::of(e)))
}

fn change(session: &mut ConfigSession, change: PersonChange) -> Result<(), Failure> {
    change.clone().apply(session.zone.state(), &mut session.people).map_err(|fault| match fault {
        PersonFault::Inside { folder, inner, outer } => {
            at_key("source", mistake(t!("{folder} belongs to {inner}, but is inside a folder of {outer}")))
        }
        PersonFault::TooMany => mistake(t!("a console supports at most {PEOPLE_MAX} people")),
        _ => at_key("name", mistake(t!("a person's name must have 1 to {NAME_LEN_MAX} characters, on one line"))),
    })?;
    if !session.is_real() {
        return Ok(());
    }
    // A daemon keeps the console's file in its memory.
    match daemon::post(session.g, "/local/person", &change).map_err(client_failed)? {
        Some(_) => Ok(()),
        None => console_auth::store(session.zone.home.dir(), &session.people).map_err(|e| unusable(&e)),
    }
}
