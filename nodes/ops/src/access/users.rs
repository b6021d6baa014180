//! Users: whose sources are whose, what each may ask for, and their own keys.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::edit_conflicts;
use zoneward_model::records::State;
use zoneward_model::records::users::User;
use zoneward_restore::users::key;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, ZoneId};
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_sectors::keys::owner::RsaSize;
use zoneward_zone::Zone;
use zoneward_zone::home::kits;
use zoneward_zone::util::clock::now_ms;

use crate::OpContext;
use crate::access::kit::file::refuse_foreign;
use crate::access::kit::printing::{kit_is_apart, printed_keys};
use crate::access::kit::{KitInput, render_html};
use crate::errors::{Failure, exit, table};
use crate::paths::stored_names::absolute;
use crate::text::units::{local_time, show_path};

/// A user by name, id, or id prefix.
pub fn find_user<'s>(state: &'s State, text: &str) -> Result<&'s User, Failure> {
    if let Some(u) = state.users.values().find(|u| u.name == text) {
        return Ok(u);
    }
    let mut fits =
        state.users.values().filter(|u| text.len() >= 4 && u.id.to_string().starts_with(&text.to_lowercase()));
    match (fits.next(), fits.next()) {
        (Some(u), None) => Ok(u),
        _ => Err(Failure::new(table::NO_SUCH_USER, t!("there is no user named {text:?}"))
            .help("zoneward user ls lists them; zoneward user add NAME creates one")),
    }
}

/// A name is typed in commands and shown in lines: it looks neither like a path nor like an option.
pub fn name_fits(name: &str) -> Result<(), Failure> {
    let plain = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
    if name.chars().all(plain) && name.starts_with(char::is_alphanumeric) && name.len() <= 64 {
        return Ok(());
    }
    Err(Failure::new(table::USER_NAME_UNUSABLE.with_exit(exit::USAGE), t!("{name:?} is not a valid name for a user"))
        .help("begin with a letter or digit, then use letters, digits, -, _, . or @; at most 64 bytes"))
}

pub fn refuse_locked(u: &User) -> Result<(), Failure> {
    match u.locked {
        false => Ok(()),
        true => Err(Failure::new(table::USER_LOCKED, t!("the user {} is locked", u.name))
            .help(t!("zoneward user lock {} --undo", crate::errors::typed(&u.name)))),
    }
}

/// A source's path.
pub fn path_of(stored: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(stored))
}

/// Refuses early what the zone would refuse, with names and paths in the message.
fn allowed(state: &State, user: &User) -> Result<(), Failure> {
    if state.users.values().any(|u| u.name == user.name && u.id != user.id) {
        return Err(Failure::new(table::USER_NAME_UNUSABLE, t!("user {} already exists", user.name))
            .help("zoneward user set changes an existing user"));
    }
    for s in user.sources.iter().filter_map(|id| state.sources.get(id)) {
        let path = show_path(&state.full_name(s));
        if let Some(other) = state.user_of(s.id).filter(|u| u.id != user.id) {
            return Err(Failure::new(table::SOURCE_OF_OTHER_USER, t!("source {path} belongs to user {}", other.name))
                .help(t!(
                    "zoneward user set {} --drop-source {} first",
                    crate::errors::typed(&other.name),
                    crate::i18n::next_commands::path(&state.full_name(s))
                )));
        }
        if user.rights.exceeded(s).is_some() {
            let copies = s.copies_configured();
            return Err(Failure::new(
                table::USER_LACKS_RIGHTS,
                t!("the settings of {path} exceed the limits of user {}", user.name),
            )
            .why(t!(
                "it has priority {} and {copies} copies; the limits are priority {} and {} copies",
                s.priority,
                user.rights.priority_max,
                user.rights.copies_max
            ))
            .help("lower it with zoneward source set, or raise the limits: --max-priority N, --max-copies N"));
        }
    }
    Ok(())
}

/// Proposes a change, unless somebody else changed the user meanwhile.
pub fn put(cx: &OpContext, user: User) -> Result<(), Failure> {
    allowed(&cx.state(), &user)?;
    let command = Command::PutUser { user };
    cx.propose_if(edit_conflicts::before(&cx.state(), &command), command).map(drop)
}

pub fn remove(cx: &OpContext, name: &str) -> Result<(), Failure> {
    cx.propose(Command::RemoveUser { user: find_user(&cx.state(), name)?.id }).map(drop)
}

type Passphrase = Option<Zeroizing<String>>;

/// A key of their own for a user.
pub struct NewKey<'a> {
    pub user: &'a str,
    pub kit: &'a Path,
    pub rsa: RsaSize,
    /// It may replace a key that they have.
    pub replaces: bool,
    /// Asked once nothing else is in the way.
    pub passphrase: &'a dyn Fn(&User) -> Result<Passphrase, Failure>,
}

/// Makes the key, and writes its kit. Returns the user's name and the key's fingerprint.
pub fn make_key(zone: &mut Zone, a: &NewKey<'_>) -> Result<(String, Digest), Failure> {
    let user = find_user(zone.state(), a.user)?.clone();
    refuse_locked(&user)?;
    if user.key.is_some() && !a.replaces {
        return Err(Failure::new(table::USER_HAS_KEY, t!("user {} already has a key", user.name)).help(
            "if the user's recovery words are lost, --new creates another key; earlier exports still need the \
                 old key",
        ));
    }
    // A user's kit has the user's id where that of the owner has the zone's.
    let kit_id = ZoneId(user.id.0);
    // An existing kit may hold the only words that open the user's earlier exports.
    refuse_foreign(a.kit, user.key.is_none().then_some(kit_id))?;
    let kit = absolute(a.kit)?;
    if let Some(source) = zone.state().sources.values().find(|s| kit.starts_with(path_of(&s.path))) {
        return Err(Failure::new(
            table::KIT_WOULD_OVERWRITE,
            t!("refusing to write the recovery kit to {}", a.kit.display()),
        )
        .why(t!("it would be included in the next backup of {}", show_path(&source.path)))
        .help("choose another file with --kit; nothing was changed"));
    }
    let urls: Vec<_> = zone.state().targets.values().filter_map(|t| t.url.parse().ok()).collect();
    kit_is_apart(a.kit, &urls)?;
    let given = (a.passphrase)(&user)?;
    let made = key::make(zone.keys(), user.id, a.rsa, given.as_ref().map(|p| p.as_str()));
    let (key, words) = made?;
    let fingerprint = key.fingerprint;
    let time = local_time(now_ms());
    let file = STANDARD.decode(&key.file).map_err(|e| Text::of(&e));
    let file = file.and_then(|bytes| OwnerKeyFile::from_bytes(&bytes).map_err(|e| Text::of(&e)));
    let keys = file.and_then(|file| printed_keys(&file, &words));
    let keys = keys.map_err(|why| Failure::new(table::KEY_FILE_UNUSABLE, "the user's key cannot be used").why(why))?;
    let html = render_html(&KitInput {
        lang: crate::i18n::spoken(),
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
    write_kit(a.kit, html.as_bytes())?;
    // The kit is there first: words that nobody has seen must never be the only ones.
    zone.propose(Command::SetUserKey { user: user.id, key })?;
    Ok((user.name, fingerprint))
}

fn write_kit(path: &Path, html: &[u8]) -> Result<(), Failure> {
    fsx::write_durably(path, html, 0o600).map_err(|e| {
        Failure::new(table::KIT_UNWRITABLE, t!("cannot write the recovery kit {}", path.display()))
            .why(Text::of(&e))
            .help("choose another file with --kit; nothing was changed")
    })
}
