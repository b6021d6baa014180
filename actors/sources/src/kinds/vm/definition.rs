//! Makes libvirt's definition of a restored machine from the stored one.

use std::path::{Path, PathBuf};

use zoneward_base::message::Text;

use crate::kinds::qemu::xml::Element;
use crate::kinds::shared::image::about_machine::{FIRMWARE, Machine};

pub const FILE: &str = "domain.xml";

/// The settings and devices that reach nothing on the host. A copy must not share the rest with its original.
const SETTINGS: &str = r"name uuid title description metadata memory currentMemory maxMemory vcpu vcpus iothreads iothreadids
    defaultiothread os features cpu clock on_poweroff on_reboot on_crash pm devices";
const DEVICES: &str = r"controller input video sound memballoon watchdog panic hub iommu";
/// The types of serial ports and channels that do the same.
const LINES: [&str; 4] = ["pty", "spicevmc", "qemu-vdagent", "null"];

fn is_among(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|known| known == name)
}

/// A definition for a machine that libvirt never knew.
pub fn plain(machine: &Machine) -> Element {
    let kind =
        Element::new("type", &[("arch", &machine.arch.replace("i386", "i686")), ("machine", machine.plain_board())]);
    let devices = [Element::new("serial", &[("type", "pty")]), screen("vnc")];
    Element::new("domain", &[("type", "kvm")]).with([
        Element::new("memory", &[("unit", "b")]).with_text(&machine.memory.to_string()),
        Element::new("vcpu", &[]).with_text(&machine.cpus.max(1).to_string()),
        Element::new("os", if machine.wants_uefi { &[("firmware", "efi")] } else { &[] }).with([kind.with_text("hvm")]),
        Element::new("features", &[]).with([Element::new("acpi", &[])]),
        Element::new("cpu", &[("mode", "maximum")]),
        Element::new("devices", &[]).with(devices),
    ])
}

/// A display that only libvirt's own clients can reach.
pub fn screen(kind: &str) -> Element {
    Element::new("graphics", &[("type", kind)]).with([Element::new("listen", &[("type", "socket")])])
}

/// Gives the machine another UUID. libvirt chooses new MAC addresses.
pub fn renew_identity(domain: &mut Element, uuid: &str) {
    *domain.child("uuid") = Element::new("uuid", &[]).with_text(uuid);
    for interface in domain.child("devices").children.iter_mut().filter(|e| e.name == "interface") {
        interface.remove(&["mac"]);
        // Open vSwitch knows a port by this id.
        let ports = interface.children.iter_mut().filter(|e| e.name == "virtualport");
        for parameters in ports.flat_map(|port| &mut port.children) {
            parameters.unset("interfaceid");
        }
    }
}

/// What [`detach`] has taken from a machine.
#[derive(Default)]
pub struct Detached {
    /// The names of the removed parts.
    pub removed: Vec<String>,
    /// The displays and serial ports that are no longer reached at their address.
    replaced: Vec<Text>,
}

impl Detached {
    pub fn warnings(&self) -> Vec<Text> {
        let mut all = Vec::new();
        if !self.removed.is_empty() {
            let gone = self.removed.join(", ");
            all.push(t!("these components depend on the host and are kept only with --as-stored: {gone}"));
        }
        if !self.replaced.is_empty() {
            all.push(t!(
                "without --as-stored, these are replaced by ones that only virsh console and virt-manager can reach: {}",
                Text::join(self.replaced.iter(), ", ")
            ));
        }
        all
    }
}

/// Describes a display or a serial port that is reached without libvirt.
fn outside_port(device: &Element) -> Option<Text> {
    let kind = device.get("@type")?;
    match &*device.name {
        "graphics" if is_among(r"vnc spice", &kind) => {
            let kind = kind.to_uppercase();
            if let Some(path) = device.get("listen@socket").or(device.get("@socket")) {
                return Some(t!("the {kind} display at {path}"));
            }
            if device.is("listen@type", "socket") || device.is("listen@type", "none") {
                return None;
            }
            Some(match device.get("@port").filter(|port| port != "-1") {
                Some(port) => t!("the {kind} display on port {port}"),
                None => t!("the {kind} display on an automatic port"),
            })
        }
        // libvirt lists the first serial port again, as a console.
        "console" if device.is("target@type", "serial") => None,
        "serial" | "console" if !LINES.contains(&&*kind) => {
            let address = match device.get("source@service") {
                Some(port) => format!("{kind}:{}:{port}", device.get("source@host").unwrap_or_default()),
                None => device.get("source@path").unwrap_or(kind),
            };
            Some(t!("the serial port at {address}"))
        }
        _ => None,
    }
}

/// Connects a serial port or a channel to a new pseudo-terminal.
pub fn connect_to_pty(device: &mut Element) {
    device.set("type", "pty");
    device.remove(&["source", "log", "protocol"]);
}

/// Removes all host resources that the machine used.
pub fn detach(domain: &mut Element, machine: &Machine) -> Detached {
    // libvirt regenerates these.
    domain.remove(&["genid", "seclabel", "resource"]);
    let mut gone: Vec<Element> = domain.children.extract_if(.., |e| !is_among(SETTINGS, &e.name)).collect();
    domain.child("os").remove(&["smbios"]);
    let is_stored = |e: &Element| {
        ["loader", "nvram"].iter().zip(FIRMWARE).any(|(name, file)| e.name == *name && machine.file(file).is_some())
    };
    gone.extend(
        domain
            .child("os")
            .children
            .extract_if(.., |e| !is_among(r"type boot bootmenu bios firmware", &e.name) && !is_stored(e)),
    );
    let devices = domain.child("devices");
    devices.remove(&["emulator", "audio"]);
    let replaced = devices.children.iter().filter_map(outside_port).collect();
    // A drive stays, and loses its medium.
    gone.extend(devices.children.iter().filter(|e| e.is("@device", "cdrom") && !e.all("source").is_empty()).cloned());
    gone.extend(devices.children.extract_if(.., |device| !detach_device(device, machine)));
    Detached { removed: gone.into_iter().map(|e| e.get("target@dev").unwrap_or(e.name)).collect(), replaced }
}

