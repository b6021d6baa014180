//! Restores a Compose project as a unit, under its own name and at its own location.
//!
//! The steps are [`StoredApplication::unpack`], [`StoredApplication::create`] and [`StoredApplication::start`]. Before
//! the last, a database's container can be started alone, and get a dump that is newer than its volume.
//!
//! Live data must not be lost by that. Nothing is unpacked while Docker has a container or a named volume of the
//! project. An anonymous volume is emptied only if it is not one of the stored ones, and its container has never run.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::restore::RestoreProgress;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::paths::absolute;

use super::client::{self, Container, ContainerMount, PROJECT, SERVICE};
use super::description::{ProjectAbout, StoredContainer, StoredVolume};
use super::project::{FOLDER, VOLUMES, name_of};
use super::restore::{WantedVolumes, fill, restore};
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::{Tool, WaitLimits, not_installed, program};
use crate::restore_request::StoredFiles;

pub struct StoredApplication<'a> {
    source: &'a Source,
    name: String,
    about: ProjectAbout,
    files: &'a dyn StoredFiles,
    progress: &'a RestoreProgress,
}

impl<'a> StoredApplication<'a> {
    pub fn open(
        source: &'a Source,
        files: &'a dyn StoredFiles,
        progress: &'a RestoreProgress,
    ) -> Result<Self, ZoneError> {
        Ok(Self { source, name: name_of(source), about: ProjectAbout::stored(source, files)?, files, progress })
    }

    /// The folders and files of this node that it writes. The project's own folder is the first.
    pub fn places(&self) -> Vec<&Path> {
        let bound = self.about.volumes.values().filter_map(StoredVolume::bound_to);
        let elsewhere = self.about.elsewhere.values().map(PathBuf::as_path);
        self.about.folder.as_deref().into_iter().chain(bound).chain(elsewhere).collect()
    }

    /// The stored container in which a server ran. A socket is ambiguous, because its clients mount it too.
    pub fn container_at(&self, address: &ServerAddress) -> Option<String> {
        let is_here = |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let serves = |(name, it): &(&String, &StoredContainer)| match address {
            ServerAddress::Container(wanted) => *name == wanted,
            ServerAddress::Tcp(host, port) => is_here(host) && it.running && it.ports.contains(port),
            ServerAddress::Socket(_) => false,
        };
        self.about.containers.iter().find(serves).map(|(name, _)| name.clone())
    }

    /// Whether the backup has every volume of a container, and it had any mount at all.
    pub fn holds_data_of(&self, container: &str) -> Result<bool, ZoneError> {
        let mounts = Vec::from_iter(self.about.containers.get(container).into_iter().flat_map(|it| it.mounts.values()));
        for volume in mounts.iter().filter(|mounted| self.about.volumes.contains_key(**mounted)) {
            if !self.files.holds(&self.stored_volume(volume))? {
                return Ok(false);
            }
        }
        Ok(!mounts.is_empty())
    }

    fn stored(&self, path: &str) -> Vec<u8> {
        absolute(&self.source.path, path.as_bytes())
    }

    fn stored_volume(&self, name: &str) -> Vec<u8> {
        self.stored(&format!("{VOLUMES}/{name}"))
    }

