//! `init`: creates a zone and its recovery kit.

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

pub(super) const PRINT_KIT: &str = "Print the recovery kit and keep it in another building. Its 24 words and one \
    target restore everything. Then confirm that you have them: zoneward key show-recovery --same-words";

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

/// Creates the zone, starts its service, and then has the user confirm the kit.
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
    let has_target = !zone.state().targets.is_empty();
    drop(zone);
    ruled?;
    // Printing takes time, and Ctrl-C must not leave a zone without its service.
    let code = super::begin(g, out, 0)?;
    crate::commands::cluster::console::report_service(g, &dir, out);
    let is_confirmed = confirm_kit::ask(g, out, &kit, a.passphrase_on_targets)?;
    print_next_steps(out, is_confirmed, has_target);
    Ok(code)
}

fn wants_rules(out: Out) -> bool {
    out.say("Without a retention policy, every checkpoint is kept until the target is full.");
    agrees(&t!("Keep the last 10 checkpoints and 7 daily, 5 weekly and 12 monthly ones, and delete the others? [y/N]"))
}

fn print_next_steps(out: Out, is_kit_confirmed: bool, has_target: bool) {
    let steps = [
        (has_target, "Add a target to store the backups on: zoneward target add /mnt/usb/backup"),
        (is_kit_confirmed, PRINT_KIT),
        (false, "Back up a folder: zoneward backup ~/Documents"),
        (false, "Set up alerts by email or push notification: zoneward notify add --help"),
    ];
    out.say("");
    out.say("Next steps:");
    for (number, (_, step)) in (1..=2).zip(steps.iter().filter(|(is_done, _)| !is_done)) {
        out.say(t!("  {number}. {step:t}"));
    }
}

fn report(out: Out, zone: &Zone, kit: &Path) {
    let Some(z) = zone.state().zone.as_ref() else { return };
    let targets: Vec<_> =
        zone.state().targets.values().map(|t| serde_json::json!({"id": t.id, "name": t.name, "url": t.url})).collect();
    out.json(&serde_json::json!({
        "schema": "zoneward.init/1", "zone": z.id, "name": z.name, "home": zoneward_ops::text::units::shown(zone.home.dir()), "recovery_kit": zoneward_ops::text::units::shown(kit),
        "owner_fingerprint": z.owner_fingerprint, "targets": targets,
    }));
    out.say(t!("created zone \"{}\". State directory: {}", z.name, zone.home.dir().display()));
    for t in zone.state().targets.values() {
        out.say(t!("target {}: {}", t.name, t.url));
    }
    out.say(t!("The recovery kit is in {}", kit.display()));
    out.say(match zone.state().policy.retention {
        Some(_) => t!("Old checkpoints are deleted according to the retention policy: zoneward retention show"),
        None => t!("Every checkpoint is kept. To keep fewer: {:t}", zoneward_ops::retention::SET_STANDARD),
    });
    if let Some(link) = crate::commands::cluster::console::link_before_up(zone.home.dir(), out) {
        out.say("To use Zoneward in a browser, start zoneward up, and then open this link:");
        out.answer(format!("  {link}"));
        out.say("The link works once, within the next 10 minutes. zoneward ui creates a new one.");
    }
    if zone.state().targets.is_empty() {
        disks::not_mounted().into_iter().for_each(|line| out.say(line));
    }
}
