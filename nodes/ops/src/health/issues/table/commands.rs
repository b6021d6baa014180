//! Commands that several rows of the table share, or that are too long for one.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::limits::TOKEN_MS_MAX;
use zoneward_model::records::TokenScope;
use zoneward_model::retention::alarms::THAT_WAS_ME;
use zoneward_sources::kinds::remote::WINDOWS_CACHES;

use crate::errors::typed;
use crate::i18n::alternatives::{CommandLeadIns, either};
use crate::process::state_dirs::{OWN, SERVICE};
use crate::text::advice::needs_sudo;
use crate::text::space_advice::{FORGET_NOW, prune_command};

pub fn sudo() -> &'static str {
    if needs_sudo() { "sudo " } else { "" }
}

pub fn systemctl(user: bool, verb: &str, unit: &str) -> Text {
    t!("{} {verb} {}", if user { "systemctl --user" } else { "sudo systemctl" }, typed(unit))
}

/// Changes the settings of the system's service.
pub const EDIT_SETTINGS: &str = "sudoedit /etc/default/zoneward && sudo systemctl restart zoneward";

/// Puts a link to a state directory where the shipped unit looks. It fails if another zone is there.
pub fn link_home(user: bool, home: &str) -> Text {
    let home = typed(home);
    if user { t!("ln -sT {home} ~/{OWN}") } else { t!("sudo rmdir {SERVICE}; sudo ln -sT {home} {SERVICE}") }
}

pub fn forget_and_prune() -> Text {
    t!("{FORGET_NOW:t} && {:t}", prune_command(true))
}

pub fn make_space() -> [Text; 2] {
    [forget_and_prune(), t!("zoneward target add URL")]
}

pub fn make_space_choice() -> Option<CommandLeadIns> {
    either("permanently delete the older half of the checkpoints", "add another target")
}

pub fn look_or_confirm(checkpoint: u64, before: Option<u64>) -> [Text; 2] {
    let look = match before {
        Some(before) => t!("zoneward diff {before} {checkpoint}"),
        None => t!("zoneward ls {checkpoint}"),
    };
    [look, t!("zoneward tag {checkpoint} --add {THAT_WAS_ME}")]
}

pub fn look_or_confirm_choice() -> Option<CommandLeadIns> {
    either("see what changed", "clear this alarm, if you made the change")
}

/// Records a new payment for a target, or gives it new credentials.
pub fn renewal(target: &str, is_paid: bool) -> Text {
    match is_paid {
        true => t!("zoneward target set {} --paid-until DATE", typed(target)),
        false => t!("zoneward target credentials {} --credentials-file FILE", typed(target)),
    }
}

pub fn renew_token(id: &str, label: &str, scopes: &[String], life_days: u64) -> [Text; 2] {
    let known = TokenScope::ALL.into_iter().filter(|scope| scopes.iter().any(|name| name == scope.name()));
    let scopes = String::from_iter(known.flat_map(|scope| [" --scope ", scope.name()]));
    let days = life_days.clamp(1, TOKEN_MS_MAX / DAY_MS);
    [
        t!("zoneward token create --label={}{scopes} --days {days}", typed(label)),
        t!("zoneward token revoke {}", typed(id)),
    ]
}

pub fn replace_patterns(path: &str, patterns: &[String]) -> Text {
    let mut options = Vec::from_iter(patterns.iter().map(|old| ["--no-exclude ", &typed(old)].concat()));
    options.extend(WINDOWS_CACHES.map(|new| ["--also-exclude ", &typed(new)].concat()));
    t!("zoneward source set {} {}", typed(path), options.join(" "))
}

pub fn open_kit(path: &str) -> Vec<Text> {
    if !needs_sudo() {
        return vec![t!("xdg-open {}", typed(path))];
    }
    // No plain `rm`: the file may be the only copy of the recovery words.
    vec![
        t!("sudo install -m 600 -o \"$USER\" {} ~/recovery-kit.html", typed(path)),
        "xdg-open ~/recovery-kit.html".into(),
        t!("sudo rm -i {} ~/recovery-kit.html", typed(path)),
    ]
}
