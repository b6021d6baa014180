//! Plans how containers are quiesced: which stop, which are only paused, and in which order they resume.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use zoneward_sectors::fsx;

use super::client::{Container, PROJECT};
use super::managers::{AttachedClients, is_own};

const SERVICE: &str = "com.docker.compose.service";
const DEPENDS_ON: &str = "com.docker.compose.depends_on";
const HEALTHY: &str = "service_healthy";
const FILE_LEN_MAX: u64 = 1 << 20;

/// The ids of mutually independent containers. They stop together, and start together.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ContainerGroup {
    pub stopped: Vec<String>,
    pub paused: Vec<String>,
    /// Those that must be healthy before the next wave starts.
    pub awaited: Vec<String>,
}

/// The location of a file that a label names. Compose 1 records the path as typed, in a folder that it does not record.
pub(super) fn place_in(dir: &Path, typed: &Path) -> PathBuf {
    let parts = Vec::from_iter(typed);
    let mut tails = (0..parts.len()).map(|first| dir.join(PathBuf::from_iter(&parts[first..])));
    tails.find(|path| typed.is_relative() && path.is_file()).unwrap_or_else(|| dir.join(typed))
}

/// The services that a container needs, and whether it waits for their health.
fn services_needed(container: &Container) -> Vec<(String, bool)> {
    if let Some(list) = container.label(DEPENDS_ON) {
        let one = |text: &str| Some((text.split_once(':')?.0.to_owned(), text.split(':').nth(1) == Some(HEALTHY)));
        return list.split(',').filter_map(one).collect();
    }
    // Compose 1 leaves no such label. The backup reports a file that cannot be read.
    let label = |key: &str| container.label(&format!("{PROJECT}.{key}")).unwrap_or_default();
    let read = |file: &str| {
        let path = Some(place_in(label("working_dir").as_ref(), Path::new(file))).filter(|path| path.is_file())?;
        serde_saphyr::from_slice::<Value>(&fsx::read_limited(&path, FILE_LEN_MAX).ok()?).ok()
    };
    let mut all = Vec::new();
    for file in label("config_files").split(',').filter_map(read) {
        let service = &file["services"][container.label(SERVICE).unwrap_or_default()];
        let listed = ["depends_on", "links", "volumes_from"].into_iter().filter_map(|key| service[key].as_array());
        all.extend(listed.flatten().filter_map(|name| Some((name.as_str()?.split(':').next()?.to_owned(), false))));
        let conditions = service["depends_on"].as_object().into_iter().flatten();
        all.extend(conditions.map(|(name, how)| (name.clone(), how["condition"] == HEALTHY)));
    }
    all
}

/// Whether a container survives a stop, and so do all that share its namespaces. Those end with it.
fn survives(container: &Container, all: &[Container], managers: &AttachedClients, depth: usize) -> bool {
    let mut borrowers = all.iter().filter(|other| other.state.running && other.borrows_from(container));
    depth <= all.len()
        && container.is_active()
        && container.lenders().all(|word| all.iter().any(|lender| lender.is_called(word) && lender.state.running))
        && managers.let_stop(container)
        && borrowers.all(|other| survives(other, all, managers, depth + 1))
}