/// Returns whether the device can stay.
fn detach_device(device: &mut Element, machine: &Machine) -> bool {
    let kind = device.get("@type").unwrap_or_default();
    match &*device.name.clone() {
        "disk" if device.is("@device", "disk") => {
            return machine.disks.iter().any(|disk| device.is("target@dev", &disk.name));
        }
        "disk" if device.is("@device", "cdrom") => {
            device.set("type", "file");
            device.remove(&["source", "backingStore", "auth"]);
        }
        // It names one of the host's audio backends, which are removed.
        "sound" => device.remove(&["audio"]),
        "interface" if is_among(r"network bridge direct user", &kind) => {
            device.remove(&["target", "script", "downscript"]);
        }
        "graphics" if is_among(r"vnc spice", &kind) => *device = screen(&kind),
        "channel" if kind == "unix" => device.remove(&["source", "log"]),
        "serial" | "console" | "channel" | "redirdev" if LINES.contains(&&*kind) => device.remove(&["source", "log"]),
        "serial" | "console" => connect_to_pty(device),
        "rng" => return ["/dev/urandom", "/dev/random"].iter().any(|path| device.is("backend", path)),
        "tpm" if device.is("backend@type", "emulator") => {}
        name => return is_among(DEVICES, name) && device.all("source").is_empty() && !device.names_a_path(),
    }
    !device.names_a_path()
}

/// Lets the machine run on a host without KVM.
pub fn emulate(domain: &mut Element) {
    domain.set("type", "qemu");
    *domain.child("cpu") = Element::new("cpu", &[("mode", "maximum")]);
}

/// Gives each stored disk its new file. A disk that was plugged into the running machine is added.
pub fn set_disks(domain: &mut Element, machine: &Machine, files: &[PathBuf], format: &str) {
    let devices = &mut domain.child("devices").children;
    let is_plain = devices.iter().all(|device| device.name != "disk");
    for (i, (disk, file)) in machine.disks.iter().zip(files).enumerate() {
        let bus = match &*disk.bus {
            "ide" if machine.plain_board() == "pc" => "ide",
            bus @ ("virtio" | "scsi" | "usb") => bus,
            _ => "sata",
        };
        let letters = "z".repeat(i / 26) + &char::from(b'a' + (i % 26) as u8).to_string();
        let start =
            [("virtio", "vd"), ("ide", "hd")].into_iter().find(|(of, _)| *of == bus).map_or("sd", |(_, start)| start);
        let name = if is_plain { format!("{start}{letters}") } else { disk.name.clone() };
        let boot = is_plain.then(|| Element::new("boot", &[("order", &machine.boot_rank(i).to_string())]));
        let sectors = disk.odd_sector_size().map(|len| {
            let len = &*len.to_string();
            Element::new("blockio", &[("logical_block_size", len), ("physical_block_size", len)])
        });
        let added = Element::new("disk", &[("device", "disk")])
            .with(sectors)
            .with([Element::new("target", &[("dev", &name), ("bus", bus)])])
            .with(boot);
        let mut device =
            devices.extract_if(.., |e| e.name == "disk" && e.is("target@dev", &name)).last().unwrap_or(added);
        device.set("type", "file");
        device.remove(&["source", "backingStore", "mirror", "auth", "encryption", "shareable", "transient"]);
        device.child("source").set("file", &file.to_string_lossy());
        device.child("driver").set("type", format);
        if format != "qcow2" {
            device.child("driver").remove(&["metadata_cache"]);
        }
        devices.push(device);
        if bus == "scsi" && !devices.iter().any(|e| e.name == "controller" && e.is("@type", "scsi")) {
            devices.push(Element::new("controller", &[("type", "scsi"), ("model", "virtio-scsi")]));
        }
    }
}

/// Gives the firmware's code (unit 0) or its variables (unit 1) a new file.
pub fn set_firmware(domain: &mut Element, unit: usize, file: &Path, is_qcow2: bool) {
    let is_secure = domain.is("os/loader@secure", "yes");
    let os = domain.child("os");
    let mut element = Element::new("nvram", &[]);
    if unit == 0 {
        element = Element::new(
            "loader",
            &[("readonly", "yes"), ("type", "pflash"), ("secure", if is_secure { "yes" } else { "no" })],
        );
        os.unset("firmware");
        os.remove(&["firmware"]);
    }
    if is_qcow2 {
        element.set("format", "qcow2");
    }
    os.remove(&[&element.name]);
    os.children.push(element.with_text(&file.to_string_lossy()));
}

/// Pauses the guest when a disk cannot be read, so that it sees no error while the backup is unavailable.
pub fn pause_on_errors(domain: &mut Element) {
    for disk in domain.child("devices").children.iter_mut().filter(|e| e.name == "disk" && e.is("@device", "disk")) {
        for key in ["error_policy", "rerror_policy"] {
            disk.child("driver").set(key, "stop");
        }
    }
}
