//! `init`: makes a zone and its recovery kit.

use std::path::Path;

use zoneward_ops::errors::Failure;
use zoneward_ops::targets::disks;
use zoneward_ops::zone::init::{CreatedZone, InitRequest, usual};
use zoneward_sectors::keys::owner::RsaSize;
use zoneward_zone::Zone;
use zoneward_zone::init::{NewZone, TargetAccess};

use super::home;
use super::question::{agrees, is_person};
use crate::cli::{GlobalArgs, InitArgs, RetentionArg};
use crate::commands::access::confirm_kit;
use crate::commands::storage::target::code::given;
use crate::output::Out;
use crate::passphrase;

pub(crate) fn rsa_size(bits: &str) -> RsaSize {
    if bits == "4096" { RsaSize::Rsa4096 } else { RsaSize::Rsa3072 }
}

pub(super) fn new_zone(a: &InitArgs, targets: Vec<TargetAccess>) -> NewZone {
    let usual = usual(targets);
    NewZone {
        name: a.name.clone(),
        node_name: a.node_name.clone().unwrap_or(usual.node_name),
        sector_min_log2: a.sector_min,
        zstd_level: a.compression,
        rsa: rsa_size(&a.rsa_bits),
        passphrase_on_targets: a.passphrase_on_targets,
        ..usual
    }
}

/// Makes the zone, starts its service, and then has a person confirm the kit.
pub fn init(g: &GlobalArgs, out: Out, a: &InitArgs) -> Result<i32, Failure> {
    let dir = home(g)?;
    let credentials = a.credentials_file.as_deref();
    let targets = a.target.iter().map(|t| given(t, credentials).map(|given| given.access)).collect::<Result<_, _>>()?;
    let passphrase = &passphrase::get_new(
        g.passphrase_file.as_deref(),
        "ZONEWARD_PASSPHRASE",
        &t!("passphrase for the owner's keys"),
    )?;
    let zone = new_zone(a, targets);
    let has_rules =
        &|| a.retention.map_or_else(|| is_person(g, out) && wants_rules(out), |r| r == RetentionArg::Standard);
    let request = InitRequest { zone, passphrase, kit: a.kit.as_deref(), has_rules, prepare: &|_| Ok(()) };
    let made = zoneward_ops::zone::init::init(&dir, &request, &out)?;
    let CreatedZone { zone, kit, ruled } = made;
    report(out, &zone, &kit);
    drop(zone);
    ruled?;
    // Printing takes time, and Ctrl-C must not leave a zone without its service.
    let code = super::begin(g, out, 0)?;
    crate::commands::cluster::console::tell_of_service(g, &dir, out);
    confirm_kit::ask(g, out, &kit, a.passphrase_on_targets)?;
    Ok(code)
}

fn wants_rules(out: Out) -> bool {
    out.say("Without rules, every backup is kept until the target is full.");
    agrees(&t!("Keep the last 10 backups and 7 daily, 5 weekly and 12 monthly ones, and delete the others? [y/N]"))
}

pub(super) fn tell_of_kit(out: Out, kit: &Path) {
    out.say(t!("The recovery kit is in {}", kit.display()));
    out.say("Print it, store it OUTSIDE this zone (two places are better), then delete the file.");
    out.say(
        "Its 24 words and one target bring everything back. If you lose the words and the passphrase, nobody can do \
         that.",
    );
}

fn report(out: Out, zone: &Zone, kit: &Path) {
    let Some(z) = zone.state().zone.as_ref() else { return };
    let targets: Vec<_> =
        zone.state().targets.values().map(|t| serde_json::json!({"id": t.id, "name": t.name, "url": t.url})).collect();
    out.json(&serde_json::json!({
        "schema": "zoneward.init/1", "zone": z.id, "name": z.name, "home": zoneward_ops::text::units::shown(zone.home.dir()), "recovery_kit": zoneward_ops::text::units::shown(kit),
        "owner_fingerprint": z.owner_fingerprint, "targets": targets,
    }));
    out.say(t!("zone {} made in {}", z.name, zone.home.dir().display()));
    for t in zone.state().targets.values() {
        out.say(t!("target {}: {}", t.name, t.url));
    }
    out.say(t!("owner key {}", z.owner_fingerprint));
    out.say("");
    tell_of_kit(out, kit);
    out.say("");
    out.say(match zone.state().policy.retention {
        Some(_) => t!("Old backups are deleted by the zone's rules: zoneward retention show"),
        None => t!("Every backup is kept. To keep fewer: {:t}", zoneward_ops::retention::SET_STANDARD),
    });
    out.say("To hear of troubles: zoneward notify add --help. A ping also tells you when all devices are dead.");
    if let Some(link) = crate::commands::cluster::console::link_before_up(zone.home.dir(), out) {
        out.say("To use Zoneward in a browser, start zoneward up, and then open this link:");
        out.answer(format!("  {link}"));
        out.say("It works once, within 10 minutes from now. zoneward ui makes another.");
    } else {
        out.say("To use Zoneward in a browser while zoneward up runs: zoneward ui");
    }
    out.say("");
    if zone.state().targets.is_empty() {
        out.say("The zone has no target yet, so the kit names none. Print it again once you have added one.");
        for line in disks::not_mounted() {
            out.say(line);
        }
        out.say("next: zoneward target add /mnt/usb/backup");
    } else {
        out.say("next: zoneward backup ~/Documents");
    }
}