/// The waves that quiesce the `writers`, in the order in which they start.
pub(super) fn waves(writers: &[Container], all: &[Container], managers: &AttachedClients) -> Vec<ContainerGroup> {
    let held = Vec::from_iter(writers.iter().filter(|c| c.is_active() && !is_own(c)));
    let (mut stopped, paused): (Vec<_>, Vec<_>) = held.into_iter().partition(|c| survives(c, all, managers, 0));
    let is_among = |some: &[&Container], one: &Container| some.iter().any(|c| c.id == one.id);
    while let Some(borrower) = all
        .iter()
        .find(|c| c.is_active() && !is_among(&stopped, c) && stopped.iter().any(|lender| c.borrows_from(lender)))
    {
        stopped.push(borrower);
    }
    // One that does not run may stand between two that do.
    let projects = BTreeSet::from_iter(stopped.iter().chain(&paused).filter_map(|c| c.label(PROJECT)));
    let mut needs = Vec::new();
    for one in all.iter().filter(|c| is_among(&stopped, c) || c.label(PROJECT).is_some_and(|p| projects.contains(p))) {
        for (service, for_health) in services_needed(one) {
            let is_it = |c: &&Container| c.label(PROJECT) == one.label(PROJECT) && c.label(SERVICE) == Some(&service);
            needs.extend(all.iter().filter(is_it).map(|needed| (one, needed, for_health)));
        }
        needs.extend(all.iter().filter(|lender| one.borrows_from(lender)).map(|lender| (one, lender, false)));
    }
    // The number of rounds bounds a cycle.
    let mut ranks: BTreeMap<&str, usize> = BTreeMap::new();
    for (one, needed, _) in (0..all.len()).flat_map(|_| &needs) {
        let after = ranks.get(needed.id.as_str()).map_or(1, |rank| rank + 1);
        ranks.entry(&one.id).and_modify(|rank| *rank = after.max(*rank)).or_insert(after);
    }
    let mut waves: BTreeMap<usize, ContainerGroup> = BTreeMap::new();
    for one in stopped.iter().chain(&paused) {
        let wave = waves.entry(ranks.get(one.id.as_str()).copied().unwrap_or(0)).or_default();
        if is_among(&paused, one) {
            wave.paused.push(one.id.clone());
            continue;
        }
        wave.stopped.push(one.id.clone());
        let is_awaited = needs.iter().any(|(_, needed, for_health)| *for_health && needed.id == one.id);
        if is_awaited && one.is_healthy() {
            wave.awaited.push(one.id.clone());
        }
    }
    waves.into_values().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::managers::tests::{container, none};
    use super::*;

    fn told(writers: &[Container], all: &[Container]) -> Vec<String> {
        let tell =
            |wave: &ContainerGroup| [&wave.stopped, &wave.paused, &wave.awaited].map(|ids| ids.join(" ")).join("|");
        waves(writers, all, &none()).iter().map(tell).collect()
    }

    #[test]
    fn the_order_comes_from_labels_or_else_from_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = "x-needs: &needs {depends_on: {db: {condition: service_healthy}}}\n\
                    services:\n  web: {links: ['app:a']}\n  app:\n    <<: *needs\n  db: {}\n";
        std::fs::write(dir.path().join("c.yml"), file).unwrap();
        for has_labels in [true, false] {
            let all = [("web", "app:service_started:false"), ("app", "db:service_healthy:true"), ("db", "")].map(
                |(name, needs)| {
                    let mut labels =
                        json!({PROJECT: "shop", SERVICE: name, format!("{PROJECT}.working_dir"): dir.path()});
                    let (key, value) = if has_labels {
                        (DEPENDS_ON.into(), needs)
                    } else {
                        (format!("{PROJECT}.config_files"), "c.yml")
                    };
                    labels[key] = value.into();
                    container(name, labels, json!({}))
                },
            );
            assert_eq!(told(&all, &all), ["db||db", "app||", "web||"]);
        }
    }

    #[test]
    fn a_borrower_whose_lender_was_replaced_would_not_start_again() {
        let all = [container("guest", json!({}), json!({"NetworkMode": "container:0123456789abcdef"}))];
        assert_eq!(told(&all, &all), ["|guest|"]);
    }

    #[test]
    fn a_borrower_stops_with_its_lender_or_keeps_it_from_stopping() {
        let vpn = container("vpn", json!({}), json!({}));
        for (name, wanted) in [("guest", &["vpn||", "guest||"][..]), ("once", &["|vpn|"])] {
            let all = [container(name, json!({}), json!({"NetworkMode": "container:vpn"})), vpn.clone()];
            assert_eq!(told(&all[1..], &all), wanted);
        }
    }
}
