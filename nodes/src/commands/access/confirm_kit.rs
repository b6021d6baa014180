//! The last step of `init` at a terminal. The words of a new recovery kit exist only on the computer that they are
//! meant to replace, so the owner prints the kit and types three of them.
//!
//! Whoever postpones that may let the passphrase open the targets instead. That needs an explicit yes.

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_ops::access::kit::confirmation;
use zoneward_ops::access::kit::printing::OTHER_KEY_FILE;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::i18n::next_commands;
use zoneward_ops::text::advice::needs_sudo;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_zone::Zone;
use zoneward_zone::home::{StateDir, files};
use zoneward_zone::init::put_owner_key;

use crate::cli::GlobalArgs;
use crate::commands::question::{agrees, is_person, reply_to};
use crate::commands::{ZoneUse, home, open, open_for};
use crate::output::Out;

/// Returns whether the kit was confirmed. Asks nothing of a script. The zone is closed while it waits for an answer.
pub(crate) fn ask(g: &GlobalArgs, out: Out, kit: &Path, passphrase_on_targets: bool) -> Result<bool, Failure> {
    if !is_person(g, out) {
        return Ok(false);
    }
    let html = confirmation::read(kit)?;
    let is_in_home = kit == StateDir::guest(&home(g)?).recovery_kit();
    explain(out, kit, is_in_home);
    if types_words(out, &html) {
        confirmation::confirm(&open_for(g, ZoneUse::Read)?, &html)?;
        out.say(if is_in_home {
            "The recovery kit is confirmed, and its file in the state directory is deleted. Delete any copy that you made for printing."
        } else {
            "The recovery kit is confirmed. Keep it away from your computers."
        });
        return Ok(true);
    }
    if !passphrase_on_targets {
        offer_passphrase(g, out)?;
    }
    Ok(false)
}

fn explain(out: Out, kit: &Path, is_in_home: bool) {
    let path = next_commands::path(kit.as_os_str().as_encoded_bytes());
    out.say("");
    out.say(
        "Print the recovery kit now, or write down its 24 recovery words. To open it, run this in another terminal:",
    );
    if needs_sudo() {
        out.answer(format!("  sudo install -m 600 -o \"$USER\" {path} ~/recovery-kit.html"));
        out.answer("  xdg-open ~/recovery-kit.html");
    } else {
        out.answer(format!("  xdg-open {path}"));
    }
    out.say(if is_in_home {
        "Then type three of its words from the paper. The file is deleted after that."
    } else {
        "Then type three of its words from the paper."
    });
}

/// False if the person postpones it.
fn types_words(out: Out, html: &str) -> bool {
    for number in confirmation::random_word_numbers() {
        loop {
            let question = t!("Word {number} of the recovery kit (Enter to postpone):");
            let typed = reply_to(&question).unwrap_or_default();
            if typed.is_empty() {
                return false;
            }
            if confirmation::is_word(html, number, &typed) {
                break;
            }
            out.say(t!("That is not word {number}. Check the number on the paper, and try again."));
        }
    }
    true
}

fn offer_passphrase(g: &GlobalArgs, out: Out) -> Result<(), Failure> {
    out.say("Until the kit is printed, losing this computer makes all backups unreadable.");
    // The choice is recorded only in the key files on the targets.
    if open_for(g, ZoneUse::Read)?.state().targets.is_empty() {
        return Ok(());
    }
    out.say(
        "The passphrase can unlock the backups instead. Anyone with access to a target can then try to guess it, \
         with no time limit.",
    );
    if agrees(&t!("Allow the passphrase to unlock the backups on the targets? [y/N]")) {
        let mut zone = open(g)?;
        let file = key_file(&zone)?;
        put_owner_key(&mut zone, &file, true)?;
        out.say("You can now recover everything with the passphrase and one target.");
    }
    Ok(())
}

fn key_file(zone: &Zone) -> Result<OwnerKeyFile, Failure> {
    let unusable = |why: Text| {
        Failure::new(table::KEY_FILE_UNUSABLE, "the owner's key file cannot be used").why(why).help(OTHER_KEY_FILE)
    };
    let bytes = files::OWNER_KEY.read(zone.home.dir()).map_err(|e| unusable(Text::of(&e)))?;
    OwnerKeyFile::from_bytes(&bytes).map_err(|e| unusable(Text::of(&e)))
}