    fn wanted(&self) -> WantedVolumes<'_> {
        WantedVolumes { source: self.source, new_name: &self.name, files: self.files, as_stored: false }
    }

    fn failed(&self, e: WorkloadError) -> ZoneError {
        e.of(&self.source.path)
    }

    /// Pulling an image may take long, and Compose prints little meanwhile.
    fn timeouts(&self) -> WaitLimits {
        WaitLimits::long(&self.progress.stop)
    }

    fn containers(&self) -> Result<Vec<Container>, ZoneError> {
        let mut all = client::containers(&self.timeouts()).map_err(|e| self.failed(e))?;
        all.retain(|it| it.label(PROJECT) == Some(&self.name));
        Ok(all)
    }

    /// Restores its files and its named volumes. It writes nothing while Docker has a part of the project. Returns the
    /// warnings.
    pub fn unpack(&self) -> Result<Vec<Text>, ZoneError> {
        if let Some(container) = self.containers()?.first() {
            return Err(self.failed(WorkloadError::Exists(container.name().to_owned())));
        }
        let mut named = BTreeMap::new();
        let mut folders = Vec::new();
        for (name, volume) in &self.about.volumes {
            let stored = self.stored_volume(name);
            // Compose makes the anonymous volumes, so `create` fills them.
            if !self.files.holds(&stored)? || self.about.anonymous_at(name).is_some() {
                continue;
            }
            match volume.bound_to() {
                Some(folder) => folders.push((stored, folder.to_owned())),
                None => drop(named.insert(stored, name.clone())),
            }
        }
        let existing = client::volumes(&self.timeouts()).map_err(|e| self.failed(e))?;
        if let Some(taken) = existing.into_iter().find(|volume| named.values().any(|name| *name == volume.name)) {
            return Err(self.failed(WorkloadError::Exists(taken.name)));
        }
        if self.files.holds(&self.stored(FOLDER))?
            && let Some(folder) = &self.about.folder
        {
            folders.push((self.stored(FOLDER), folder.clone()));
        }
        let mut warnings = Vec::new();
        for (stored, folder) in folders {
            let report = fill(&self.wanted(), &stored, folder, self.progress)?;
            let shown = |path: &[u8]| String::from_utf8_lossy(path).into_owned();
            let aside = report.put_aside.iter().map(|moved| (shown(&moved.from), shown(&moved.to)));
            warnings.extend(aside.map(|(from, to)| t!("{from} may not be in any checkpoint: it is kept as {to}")));
            report.is_reported();
        }
        // A folder of this node, or another project, may have restored such a file, and a newer one.
        for (at, path) in self.about.elsewhere.iter().filter(|(_, path)| path.symlink_metadata().is_err()) {
            if self.files.holds(&self.stored(at))? {
                self.files.restore_file(&self.stored(at), path, self.progress)?;
            }
        }
        // The named volumes come last, because a second try must find none of them.
        restore(&self.wanted(), named, self.progress)?;
        Ok(warnings)
    }

    /// Has Compose create the containers, and fills their new anonymous volumes. Returns the warnings.
    pub fn create(&self) -> Result<Vec<Text>, ZoneError> {
        if self.about.folder.is_none() {
            return Ok(Vec::new());
        }
        self.compose(&["up", "--no-start", "--no-recreate"])?;
        let all = self.containers()?;
        let mut warnings = Vec::new();
        for name in self.about.containers.keys().filter(|name| self.successor(name, &all).is_none()) {
            warnings.push(t!("Compose did not recreate the container {name}: it may belong to a profile"));
        }
        for volume in self.about.volumes.keys() {
            let stored = self.stored_volume(volume);
            let Some((container, at)) = self.about.anonymous_at(volume) else { continue };
            if !self.files.holds(&stored)? {
                continue;
            }
            let Some((container, mount)) = self.place_for(volume, container, at, &all) else {
                warnings.push(t!("the project no longer has a mount for the volume {volume}: restore it with --into"));
                continue;
            };
            if container.has_ever_run() {
                return Err(self.failed(WorkloadError::Exists(container.name().to_owned())));
            }
            // The container has never run, so the volume has only the image's files.
            std::fs::remove_dir_all(&mount.source)
                .map_err(WorkloadError::at(&mount.source))
                .map_err(|e| self.failed(e))?;
            fill(&self.wanted(), &stored, mount.source.clone(), self.progress)?;
        }
        Ok(warnings)
    }

    /// The new container and its mount that take the place of an anonymous `volume`, which the stored `container` had
    /// at the path `at`. `None` unless a new anonymous volume is mounted there.
    fn place_for<'c>(
        &self,
        volume: &str,
        container: &str,
        at: &str,
        all: &'c [Container],
    ) -> Option<(&'c Container, &'c ContainerMount)> {
        let container = self.successor(container, all)?;
        let mount = container.mounts.iter().find(|mount| mount.destination == Path::new(at))?;
        // The Compose file may name a volume or a folder there by now, which is not ours to empty.
        let mounted = mount.name.as_ref()?;
        let looks_anonymous = mounted.len() == volume.len();
        let is_new = !self.about.volumes.contains_key(mounted);
        if looks_anonymous && is_new { Some((container, mount)) } else { None }
    }

    /// The new container that replaces a stored one. Compose 1 and 2 join the parts of a name differently.
    fn successor<'c>(&self, stored: &str, all: &'c [Container]) -> Option<&'c Container> {
        let plain = |name: &str| name.replace('_', "-");
        let service = self.about.containers.get(stored).and_then(|it| it.service.as_deref());
        let by_service = || all.iter().find(|it| service.is_some() && it.label(SERVICE) == service);
        all.iter().find(|it| plain(it.name()) == plain(stored)).or_else(by_service)
    }

    /// Starts the successor of one stored container, and returns its name.
    pub fn start_one(&self, stored: &str) -> Result<String, ZoneError> {
        let all = self.containers()?;
        let lacking = || WorkloadError::Failed(t!("the project has no container that corresponds to {stored}"));
        let container = self.successor(stored, &all).ok_or_else(|| self.failed(lacking()))?;
        client::run(["start", "--", container.name()], &self.timeouts()).map_err(|e| self.failed(e))?;
        Ok(container.name().to_owned())
    }

    /// Whether no container has run yet, but the successors of these.
    pub fn is_unused_but(&self, stored: &[&str]) -> Result<bool, ZoneError> {
        let all = self.containers()?;
        let started = Vec::from_iter(stored.iter().filter_map(|name| Some(&self.successor(name, &all)?.id)));
        Ok(all.iter().all(|it| !it.has_ever_run() || started.contains(&&it.id)))
    }

    /// Starts the containers that ran at the time of the backup, with those that they depend on.
    pub fn start(&self) -> Result<(), ZoneError> {
        let all = self.containers()?;
        let ran = self.about.containers.iter().filter(|(_, it)| it.running);
        let ran = Vec::from_iter(ran.filter_map(|(name, _)| self.successor(name, &all)));
        if ran.is_empty() {
            return Ok(());
        }
        let services = ran.iter().filter_map(|it| it.label(SERVICE));
        self.compose(&Vec::from_iter(["up", "-d", "--no-recreate", "--"].into_iter().chain(services)))?;
        let now = self.containers()?;
        match now.iter().find(|it| it.has_crashed() && ran.iter().any(|own| own.id == it.id)) {
            Some(it) => Err(self.failed(WorkloadError::Failed(t!(
                "the container {} has exited: see docker logs for the reason",
                it.name()
            )))),
            None => Ok(()),
        }
    }

    fn compose(&self, args: &[&str]) -> Result<(), ZoneError> {
        let run = || {
            let timeouts = self.timeouts();
            let folder = self.about.folder.clone().unwrap_or_default();
            let mut call = compose_program(&timeouts)?;
            call.args(["--project-name", &self.name, "--project-directory"]).arg(&folder).env("PWD", &folder);
            for file in &self.about.files {
                call.arg("--file").arg(file);
            }
            for file in &self.about.variables {
                call.arg("--env-file").arg(file);
            }
            Tool::start("compose", call.args(args), &timeouts)?.close_input().text().map(drop)
        };
        run().map_err(|e| self.failed(e))
    }
}

fn compose_program(timeouts: &WaitLimits) -> Result<Command, WorkloadError> {
    if client::run(["compose", "version"], timeouts).is_err() {
        return program("docker-compose").map_err(|_| not_installed("docker compose"));
    }
    let mut docker = client::command()?;
    docker.arg("compose");
    Ok(docker)
}
