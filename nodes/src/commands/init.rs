//! `init` and `man`.

use std::path::{Path, PathBuf};

use clap::CommandFactory;
use zoneward_actors::home::clock::now_ms;
use zoneward_actors::home::init::{NewZone, Place, init as make_zone};
use zoneward_actors::home::kits;
use zoneward_actors::home::{real, target_around};
use zoneward_actors::zone::Zone;
use zoneward_sectors::fsx;
use zoneward_sectors::keyfile::{FILE_LEN_MAX, OwnerKeyFile, Words, printed};
use zoneward_sectors::owner::RsaSize;
use zoneward_targets::{Credentials, DirectoryTarget, Url};

use super::home;
use crate::cli::{Cli, Global, InitArgs};
use crate::errors::{Failure, table};
use crate::kit::file::refuse_foreign;
use crate::kit::{KitInput, render_html};
use crate::output::Out;
use crate::{passphrase, units};

pub(crate) fn parse_url(text: &str) -> Result<Url, Failure> {
    if zoneward_targets::code::is_code(text) {
        // The message does not quote the code, which may carry credentials.
        return Err(Failure::new(table::TARGET_CODE_MISPLACED, "the code of a target cannot be used here")
            .help("give the target's URL here. A code is for zoneward target add -"));
    }
    Url::parse_or_path(text).map(Url::worked_out).map_err(|e| {
        // A URL that is refused may hold a password: standard error often ends in a log.
        let secret = text.contains("://") && text.contains(['@', '?', '#']);
        let what = if secret { "this is not a target".to_owned() } else { format!("{text:?} is not a target") };
        Failure::new(table::BAD_TARGET_URL, what)
            .why(e.to_string())
            .help("name a folder as /mnt/backup or file:///mnt/backup; docs/cli.md has the URLs of servers")
    })
}

/// Pairs a URL with its credentials. A network target needs the file; a directory ignores it.
pub(crate) fn place(url: Url, credentials: Option<&Path>) -> Result<Place, Failure> {
    let needed = !matches!(url, Url::File(_));
    let credentials = match credentials.filter(|_| needed) {
        Some(path) => Some(read_credentials(path)?),
        None if needed => {
            return Err(Failure::new(table::CREDENTIALS_NEEDED, format!("{url} needs credentials")).help(
                "put them in a file that only you can read, and name it: --credentials-file FILE (docs/cli.md)",
            ));
        }
        None => None,
    };
    Ok(Place { url, credentials })
}

/// Finds an existing target. The user may also name the disk that it lies on, or a folder inside it.
pub(super) fn existing(out: Out, place: Place) -> Result<Place, Failure> {
    let Url::File(folder) = &place.url else { return Ok(place) };
    let near = DirectoryTarget::near(folder);
    match near.as_slice() {
        [one] if one == folder => Ok(place),
        [one] => {
            out.say(format!("the target is {}", one.display()));
            Ok(Place { url: Url::File(one.clone()), ..place })
        }
        [] => {
            let folder = folder.display();
            Err(Failure::new(table::TARGET_UNPLUGGED, format!("no target of Zoneward lies in {folder}"))
                .why("there is no zoneward-target.json in this folder or in its subfolders")
                .help("is the right disk mounted? Name the folder that holds zoneward-target.json and zones/"))
        }
        several => {
            let all: Vec<String> = several.iter().map(|t| t.display().to_string()).collect();
            Err(Failure::new(table::BAD_TARGET_URL, format!("{} targets lie in {}", all.len(), folder.display()))
                .help(format!("name the one you mean: {}", all.join(", "))))
        }
    }
}

/// Reads a file of credentials.
pub(crate) fn read_credentials(path: &Path) -> Result<Credentials, Failure> {
    Credentials::read(path).map_err(|e| {
        Failure::new(table::CREDENTIALS_UNUSABLE, "the credentials cannot be used").why(e.to_string()).help(
            "the file must be JSON that only you can read (chmod 600); docs/cli.md shows one for each kind of target",
        )
    })
}

pub(crate) fn rsa_size(bits: &str) -> RsaSize {
    if bits == "4096" { RsaSize::Rsa4096 } else { RsaSize::Rsa3072 }
}

/// Refuses a home in a target, because a home keeps keys in the clear. Refuses a target in a home, because both would
/// be lost together.
pub(super) fn apart(home: &Path, targets: &[Url]) -> Result<(), Failure> {
    for url in targets {
        if let Url::File(folder) = url
            && real(folder).starts_with(real(home))
        {
            return Err(Failure::new(
                table::HOME_OVERLAPS_TARGET,
                format!("the target {} lies in the home", folder.display()),
            )
            .why("if the home is lost, its backups would be lost too")
            .help("choose another folder for one of them"));
        }
    }
    match target_around(home, targets) {
        None => Ok(()),
        Some(target) => {
            Err(Failure::new(table::HOME_OVERLAPS_TARGET, format!("the home {} lies in a target", home.display()))
                .why(format!("whoever holds {} would hold the zone's keys with its backups", target.display()))
                .help("choose another folder for one of them"))
        }
    }
}

