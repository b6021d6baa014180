//! Checks that backups start by themselves, also after a restart.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use zoneward_model::commands::LEVEL;
use zoneward_model::records::State;
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, Severity, Subject};
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::process::state_dirs::{self, CallingUser};
use zoneward_zone::home::real;

use super::units::{self, Unit};
use crate::daemon::client::DaemonClient;

#[derive(Default)]
struct Services<'a> {
    units: Vec<Unit>,
    /// The version and feature level of the daemon that serves the state directory.
    daemon: Option<(&'a str, u32)>,
    /// The user's units run without a login.
    lingers: bool,
}

pub fn check(home: &Path, state: &State, served: Option<&NodeStatus>, me: &Subject) -> Vec<HealthIssue> {
    let services = Services {
        units: units::enabled().into_iter().filter(Unit::has_zone).collect(),
        daemon: served.map(|s| (s.version.as_str(), s.reports.get(&s.node).map_or(LEVEL, |r| r.level))),
        lingers: std::env::var_os("USER").is_some_and(|user| Path::new("/var/lib/systemd/linger").join(user).is_file()),
    };
    // In a container, or under another init system, something that is not visible here starts the daemon.
    let is_started_otherwise = served.is_some() && !units::systemd_runs();
    let issue = |kind| {
        let is_guess = is_started_otherwise && matches!(kind, HealthIssueKind::NoService { .. });
        HealthIssue::new(kind, me.clone()).rated_if(is_guess, Severity::Info)
    };
    services.judge(home, state).into_iter().map(issue).collect()
}

/// The problem of a daemon that answers nothing.
pub fn silent(home: &Path, daemon: &DaemonClient) -> HealthIssueKind {
    let unit = crate::commands::cluster::service::unit_for(home);
    HealthIssueKind::DaemonSilent {
        user: unit.as_ref().is_some_and(|u| u.user),
        unit: unit.map(|u| u.name),
        pid: daemon.pid(),
    }
}

/// The state directory, if the shipped unit looks for it in another place.
fn elsewhere(home: &Path, user: bool) -> Option<String> {
    let is_usual = if user {
        // Under sudo, HOME is not the user's.
        home.ends_with(state_dirs::OWN) || CallingUser::this().own_home().is_some_and(|own| real(&own) == home)
    } else {
        real(Path::new(state_dirs::SERVICE)) == home
    };
    (!is_usual).then(|| home.display().to_string())
}

impl Services<'_> {
    fn judge(&self, home: &Path, state: &State) -> Vec<HealthIssueKind> {
        let own = || self.units.iter().filter(|u| u.home == home);
        let service = own().find(|u| u.port.is_some());
        let timer = own().find(|u| u.port.is_none());
        let user = service.map_or_else(|| home.metadata().is_ok_and(|m| m.uid() != 0), |u| u.user);
        let mut all = Vec::new();
        // Several nodes decide together, so each needs a daemon.
        let runner = if state.nodes.len() <= 1 { service.or(timer) } else { service };
        match runner {
            None => all.push(HealthIssueKind::NoService { user, elsewhere: elsewhere(home, user) }),
            Some(u) if u.user && !self.lingers => all.push(HealthIssueKind::ServiceNeedsLogin { unit: u.name.clone() }),
            Some(_) => {}
        }
        if let Some(Unit { name, port: Some(port), .. }) = service {
            if self.daemon.is_none() {
                all.push(HealthIssueKind::ServiceStopped { unit: name.clone(), user });
            }
            if let Some(other) = self.units.iter().find(|u| u.home != home && u.port == Some(*port) && *port != 0) {
                let other_home = other.home.display().to_string();
                all.push(HealthIssueKind::PortShared { port: *port, unit: name.clone(), user, other_home });
            }
        }
        if let Some((version, _)) = self.daemon.filter(|daemon| *daemon != (crate::version::BUILD, LEVEL)) {
            all.push(HealthIssueKind::DaemonDiffers { version: version.to_owned(), user });
        }
        let schedules = &state.policy.schedules;
        if timer.is_none() && schedules.values().all(|s| !s.makes_backups()) {
            all.push(HealthIssueKind::NoSchedule {
                schedule: schedules
                    .iter()
                    .find(|(_, s)| s.drill.is_none())
                    .map_or("daily", |(name, _)| name)
                    .to_owned(),
            });
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_why_no_backup_would_start_is_named() {
        let unit = |home: &str, port| Unit { name: "z".into(), user: false, home: home.into(), port };
        let judge = |units: &[Unit], level: Option<u32>, state: &State| -> Vec<_> {
            let daemon = level.map(|level| (crate::version::BUILD, level));
            let services = Services { units: units.into(), daemon, ..Services::default() };
            services.judge(Path::new("/a"), state).iter().map(HealthIssueKind::name).collect()
        };
        let (mut state, up) = (State::default(), Some(LEVEL));
        assert!(judge(&[unit("/a", Some(1)), unit("/b", Some(2))], up, &state).is_empty());
        assert_eq!(judge(&[unit("/a", Some(1)), unit("/b", Some(1))], up, &state), ["port-shared"]);
        assert_eq!(judge(&[unit("/b", Some(1))], up, &state), ["no-service"]);
        assert_eq!(judge(&[unit("/a", Some(1))], None, &state), ["service-stopped"]);
        assert_eq!(judge(&[unit("/a", Some(1))], Some(1), &state), ["daemon-differs"]);
        assert_eq!(judge(&[Unit { user: true, ..unit("/a", Some(1)) }], up, &state), ["service-needs-login"]);
        state.policy.schedules.clear();
        assert_eq!(judge(&[unit("/a", Some(1))], up, &state), ["no-schedule"]);
        assert!(judge(&[unit("/a", None)], None, &state).is_empty(), "a timer needs no daemon and no schedule");
    }
}
