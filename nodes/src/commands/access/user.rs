//! `user`: whose sources are whose, and what each may ask for.

mod export;
mod import;

use std::ffi::OsString;

use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_model::records::users::{Rights, User};
use zoneward_ops::OpContext;
use zoneward_ops::access::users::{self, NewKey, find_user, name_fits, put, refuse_locked};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::text::units::{bytes, plural, show_path, shown};
use zoneward_sectors::ids::{SourceId, UserId};
use zoneward_zone::Zone;

use crate::cli::{GlobalArgs, RightsArgs, SetUserArgs, UserArgs, UserCommand, UserKeyArgs};
use crate::columns::{listed, word};
use crate::commands::init::rsa_size;
use crate::commands::open;
use crate::commands::source::find_source;
use crate::output::Out;
use crate::passphrase;

pub fn user(g: &GlobalArgs, out: Out, command: UserCommand) -> Result<i32, Failure> {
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

fn add(zone: &mut Zone, a: &UserArgs) -> Result<Text, Failure> {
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
    put(&OpContext::of_zone(zone, || None), user)?;
    Ok(t!(
        "user {} added; zoneward user key {} --kit FILE gives them a key of their own",
        a.name,
        zoneward_ops::errors::typed(&a.name)
    ))
}

fn set(zone: &mut Zone, a: &SetUserArgs) -> Result<Text, Failure> {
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
    put(&OpContext::of_zone(zone, || None), User { name: name.clone(), sources, rights, ..old })?;
    Ok(t!("updated user {name}"))
}

fn lock(zone: &mut Zone, name: &str, locked: bool) -> Result<Text, Failure> {
    let old = find_user(zone.state(), name)?.clone();
    if old.locked != locked {
        put(&OpContext::of_zone(zone, || None), User { locked, ..old })?;
    }
    Ok(match locked {
        true => t!("user {name} is locked: their data cannot be changed, exported or imported; backups continue"),
        false => t!("user {name} is no longer locked"),
    })
}

fn remove(zone: &mut Zone, name: &str) -> Result<Text, Failure> {
    users::remove(&OpContext::of_zone(zone, || None), name)?;
    Ok(t!("removed user {name}; their sources are still backed up. Their key still unlocks existing exports"))
}

fn make_key(zone: &mut Zone, out: Out, a: &UserKeyArgs) -> Result<i32, Failure> {
    let passphrase = &|user: &User| {
        let ask = || {
            passphrase::get_new(
                a.user_passphrase_file.as_deref(),
                "ZONEWARD_USER_PASSPHRASE",
                &t!("passphrase of {}", user.name),
            )
        };
        a.passphrase.then(ask).transpose()
    };
    let request = NewKey { user: &a.user, kit: &a.kit, rsa: rsa_size(&a.rsa_bits), replaces: a.new, passphrase };
    let (name, fingerprint) = users::make_key(zone, &request)?;
    out.json(&serde_json::json!({
        "schema": "zoneward.user-key/1", "user": name, "recovery_kit": shown(&a.kit), "fingerprint": fingerprint,
    }));
    out.say(t!("The recovery kit of {} is in {}", name, a.kit.display()));
    out.say(
        "Let them print it or write down the 24 recovery words, then delete the file. The zone does not store the \
         words.",
    );
    out.say(t!("next: zoneward user export {} --to URL", zoneward_ops::errors::typed(&name)));
    Ok(0)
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
        let space = match u.rights.quota_bytes {
            Some(q) if used > q => t!("{} of {}: over their quota", bytes(used), bytes(q)),
            Some(q) => t!("{} of {}", bytes(used), bytes(q)),
            None => Text::plain(bytes(used)),
        };
        let marks = [u.locked.then_some("locked"), u.key.is_none().then_some("no key of their own")];
        let marks: String = marks.into_iter().flatten().map(|mark| format!("  {}", word(mark))).collect();
        let rights = t!(
            "{}, {space}; priority up to {}, up to {}",
            plural(paths.len() as u64, "source", "sources"),
            u.rights.priority_max,
            plural(u.rights.copies_max.into(), "copy", "copies"),
        );
        out.answer(format!("{}  {}{marks}", u.name, listed(&rights)));
        for p in &paths {
            out.answer(format!("      {p}"));
        }
    }
}
