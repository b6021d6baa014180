//! Finds the folders and containers that belong to a source `docker://NAME`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_sectors::tree::entry::path_cmp;
use zoneward_zone::errors::WorkloadError;

use super::client::{self, Container, DockerVolume, PROJECT, SERVICE};
use super::managers::{AttachedClients, is_own};
use super::order::{self, ContainerGroup, place_in};
use super::referenced_files::{self, Mention};
use super::variables::Variables;
use crate::excludes::{left_out, patterns_of};
use crate::kinds::shared::tool::WaitLimits;
use crate::link::follow;

/// The folders of a backup: one for volumes, one for the project's own folder, and one for Compose files outside that.
pub const VOLUMES: &str = "volumes";
pub(super) const FOLDER: &str = "project";
const ELSEWHERE: &str = "compose";
/// Containers often mount these paths of the host, which hold none of their data.
const SYSTEM_MOUNTS: [&str; 8] =
    ["/dev", "/proc", "/sys", "/run", "/var/run", "/lib/modules", "/etc/localtime", "/etc/timezone"];

#[derive(Clone)]
pub(super) struct ProjectRoot {
    /// Its path in the source.
    pub at: String,
    /// Its path on this node, with links followed.
    pub live: PathBuf,
    /// Whether containers mount it. If not, it describes them.
    pub is_data: bool,
}

pub(super) struct Project {
    name: String,
    /// In path order. None is in another.
    pub roots: Vec<ProjectRoot>,
    /// The project's containers, and others that may write to its data.
    pub writers: Vec<Container>,
    /// The plan that quiesces them. It is empty if they are to keep running.
    pub waves: Vec<ContainerGroup>,
    /// Compose files and other paths that the project uses, and that are not stored.
    omitted: BTreeSet<PathBuf>,
    /// Writable mounts with data that are not stored.
    unsaved_mounts: BTreeSet<PathBuf>,
    pub about: Value,
}

pub fn name_of(source: &Source) -> String {
    String::from_utf8_lossy(&source.path).rsplit('/').next().unwrap_or_default().to_owned()
}

