//! `user`: whose sources are whose, and what each may ask for.

mod export;
mod import;

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_actors::clock::now_ms;
use zoneward_actors::home::kits;
use zoneward_actors::restore::users::key;
use zoneward_actors::zone::Zone;
use zoneward_consensus::command::Command;
use zoneward_consensus::edit_check;
use zoneward_consensus::model::State;
use zoneward_consensus::users::{Rights, User};
use zoneward_ops::errors::{Failure, exit, table};
use zoneward_ops::kit::file::refuse_foreign;
use zoneward_ops::kit::{KitInput, render_html};
use zoneward_ops::units::{bytes, local_time, plural, show_path, shown};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{SourceId, UserId, ZoneId};
use zoneward_sectors::keyfile::OwnerKeyFile;

use super::init::{kit_is_apart, printed_keys, rsa_size};
use super::open;
use super::source::find_source;
use crate::cli::{Global, RightsArgs, SetUserArgs, UserArgs, UserCommand, UserKeyArgs};
use crate::columns::{listed, word};
use crate::output::Out;
use crate::passphrase;

pub fn user(g: &Global, out: Out, command: UserCommand) -> Result<i32, Failure> {
    let said = match command {
        UserCommand::Ls => None,
        UserCommand::Add(a) => Some(add(&mut open(g)?, &a)?),
        UserCommand::Set(a) => Some(set(&mut open(g)?, &a)?),
        UserCommand::Lock { user, undo } => Some(lock(&mut open(g)?, &user, !undo)?),
        UserCommand::Rm { user } => Some(remove(&mut open(g)?, &user)?),
        UserCommand::Key(a) => return make_key(&mut open(g)?, out, &a),
        UserCommand::Export(a) => return export::export(g, out, &a),
        UserCommand::Import(a) => return import::import(g, out, &a),
    };
    if let Some(said) = said {
        out.say(said);
        if !out.json {
            return Ok(0);
        }
    }
    list(out, open(g)?.state());
    Ok(0)
}

/// A user by name, id, or the beginning of the id.
pub(super) fn find_user<'s>(state: &'s State, text: &str) -> Result<&'s User, Failure> {
    if let Some(u) = state.users.values().find(|u| u.name == text) {
        return Ok(u);
    }
    let mut fits = state.users.values().filter(|u| text.len() >= 4 && u.id.to_string().starts_with(text));
    match (fits.next(), fits.next()) {
        (Some(u), None) => Ok(u),
        _ => Err(Failure::new(table::NO_SUCH_USER, format!("no user is called {text:?}"))
            .help("zoneward user ls lists them; zoneward user add NAME makes one")),
    }
}

/// A name is typed in commands and shown in lines: it looks neither like a path nor like an option.
pub(super) fn name_fits(name: &str) -> Result<(), Failure> {
    let plain = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
    if name.chars().all(plain) && name.starts_with(char::is_alphanumeric) && name.len() <= 64 {
        return Ok(());
    }
    Err(Failure::new(
        table::USER_NAME_UNUSABLE.with_exit(exit::USAGE),
        format!("{name:?} is not a valid name for a user"),
    )
    .help("begin with a letter or digit, then use letters, digits, -, _, . or @; at most 64 bytes"))
}

fn sources_of(zone: &Zone, names: &[OsString]) -> Result<Vec<SourceId>, Failure> {
    names.iter().map(|s| find_source(zone, s)).collect()
}

fn rights_with(old: Rights, a: &RightsArgs) -> Rights {
    Rights {
        priority_max: a.max_priority.unwrap_or(old.priority_max),
        copies_max: a.max_copies.unwrap_or(old.copies_max),
        quota_bytes: a.quota.map_or(old.quota_bytes, |q| q.0),
    }
}

/// Refuses early what the zone would refuse, with names and paths in the message.
fn allowed(state: &State, user: &User) -> Result<(), Failure> {
    if state.users.values().any(|u| u.name == user.name && u.id != user.id) {
        return Err(Failure::new(table::USER_NAME_UNUSABLE, format!("there is a user {} already", user.name))
            .help("zoneward user set changes one"));
    }
    for s in user.sources.iter().filter_map(|id| state.sources.get(id)) {
        let path = show_path(&state.full_name(s));
        if let Some(other) = state.user_of(s.id).filter(|u| u.id != user.id) {
            return Err(Failure::new(table::SOURCE_OF_OTHER_USER, format!("{path} is a source of {}", other.name))
                .help(format!("zoneward user set {} --drop-source {path} first", other.name)));
        }
        if user.rights.exceeded(state, s).is_some() {
            let copies = state.copies_wanted(s);
            return Err(Failure::new(
                table::USER_LACKS_RIGHTS,
                format!("the settings of {path} exceed the rights of {}", user.name),
            )
            .why(format!(
                "it has priority {} and {copies} copies; the limits are priority {} and {} copies",
                s.priority, user.rights.priority_max, user.rights.copies_max
            ))
            .help("lower it with zoneward source set, or raise the limits: --max-priority N, --max-copies N"));
        }
    }
    Ok(())
}

