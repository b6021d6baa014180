//! Retires a machine that has moved to another node, and loses none of its files.
//!
//! It is powered off at once. Its definition is removed in a second step, when the other node is known to run it.
//! libvirt deletes files together with a definition, so each option that lets it do so is given only for files that
//! have been saved. For any others libvirt refuses, and the definition stays.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_model::records::Source;
use zoneward_sectors::fsx;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::home::mirrors::MirrorRecords;
use zoneward_zone::home::{HomeFile, files};

use super::timeouts;
use crate::kinds::qemu::libvirt::LibvirtDomain;
use crate::kinds::qemu::xml::Element;
use crate::kinds::shared::image::Result;
use crate::kinds::shared::image::about_machine::{SWTPM_FILE, TPM};
use crate::kinds::shared::tool::{WaitLimits, unexpected};
use crate::kinds::vm::{definition, read, remember};

/// A machine that was powered off, and is still defined. The record replaces this node's consent, which has ended.
#[derive(Serialize, Deserialize)]
struct FencedMachine {
    is_session: bool,
    uuid: String,
    /// The checkpoint with which it moved. The names of its saved files begin with this number.
    seq: u64,
}

fn record(home: &Path, source: &Source) -> HomeFile<FencedMachine> {
    HomeFile::at(&files::MACHINES, files::MACHINES.path(home).join(format!("{}.fenced", source.id)))
}

fn stored_definition(domain: &LibvirtDomain, timeouts: &WaitLimits) -> Result<String> {
    Ok(domain.ask("dumpxml", &["--inactive", "--security-info"], timeouts)? + "\n")
}

/// Powers a machine off, and keeps libvirt from starting it.
pub(crate) fn power_off(home: &Path, domain: &LibvirtDomain, source: &Source) -> Result<()> {
    let timeouts = &timeouts(source);
    if !domain.exists(timeouts)? {
        return Ok(());
    }
    // No failure may keep it running.
    let uuid = make_persistent(domain, timeouts);
    if domain.runs(timeouts)? {
        domain.ask("destroy", &[], timeouts)?;
    }
    let uuid = uuid?;
    let machine = domain.machine(timeouts)?;
    if machine.autostart {
        domain.ask("autostart", &["--disable"], timeouts)?;
    }
    remember(home, source, Path::new(""), &machine)?;
    let seq = source.mirrors.moves.last().map_or(0, |last| last.seq);
    let fenced = FencedMachine { is_session: domain.is_session, uuid, seq };
    Ok(record(home, source).store(&fenced).map_err(std::io::Error::from)?)
}

/// Defines a transient machine, which would vanish with its TPM when it is powered off. Returns the machine's UUID.
fn make_persistent(domain: &LibvirtDomain, timeouts: &WaitLimits) -> Result<String> {
    let xml = Element::parse(&stored_definition(domain, timeouts)?)?;
    if domain.is_listed("--transient", timeouts)? {
        domain.send(&["define"], &xml, timeouts)?;
    }
    xml.get("uuid").ok_or_else(|| unexpected("virsh"))
}

/// Removes the definition of a machine that [`power_off`] has stopped. Its disks, its firmware's variables and its TPM
/// stay where they are. Its definition and the lists of its snapshots are saved in the state directory.
pub(crate) fn undefine(home: &Path, source: &Source) -> Result<()> {
    let record = record(home, source);
    let Some(FencedMachine { is_session, uuid, seq }) = record.load_if_readable() else { return Ok(()) };
    let timeouts = &timeouts(source);
    // Another machine may have its name by now.
    let domain = LibvirtDomain { is_session, name: uuid };
    if domain.exists(timeouts)? {
        if domain.runs(timeouts)? {
            domain.ask("destroy", &[], timeouts)?;
        }
        let options = save_files(&domain, &MirrorRecords::of(home, source.id), seq, timeouts)?;
        domain.ask("undefine", &options, timeouts)?;
    }
    fsx::remove_file(record.path()).map_err(WorkloadError::at(record.path()))
}

/// Saves what `virsh undefine` deletes, and returns the options for it. `domain` is named by its UUID.
fn save_files(
    domain: &LibvirtDomain,
    records: &MirrorRecords,
    seq: u64,
    timeouts: &WaitLimits,
) -> Result<Vec<&'static str>> {
    // A later definition may lack devices that only this host has, so none replaces an earlier one.
    let save = |name: &str, content: &[u8]| {
        records.save_former(&format!("{seq}-{name}"), content).map_err(std::io::Error::from)
    };
    let text = stored_definition(domain, timeouts)?;
    save(definition::FILE, text.as_bytes())?;
    let name = Element::parse(&text)?.get("name").ok_or_else(|| unexpected("virsh"))?;
    let mut options = vec!["--keep-nvram"];

    // A failback replaces the TPM's state, and libvirt before 8.9 always deletes it.
    for version in ["tpm1.2", "tpm2"] {
        for (file, path) in files_in(&domain.tpm_folder(&domain.name).join(version))? {
            save(if file == SWTPM_FILE { TPM } else { &file }, &read(&path)?)?;
        }
    }
    if domain.ask_host(&["help", "undefine"], timeouts)?.contains("--keep-tpm") {
        options.push("--keep-tpm");
    }

    for (kind, option) in [("snapshot", "--snapshots-metadata"), ("checkpoint", "--checkpoints-metadata")] {
        let all = files_in(&domain.state_folder().join(kind).join(&name))?;
        for (file, path) in &all {
            save(&format!("{kind}-{file}"), &read(path)?)?;
        }
        if !all.is_empty() {
            options.push(option);
        }
    }

    // Saved memory is too large to copy. Under its own name, it would be resumed on the newer disks of a failback.
    if domain.is_listed("--with-managed-save", timeouts)? {
        let folder = domain.state_folder().join("save");
        let kept = folder.join(format!("{name}.save.zoneward-{seq}"));
        match std::fs::hard_link(folder.join(format!("{name}.save")), &kept) {
            Err(e) if e.kind() == ErrorKind::AlreadyExists => {}
            linked => linked.map_err(WorkloadError::at(&kept))?,
        }
        fsx::sync_dir(&folder).map_err(WorkloadError::at(&folder))?;
        options.push("--managed-save");
    }
    Ok(options)
}

/// The names and paths of the files in a folder, which may be missing. swtpm's lock is left out.
fn files_in(folder: &Path) -> Result<Vec<(String, PathBuf)>> {
    let names = fsx::list(folder).map_err(WorkloadError::at(folder))?;
    let all = names.iter().map(|name| (name.to_string_lossy().into_owned(), folder.join(name)));
    Ok(all.filter(|(name, path)| name != ".lock" && path.is_file()).collect())
}
