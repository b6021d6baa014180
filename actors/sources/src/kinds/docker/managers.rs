//! Finds the containers that would not survive a stop unchanged. Most have a manager that treats a stop as their end:
//! it then removes them, replaces them, or ends its whole project.
//!
//! Docker does not tell who is attached to a container, so command lines are read from `/proc`. That misses a client on
//! another host, and one that calls the API itself.

use std::path::{Path, PathBuf};

use super::client::{Container, PROJECT};

/// The labels of the containers of Swarm, Kubernetes and Nomad.
const MANAGED: [&str; 3] = ["com.docker.swarm.task.id", "io.kubernetes.pod.name", "com.hashicorp.nomad.alloc_id"];

/// Whether this program runs in the container. Nothing could resume that one.
pub(super) fn is_own(container: &Container) -> bool {
    let own_file = format!("/{}/hostname /etc/hostname ", container.id);
    std::fs::read_to_string("/proc/self/mountinfo").is_ok_and(|all| all.contains(&own_file))
}

/// A command of Docker or Compose that runs on this node.
struct Client {
    words: Vec<String>,
    /// `None` if the process is another user's.
    folder: Option<PathBuf>,
}

impl Client {
    fn of(process: &Path) -> Option<Self> {
        let list = |name| {
            let bytes = std::fs::read(process.join(name)).unwrap_or_default();
            Vec::from_iter(String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned))
        };
        let mut words = list("cmdline");
        // Compose 1 is a script, so its interpreter comes first.
        let is_program = |word: &String| matches!(word.rsplit('/').next(), Some("docker" | "docker-compose"));
        if !words.iter().take(2).any(is_program) {
            return None;
        }
        words.extend(list("environ").into_iter().filter(|variable| variable.starts_with("COMPOSE_")));
        Some(Self { words, folder: process.join("cwd").read_link().ok() })
    }

    fn has(&self, words: &[&str]) -> bool {
        self.words.iter().any(|word| words.contains(&word.as_str()))
    }

    fn has_letter(&self, option: char) -> bool {
        self.words.iter().any(|word| word.starts_with('-') && !word.starts_with("--") && word.contains(option))
    }

    fn is_about_project_of(&self, container: &Container) -> bool {
        let Some(project) = container.label(PROJECT) else { return false };
        let Some(folder) = &self.folder else { return true };
        let own = container.label(&format!("{PROJECT}.working_dir"));
        let is_inside = |path: &Path| {
            own.is_some_and(|own| zoneward_zone::home::real(path).starts_with(zoneward_zone::home::real(own.as_ref())))
        };
        let mut values = self.words.iter().flat_map(|word| word.split(['=', ':']));
        is_inside(folder)
            || values.any(|value| value == project || (!value.is_empty() && is_inside(&folder.join(value))))
    }

    /// Whether it ends when the container does.
    fn waits_for(&self, container: &Container) -> bool {
        if self.has(&["compose"]) || self.words.iter().take(2).any(|word| word.ends_with("docker-compose")) {
            let is_detached = self.has_letter('d') || self.has(&["--detach", "--wait", "--no-start"]);
            return self.has(&["up", "wait", "watch"]) && !is_detached && self.is_about_project_of(container);
        }
        if self.has(&["run"]) {
            let is_plain = container.label(PROJECT).is_none() && container.config.attach_stdout;
            return is_plain && self.has(&[&container.config.image]);
        }
        let is_attached = self.has(&["attach", "wait", "--attach"]) || (self.has(&["start"]) && self.has_letter('a'));
        is_attached && self.words.iter().any(|word| container.is_called(word))
    }
}

/// The commands that wait for containers now, as those of a service unit do.
pub(super) struct AttachedClients(Vec<Client>);

impl AttachedClients {
    pub fn here() -> Self {
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        Self(processes.filter_map(|process| Client::of(&process.path())).collect())
    }

    /// A stop would also remove a container of `docker run --rm`, and one whose mount has been moved would not start
    /// again.
    pub fn let_stop(&self, container: &Container) -> bool {
        !container.host_config.auto_remove
            && !container.mounts.iter().any(|m| m.kind == "bind" && matches!(m.source.try_exists(), Ok(false)))
            && !MANAGED.iter().any(|label| container.label(label).is_some())
            && !self.0.iter().any(|client| client.waits_for(container))
            && !is_own(container)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};

    use super::*;

    pub fn container(name: &str, labels: Value, host: Value) -> Container {
        let mut host = host;
        host["AutoRemove"] = (name == "once").into();
        let state = json!({"Running": true, "Paused": false, "StartedAt": "", "Health": {"Status": "healthy"}});
        let config = json!({"Image": "tiny", "AttachStdout": true, "Labels": labels});
        let all = json!({"Id": name, "Name": name, "Image": "", "Config": config, "HostConfig": host, "State": state, "Mounts": []});
        serde_json::from_value(all).unwrap()
    }

    pub fn none() -> AttachedClients {
        AttachedClients(Vec::new())
    }

    #[test]
    fn a_command_holds_only_the_containers_that_it_waits_for() {
        let labels = json!({PROJECT: "shop", "com.docker.compose.project.working_dir": "/srv/shop"});
        let all = [container("app", labels, json!({})), container("plain", json!({}), json!({}))];
        for (line, folder, held) in [
            ("docker compose up", "/srv/shop", "app"),
            ("python3 /usr/bin/docker-compose -f shop/c.yml up --abort-on-container-exit", "/srv", "app"),
            ("docker compose --project-name=shop up", "/", "app"),
            ("docker compose up", "/srv/other", ""),
            ("docker compose up -d", "/srv/shop", ""),
            ("docker compose logs -f", "/srv/shop", ""),
            ("docker run -v a:/b tiny", "/", "plain"),
            ("docker start -ai plain", "/", "plain"),
            ("docker start plain", "/", ""),
        ] {
            let client = Client { words: line.split(' ').map(Into::into).collect(), folder: Some(folder.into()) };
            let managers = AttachedClients(vec![client]);
            assert_eq!(
                String::from_iter(all.iter().filter(|c| !managers.let_stop(c)).map(Container::name)),
                held,
                "{line}"
            );
        }
    }
}