/// Refuses targets that lie in each other.
pub(super) fn separate(new: &Url, others: &[Url]) -> Result<(), Failure> {
    let folder = |url: &Url| match url {
        Url::File(folder) => Some(real(folder)),
        _ => None,
    };
    let Some(at) = folder(new) else { return Ok(()) };
    let nested = |o: &PathBuf| *o != at && (o.starts_with(&at) || at.starts_with(o));
    match others.iter().filter_map(folder).find(nested) {
        None => Ok(()),
        Some(other) => {
            let text = format!("the targets {} and {} overlap: one lies in the other", at.display(), other.display());
            Err(Failure::new(table::TARGETS_NESTED, text)
                .why("copies on both would be lost together")
                .help("choose another folder for one of them"))
        }
    }
}

/// A kit opens everything: it must not lie where the backups do.
pub(super) fn kit_is_apart(kit: &Path, targets: &[Url]) -> Result<(), Failure> {
    match target_around(kit, targets) {
        None => Ok(()),
        Some(target) => {
            Err(Failure::new(table::KIT_IN_TARGET, format!("the kit {} would lie in a target", kit.display()))
                .why(format!("whoever holds {} could then read every backup on it", target.display()))
                .help("name another file with --kit"))
        }
    }
}

/// Writes the printable recovery kit of a new zone, readable by this user only.
pub(crate) fn write_kit(zone: &Zone, words: &Words, path: &Path) -> Result<(), Failure> {
    let home = zone.home.owner_key();
    let kept = fsx::read_limited(&home, FILE_LEN_MAX as u64).map_err(|e| e.to_string());
    let file = kept.and_then(|bytes| OwnerKeyFile::from_bytes(&bytes).map_err(|e| e.to_string()));
    let file = file.map_err(|why| no_key(&home, why))?;
    let html = kit_for(zone, words, &file, path)?;
    kits::note(zone.home.dir(), path)?;
    fsx::write_durably(path, html.as_bytes(), 0o600).map_err(|e| {
        Failure::new(table::KIT_UNWRITABLE, format!("the recovery kit {} cannot be written", path.display()))
            .why(e.to_string())
            .help("name another file with --kit")
    })
}

fn no_key(path: &Path, why: String) -> Failure {
    Failure::new(table::KEY_FILE_UNUSABLE, format!("the owner's key file {} cannot be used", path.display()))
        .why(why)
        .help(super::keys::OTHER_KEY_FILE)
}

/// The HTML of a kit for these words and this key file. Refuses a `path` that lies in a target.
pub(crate) fn kit_for(
    zone: &Zone,
    words: &Words,
    file: &OwnerKeyFile,
    path: &Path,
) -> Result<zeroize::Zeroizing<String>, Failure> {
    let Some(z) = zone.state().zone.as_ref() else {
        return Err(Failure::new(table::ZONE_UNFINISHED, "the home holds no zone"));
    };
    let targets: Vec<String> = zone.state().targets.values().map(|t| t.url.clone()).collect();
    let urls: Vec<Url> = targets.iter().filter_map(|t| t.parse().ok()).collect();
    kit_is_apart(path, &urls)?;
    let time = units::local_time(now_ms());
    let keys = printed_keys(file, words).map_err(|why| no_key(&zone.home.owner_key(), why))?;
    let kit = KitInput {
        zone_name: &z.name,
        zone: z.id,
        fingerprint: z.owner_fingerprint,
        words,
        keys: &keys,
        targets: &targets,
        date: time.split(' ').next().unwrap_or_default(),
    };
    Ok(render_html(&kit))
}

/// The owner's keys for the kit's third sheet.
pub(super) fn printed_keys(file: &OwnerKeyFile, words: &Words) -> Result<Vec<zeroize::Zeroizing<String>>, String> {
    let keys = file.open_with_words(words).map_err(|e| e.to_string())?;
    printed::texts(&keys, words).map_err(|e| e.to_string())
}