impl Project {
    pub fn of(source: &Source, timeouts: &WaitLimits) -> Result<Self, WorkloadError> {
        let name = name_of(source);
        let containers = client::containers(timeouts)?;
        let all = client::volumes(timeouts)?;
        let own: Vec<&Container> = containers.iter().filter(|c| c.label(PROJECT) == Some(&name)).collect();
        let mounts = || own.iter().flat_map(|c| &c.mounts);
        let belongs = |v: &&DockerVolume| {
            v.labels.as_ref().is_some_and(|l| l.get(PROJECT) == Some(&name))
                || mounts().any(|m| m.name.as_ref() == Some(&v.name))
        };
        let mut volumes: Vec<&DockerVolume> = all.iter().filter(belongs).collect();
        if own.is_empty() && volumes.is_empty() {
            let none = || WorkloadError::Failed(t!("Docker has no Compose project or volume with this name"));
            volumes.push(all.iter().find(|v| v.name == name).ok_or_else(none)?);
        }
        let patterns = left_out(source).map_err(|e| WorkloadError::Unfit(zoneward_zone::util::log::chain(&e)))?;
        let is_left_out = |at: &str| {
            Path::new(at).ancestors().filter_map(Path::to_str).any(|p| !p.is_empty() && patterns(p.as_bytes(), true))
        };
        let mut wanted = Vec::new();
        let mut omitted = BTreeSet::new();
        let mut unsaved_mounts = BTreeSet::new();
        let mut own_folder = None;
        for volume in &volumes {
            let at = format!("{VOLUMES}/{}", volume.name);
            if !is_left_out(&at) {
                wanted.extend(place_of(volume)?.map(|live| ProjectRoot { at, live, is_data: true }));
            }
        }
        let label = |key: &'static str| own.iter().filter_map(move |c| c.label(&format!("{PROJECT}.{key}")));
        let dir = label("working_dir").next().map(Path::new).filter(|dir| dir.is_absolute());
        let inside = |path: &Path| {
            let rest = path.strip_prefix(dir?).ok().filter(|rest| !rest.iter().any(|part| part == ".."))?;
            Some(Path::new(FOLDER).iter().chain(rest).collect::<PathBuf>().to_str()?.to_owned())
        };
        for mount in mounts().filter(|m| m.kind == "bind") {
            let is_special = mount.source.metadata().is_ok_and(|m| !m.is_dir() && !m.is_file());
            if is_special {
                continue;
            }
            match inside(&mount.source) {
                Some(at) => wanted.push(ProjectRoot { at, live: mount.source.clone(), is_data: true }),
                None if mount.is_writable && needs_backup(source, &mount.source) => {
                    unsaved_mounts.insert(mount.source.clone());
                }
                None => {}
            }
        }
        let labelled = |key| {
            let listed = label(key).flat_map(|list| list.split(','));
            let mut all = Vec::new();
            for file in listed.filter_map(|file| Some(place_in(dir?, Path::new(file)))) {
                if !all.contains(&file) {
                    all.push(file);
                }
            }
            all
        };
        let configs = labelled("config_files");
        let variables = labelled("environment_file");
        let mut files =
            BTreeSet::from_iter(configs.iter().chain(&variables).cloned().chain(dir.into_iter().flat_map(env_files)));
        let mentions = dir.map(|dir| referenced_files::all(&files, dir, &Variables::of(dir, &variables)));
        for Mention { path: live, may_be_stored } in mentions.unwrap_or_default() {
            match inside(&live) {
                _ if !may_be_stored => drop(omitted.insert(live)),
                Some(at) if at == FOLDER => own_folder = Some(ProjectRoot { at, live, is_data: false }),
                Some(at) => wanted.push(ProjectRoot { at, live, is_data: false }),
                None => drop(files.insert(live)),
            }
        }
        let mut elsewhere = BTreeMap::new();
        for (n, live) in files.into_iter().enumerate() {
            if !live.is_file() {
                omitted.insert(live);
                continue;
            }
            let at = inside(&live).unwrap_or_else(|| {
                let at = format!("{ELSEWHERE}/{n}-{}", live.file_name().unwrap_or_default().display());
                elsewhere.insert(at.clone(), live.to_string_lossy().into_owned());
                at
            });
            wanted.push(ProjectRoot { at, live, is_data: false });
        }
        if let Some(folder) = own_folder {
            add_around_data(folder, &mut wanted, &mut omitted)?;
        }
        wanted.retain(|root| !is_left_out(&root.at));
        let roots = outermost(wanted, &mut omitted)?;
        let mut about = about(dir, &own, &volumes, timeouts);
        (about["files"], about["variables"], about["elsewhere"]) = (json!(configs), json!(variables), json!(elsewhere));
        let mut project = Self { name, roots, writers: Vec::new(), waves: Vec::new(), omitted, unsaved_mounts, about };
        if source.reading.snapshot != SnapshotKind::Off {
            project.plan(&containers);
        }
        Ok(project)
    }

    pub fn plan(&mut self, all: &[Container]) {
        self.writers = self.writers_among(all.to_vec());
        self.waves = order::waves(&self.writers, all, &AttachedClients::here());
    }

    pub fn pauses(&self, container: &Container) -> bool {
        self.waves.iter().any(|wave| wave.paused.contains(&container.id))
    }

    pub fn writers_among(&self, mut all: Vec<Container>) -> Vec<Container> {
        let is_stored = |m: &client::ContainerMount| {
            let volume = m.name.as_ref().map(|name| format!("{VOLUMES}/{name}"));
            let mut data = self.roots.iter().filter(|root| root.is_data);
            data.any(|root| Some(&root.at) == volume.as_ref() || m.source.starts_with(&root.live))
        };
        all.retain(|c| c.label(PROJECT) == Some(&self.name) || c.mounts.iter().any(|m| m.is_writable && is_stored(m)));
        all
    }

    /// `is_covered` tells whether another source holds a path.
    pub fn warnings(&self, is_covered: impl Fn(&Path) -> bool) -> Vec<Text> {
        let omitted = self.omitted.iter().filter(|path| !is_covered(path));
        let omitted = omitted.map(|path| {
            if path.as_os_str().as_encoded_bytes().contains(&b'$') && !path.exists() {
                return t!("the project uses {}, which may not be backed up: set its variable in .env", path.display());
            }
            t!("the project uses {}, which this source does not store: make it a source of its own", path.display())
        });
        let own = self.writers.iter().filter(|c| is_own(c)).map(goes_on);
        let paused = self.writers.iter().filter(|c| self.pauses(c)).map(|c| {
            t!(
                "the container {} would not survive a stop, so it is only paused: its files are crash-consistent, as \
                 after a power failure",
                c.name()
            )
        });
        let mounts = self.unsaved_mounts.iter().filter(|path| !is_covered(path));
        let mounts = mounts.map(|path| {
            t!(
                "the project writes to {}, which this source does not store: make it a source of its own",
                path.display()
            )
        });
        mounts.chain(omitted).chain(own).chain(paused).collect()
    }
}