/// Proposes a change, unless somebody else changed the user meanwhile.
fn put(zone: &mut Zone, user: User) -> Result<(), Failure> {
    allowed(zone.state(), &user)?;
    let command = Command::PutUser { user };
    let command = match edit_check::before(zone.state(), &command) {
        Some(seen) => Command::IfSeen { seen, command: Box::new(command) },
        None => command,
    };
    Ok(zone.propose(command)?)
}

fn add(zone: &mut Zone, a: &UserArgs) -> Result<String, Failure> {
    name_fits(&a.name)?;
    let user = User {
        id: UserId::random(),
        name: a.name.clone(),
        added_ms: 0,
        sources: sources_of(zone, &a.source)?.into_iter().collect(),
        rights: rights_with(Rights::default(), &a.rights),
        locked: false,
        key: None,
    };
    put(zone, user)?;
    Ok(format!("user {0} added; zoneward user key {0} --kit FILE gives them a key of their own", a.name))
}

fn set(zone: &mut Zone, a: &SetUserArgs) -> Result<String, Failure> {
    let old = find_user(zone.state(), &a.user)?.clone();
    a.name.as_deref().map_or(Ok(()), name_fits)?;
    refuse_locked(&old)?;
    let mut sources = old.sources.clone();
    sources.extend(sources_of(zone, &a.source)?);
    for id in sources_of(zone, &a.drop_source)? {
        sources.remove(&id);
    }
    let name = a.name.clone().unwrap_or_else(|| old.name.clone());
    let rights = rights_with(old.rights, &a.rights);
    if (&name, &sources, rights) == (&old.name, &old.sources, old.rights) {
        return Err(Failure::new(table::BAD_COMMAND_LINE, "there is nothing to set")
            .help("--name, --source, --drop-source, --max-priority, --max-copies or --quota"));
    }
    put(zone, User { name: name.clone(), sources, rights, ..old })?;
    Ok(format!("user {name} is changed"))
}

fn lock(zone: &mut Zone, name: &str, locked: bool) -> Result<String, Failure> {
    let old = find_user(zone.state(), name)?.clone();
    if old.locked != locked {
        put(zone, User { locked, ..old })?;
    }
    Ok(match locked {
        true => format!("user {name} is locked: nothing of theirs is changed, exported or imported; backups go on"),
        false => format!("user {name} is no longer locked"),
    })
}

pub(super) fn refuse_locked(u: &User) -> Result<(), Failure> {
    match u.locked {
        false => Ok(()),
        true => Err(Failure::new(table::USER_LOCKED, format!("the user {} is locked", u.name))
            .help(format!("zoneward user lock {} --undo", u.name))),
    }
}

fn remove(zone: &mut Zone, name: &str) -> Result<String, Failure> {
    let user = find_user(zone.state(), name)?.id;
    zone.propose(Command::RemoveUser { user })?;
    Ok(format!(
        "user {name} is forgotten; their sources are still backed up. Existing exports still open with their key"
    ))
}