pub fn init(g: &Global, out: Out, a: &InitArgs) -> Result<i32, Failure> {
    let dir = home(g)?;
    let credentials = a.credentials_file.as_deref();
    let targets = a.target.iter().map(|t| place(parse_url(t)?, credentials)).collect::<Result<Vec<_>, _>>()?;
    let pass =
        passphrase::get_new(g.passphrase_file.as_deref(), "ZONEWARD_PASSPHRASE", "passphrase for the owner's keys")?;
    let urls: Vec<Url> = targets.iter().map(|t| t.url.clone()).collect();
    apart(&dir, &urls)?;
    urls.iter().try_for_each(|url| separate(url, &urls))?;
    if let Some(kit) = &a.kit {
        kit_is_apart(kit, &urls)?;
        refuse_foreign(kit, None)?;
    }
    let new = NewZone {
        name: a.name.clone(),
        node_name: host_name(),
        targets,
        sector_min_log2: a.sector_min,
        zstd_level: a.compression,
        rsa: rsa_size(&a.rsa_bits),
        passphrase_on_targets: a.passphrase_on_targets,
    };
    let kit = |zone: &Zone| a.kit.clone().unwrap_or_else(|| zone.home.recovery_kit());
    let new_kit = a.kit.as_deref().filter(|kit| kit.symlink_metadata().is_err());
    let zone = make_zone(&dir, &new, &pass, |zone, words| write_kit(zone, words, &kit(zone))).inspect_err(|_| {
        // Its words would open nothing. If it cannot be removed, it was not written either.
        new_kit.iter().for_each(|kit| drop(fsx::remove_file(kit)));
    })?;
    report(out, &zone, &kit(&zone));
    Ok(0)
}

fn report(out: Out, zone: &Zone, kit: &Path) {
    let Some(z) = zone.state().zone.as_ref() else { return };
    let targets: Vec<_> =
        zone.state().targets.values().map(|t| serde_json::json!({"id": t.id, "name": t.name, "url": t.url})).collect();
    out.json(&serde_json::json!({
        "schema": "zoneward.init/1", "zone": z.id, "name": z.name, "home": crate::units::shown(zone.home.dir()), "recovery_kit": crate::units::shown(kit),
        "owner_fingerprint": z.owner_fingerprint, "targets": targets,
    }));
    out.say(format!("zone {} made in {}", z.name, zone.home.dir().display()));
    for t in zone.state().targets.values() {
        out.say(format!("target {}: {}", t.name, t.url));
    }
    out.say(format!("owner key {}", z.owner_fingerprint));
    out.say("");
    out.say(format!("The recovery kit is in {}", kit.display()));
    out.say("Print it, store it OUTSIDE this zone (two places are better), then delete the file.");
    out.say(
        "Its 24 words and one target bring everything back. If you lose the words and the passphrase, nobody can do \
         that.",
    );
    out.say("");
    out.say("next: zoneward backup ~/Documents");
}

pub(crate) fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "node".into() } else { name }
}

/// Writes manual pages, from the same tree as the help.
pub fn man(out: Out, dir: Option<&Path>) -> Result<i32, Failure> {
    let place = dir.map_or_else(|| "standard output".to_owned(), units::shown);
    let what = format!("the manual cannot be written to {place}");
    let fail = |e: std::io::Error| Failure::new(table::MANUAL_UNWRITABLE, what.clone()).why(e.to_string());
    let page = |c: clap::Command| {
        let mut text = Vec::new();
        clap_mangen::Man::new(c).render(&mut text).map(|()| text)
    };
    let tree = Cli::command();
    match dir {
        None => {
            let text = page(tree).map_err(fail)?;
            let text = String::from_utf8_lossy(&text);
            out.json(&serde_json::json!({"schema": "zoneward.man/1", "page": text}));
            out.answer(text.trim_end());
        }
        Some(dir) => {
            std::fs::create_dir_all(dir).map_err(fail)?;
            let mut written = Vec::new();
            for (name, command) in pages(tree, &["zoneward"]) {
                let path: PathBuf = dir.join(format!("{name}.1"));
                std::fs::write(&path, page(command).map_err(fail)?).map_err(fail)?;
                written.push(units::shown(&path));
            }
            out.say(format!("{} written to {place}", units::plural(written.len() as u64, "page", "pages")));
            out.json(&serde_json::json!({"schema": "zoneward.man/1", "pages": written}));
        }
    }
    Ok(0)
}

/// Every command with the name of its page.
fn pages(command: clap::Command, words: &[&str]) -> Vec<(String, clap::Command)> {
    let mut all = vec![];
    for sub in command.get_subcommands() {
        all.extend(pages(sub.clone(), &[words, &[sub.get_name()]].concat()));
    }
    // The page has its file's name, with hyphens. The command itself has spaces.
    let name = words.join("-");
    all.insert(0, (name.clone(), command.display_name(name).bin_name(words.join(" "))));
    all
}