/// The mount that a warning of [`Project::warnings`] is about. Checkpoints store that text, so it must not change.
pub(super) fn unsaved_mount_in(warning: &str) -> Option<&Path> {
    let rest = warning.strip_prefix(r"the project writes to ")?;
    rest.strip_suffix(r", which this source does not store: make it a source of its own").map(Path::new)
}

/// False for a mount of the system's own files, and for one that a pattern of the source excludes.
pub(super) fn needs_backup(source: &Source, mount: &Path) -> bool {
    let is_excluded = patterns_of(source).is_ok_and(|patterns| {
        let mut paths = mount.ancestors().map(|path| path.as_os_str().as_encoded_bytes());
        paths.any(|path| patterns.matches(path, path, true))
    });
    !is_excluded && !SYSTEM_MOUNTS.iter().any(|system| mount.starts_with(system))
}

/// The warning about a container that is not quiesced.
pub(super) fn goes_on(container: &Container) -> Text {
    t!(
        "the container {} would not survive a stop, so it keeps running and may write while its files are read",
        container.name()
    )
}

/// The folder that has a volume's files also while no container runs; `None` if it keeps none.
fn place_of(volume: &DockerVolume) -> Result<Option<PathBuf>, WorkloadError> {
    let option = |name: &str| volume.options.as_ref().and_then(|all| all.get(name)).map_or("", String::as_str);
    match (&*volume.driver, option("device")) {
        ("local", "") => Ok(Some(volume.mountpoint.clone())),
        ("local", _) if option("type") == "tmpfs" => Ok(None),
        ("local", device) if option("o").split(',').any(|o| o == "bind" || o == "rbind") => Ok(Some(device.into())),
        _ => Err(WorkloadError::Failed(t!(
            "cannot back up a volume that is mounted only while a container is running: add --exclude {}",
            volume.name
        ))),
    }
}

fn env_files(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let is_env = |name: &str| name.starts_with(".env") || name.ends_with(".env");
    all.filter(move |entry| entry.file_name().to_str().is_some_and(is_env))
        .map(|entry| entry.path())
        .filter(|path| path.is_file())
}

/// Adds a folder to build from. Its data, and named links that lead out of it, keep their own roots, which follow links
/// and get snapshots.
fn add_around_data(
    folder: ProjectRoot,
    all: &mut Vec<ProjectRoot>,
    omitted: &mut BTreeSet<PathBuf>,
) -> Result<(), WorkloadError> {
    let is_under = |root: &ProjectRoot, at: &str| Path::new(&root.at).starts_with(at);
    let real_folder = folder.live.canonicalize().map_err(WorkloadError::at(&folder.live))?;
    let leads_out = |root: &ProjectRoot| root.live.canonicalize().is_ok_and(|real| !real.starts_with(&real_folder));
    if !all.iter().any(|root| root.at != folder.at && is_under(root, &folder.at) && (root.is_data || leads_out(root))) {
        all.push(folder);
        return Ok(());
    }
    for entry in std::fs::read_dir(&folder.live).map_err(WorkloadError::at(&folder.live))? {
        let entry = entry.map_err(WorkloadError::at(&folder.live))?;
        let live = entry.path();
        let kind = entry.file_type().map_err(WorkloadError::at(&live))?;
        let Some(at) = entry.file_name().to_str().map(|name| format!("{}/{name}", folder.at)) else {
            omitted.insert(live);
            continue;
        };
        if kind.is_dir() || kind.is_file() {
            add_around_data(ProjectRoot { at, live, is_data: false }, all, omitted)?;
        } else if live.canonicalize().is_ok_and(|real| real.starts_with(&real_folder) && real.is_file()) {
            // A root follows links, so this one is stored as a file.
            all.push(ProjectRoot { at, live, is_data: false });
        } else if kind.is_symlink() && !all.iter().any(|root| is_under(root, &at)) {
            omitted.insert(live);
        }
    }
    Ok(())
}