fn make_key(zone: &mut Zone, out: Out, a: &UserKeyArgs) -> Result<i32, Failure> {
    let user = find_user(zone.state(), &a.user)?.clone();
    refuse_locked(&user)?;
    if user.key.is_some() && !a.new {
        return Err(Failure::new(table::USER_HAS_KEY, format!("the user {} has a key already", user.name))
            .help("if the user's words are lost: --new makes another key; earlier exports still need the old key"));
    }
    // A user's kit has the user's id where that of the owner has the zone's.
    let kit_id = ZoneId(user.id.0);
    // An existing kit may hold the only words that open the user's earlier exports.
    refuse_foreign(&a.kit, user.key.is_none().then_some(kit_id))?;
    let kit = super::absolute(&a.kit)?;
    if let Some(source) = zone.state().sources.values().find(|s| kit.starts_with(path_of(&s.path))) {
        return Err(Failure::new(
            table::KIT_WOULD_OVERWRITE,
            format!("the recovery kit is not written to {}", a.kit.display()),
        )
        .why(format!("it would be in the next backup of {}", show_path(&source.path)))
        .help("name another file with --kit; nothing was changed"));
    }
    let urls: Vec<_> = zone.state().targets.values().filter_map(|t| t.url.parse().ok()).collect();
    kit_is_apart(&a.kit, &urls)?;
    let given = match a.passphrase {
        true => Some(passphrase::get_new(
            a.user_passphrase_file.as_deref(),
            "ZONEWARD_USER_PASSPHRASE",
            &format!("passphrase of {}", user.name),
        )?),
        false => None,
    };
    let made = key::make(zone.keys(), user.id, rsa_size(&a.rsa_bits), given.as_ref().map(|p| p.as_str()));
    let (key, words) = made?;
    let fingerprint = key.fingerprint;
    let time = local_time(now_ms());
    let file = STANDARD.decode(&key.file).map_err(|e| e.to_string());
    let file = file.and_then(|bytes| OwnerKeyFile::from_bytes(&bytes).map_err(|e| e.to_string()));
    let keys = file.and_then(|file| printed_keys(&file, &words));
    let keys = keys.map_err(|why| Failure::new(table::KEY_FILE_UNUSABLE, "the user's key cannot be used").why(why))?;
    let html = render_html(&KitInput {
        zone_name: &user.name,
        zone: kit_id,
        fingerprint,
        words: &words,
        keys: &keys,
        targets: &[],
        logins: &[],
        date: time.split(' ').next().unwrap_or_default(),
    });
    kits::note(zone.home.dir(), &kit)?;
    write_kit(&a.kit, html.as_bytes())?;
    // The kit is there first: words that nobody has seen must never be the only ones.
    zone.propose(Command::SetUserKey { user: user.id, key })?;
    out.json(&serde_json::json!({
        "schema": "zoneward.user-key/1", "user": user.name, "recovery_kit": shown(&a.kit), "fingerprint": fingerprint,
    }));
    out.say(format!("The kit of {} is in {}", user.name, a.kit.display()));
    out.say(
        "It is theirs: let them print it or write the 24 words down, then delete the file. The zone keeps no words.",
    );
    out.say(format!("next: zoneward user export {} --to PLACE", user.name));
    Ok(0)
}

/// A source's path.
pub(super) fn path_of(stored: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(stored))
}

fn write_kit(path: &Path, html: &[u8]) -> Result<(), Failure> {
    fsx::write_durably(path, html, 0o600).map_err(|e| {
        Failure::new(table::KIT_UNWRITABLE, format!("the recovery kit {} cannot be written", path.display()))
            .why(e.to_string())
            .help("name another file with --kit; nothing was changed")
    })
}

fn list(out: Out, state: &State) {
    let paths = |u: &User| {
        u.sources.iter().filter_map(|s| state.source_ever(*s)).map(|s| show_path(&state.full_name(s))).collect()
    };
    let all: Vec<(&User, Vec<String>)> = state.users.values().map(|u| (u, paths(u))).collect();
    out.json(
        &serde_json::json!({"schema": "zoneward.users/1", "users": all.iter().map(|(u, paths)| serde_json::json!({
        "id": u.id, "name": u.name, "sources": paths, "locked": u.locked, "used_bytes": state.used_by(u),
        "priority_max": u.rights.priority_max, "copies_max": u.rights.copies_max, "quota_bytes": u.rights.quota_bytes,
        "key": u.key.as_ref().map(|k| k.fingerprint),
    })).collect::<Vec<_>>()}),
    );
    for (u, paths) in all {
        let used = state.used_by(u);
        let room = match u.rights.quota_bytes {
            Some(q) if used > q => format!("{} of {}: over their quota", bytes(used), bytes(q)),
            Some(q) => format!("{} of {}", bytes(used), bytes(q)),
            None => bytes(used),
        };
        let marks = [u.locked.then_some("locked"), u.key.is_none().then_some("no key of their own")];
        let marks: String = marks.into_iter().flatten().map(|mark| format!("  {}", word(mark))).collect();
        let rights = format!(
            "{}, {room}; priority up to {}, up to {}",
            plural(paths.len() as u64, "source", "sources"),
            u.rights.priority_max,
            plural(u.rights.copies_max.into(), "copy", "copies"),
        );
        out.answer(format!("{}  {}{marks}", u.name, listed(&rights)));
        paths.iter().for_each(|p| out.answer(format!("      {p}")));
    }
}