/// Follows links, and drops the roots that are in others. A link that leads out of the outer one is stored as a link.
/// Where Docker itself follows no link, one that a user may change is not followed.
fn outermost(mut all: Vec<ProjectRoot>, omitted: &mut BTreeSet<PathBuf>) -> Result<Vec<ProjectRoot>, WorkloadError> {
    all.sort_by(|a, b| path_cmp(a.at.as_bytes(), b.at.as_bytes()));
    let mut kept: Vec<ProjectRoot> = Vec::new();
    for root in all {
        if !root.is_data && follow(&root.live).is_err() {
            omitted.insert(root.live);
            continue;
        }
        let live = root.live.canonicalize().map_err(WorkloadError::at(&root.live))?;
        match kept.last_mut().filter(|outer| Path::new(&root.at).starts_with(&outer.at)) {
            Some(outer) if live.starts_with(&outer.live) => outer.is_data |= root.is_data,
            Some(_) => drop(omitted.insert(live)),
            None => kept.push(ProjectRoot { live, ..root }),
        }
    }
    Ok(kept)
}

fn about(dir: Option<&Path>, containers: &[&Container], volumes: &[&DockerVolume], timeouts: &WaitLimits) -> Value {
    let container = |c: &&Container| {
        // An image may have been removed by force. Its id and name are still known.
        let image = client::inspect::<Value>("image", &[&c.image], timeouts).ok().and_then(|mut all| all.pop());
        let mounts: BTreeMap<_, _> =
            c.mounts.iter().map(|m| (&m.destination, m.name.as_ref().map_or(&*m.source, Path::new))).collect();
        let digests = image.as_ref().map(|image| &image["RepoDigests"]);
        let facts = json!({"image": c.config.image, "image_id": c.image, "digests": digests, "service": c.label(SERVICE), "running": c.state.running, "mounts": mounts, "ports": c.host_config.published()});
        (c.name().to_owned(), facts)
    };
    let volume =
        |v: &&DockerVolume| (v.name.clone(), json!({"driver": v.driver, "labels": v.labels, "options": v.options}));
    json!({"folder": dir, "containers": Value::from_iter(containers.iter().map(container)), "volumes": Value::from_iter(volumes.iter().map(volume))})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_files_are_stored_beside_a_folder_to_build_from() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().canonicalize().unwrap().join(name);
        std::fs::create_dir_all(at("app/src")).unwrap();
        std::fs::write(at("secrets"), "").unwrap();
        std::os::unix::fs::symlink(at("secrets"), at("app/.env")).unwrap();
        std::fs::write(at("app/src/real"), "").unwrap();
        std::os::unix::fs::symlink("src/real", at("app/Dockerfile")).unwrap();
        let mut all = vec![ProjectRoot { at: "project/.env".into(), live: at("app/.env"), is_data: false }];
        let mut omitted = BTreeSet::new();
        add_around_data(ProjectRoot { at: FOLDER.into(), live: at("app"), is_data: false }, &mut all, &mut omitted)
            .unwrap();
        let roots = outermost(all, &mut omitted).unwrap();
        assert_eq!(
            Vec::from_iter(roots.into_iter().map(|root| root.live)),
            ["secrets", "app/src/real", "app/src"].map(at)
        );
    }

    #[test]
    fn data_in_a_folder_to_build_from_keeps_its_own_root() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().canonicalize().unwrap().join(name);
        for folder in ["app/src", "app/var/log", "big"] {
            std::fs::create_dir_all(at(folder)).unwrap();
        }
        for link in ["app/var/data", "app/other"] {
            std::os::unix::fs::symlink(at("big"), at(link)).unwrap();
        }
        let mut all = vec![ProjectRoot { at: "project/var/data".into(), live: at("app/var/data"), is_data: true }];
        let mut omitted = BTreeSet::new();
        add_around_data(ProjectRoot { at: FOLDER.into(), live: at("app"), is_data: false }, &mut all, &mut omitted)
            .unwrap();
        let roots = outermost(all, &mut omitted).unwrap();
        assert_eq!(
            Vec::from_iter(roots.iter().map(|root| (root.at.as_str(), root.is_data))),
            [("project/src", false), ("project/var/data", true), ("project/var/log", false)]
        );
        assert_eq!((&roots[1].live, omitted), (&at("big"), [at("app/other")].into()));
    }
}
