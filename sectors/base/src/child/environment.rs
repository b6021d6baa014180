//! Decides which of our environment variables a child inherits.
//!
//! The environment may hold a passphrase, or a cloud's key under any name. So a tool gets a common base, and the
//! variables that its own manual names. A backup may work only by such a variable: when in doubt, list it.
//!
//! Each list has names with spaces between them. A `*` at the end of a name stands for any rest.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use super::ChildRole;

/// No child inherits these. With those of `LISTEN_`, a program would listen on the sockets that systemd gave to us.
const OURS: &str = r"ZONEWARD_* CREDENTIALS_DIRECTORY LISTEN_FDS LISTEN_FDNAMES LISTEN_PID";

/// Every tool inherits these.
const BASE: [&str; 5] = [
    r"PATH HOME USER LOGNAME SHELL TMPDIR XDG_*",
    r"TZ TZDIR LANG LANGUAGE LC_* LOCPATH LOCALE_ARCHIVE GCONV_PATH",
    r"SSL_CERT_* OPENSSL_* GNUTLS_* CURL_CA_BUNDLE",
    r"LD_* NIX_* GLIBC_TUNABLES MALLOC_* RES_OPTIONS LOCALDOMAIN HOSTALIASES",
    // A library in `LD_PRELOAD` is loaded into the tool too, and must find its settings there.
    r"FAKETIME* DONT_FAKE_MONOTONIC NO_FAKE_STAT NSS_WRAPPER_* TORSOCKS_* TSOCKS_* PROXYCHAINS_*",
];

/// The file names of tools, and the variables that they inherit besides [`BASE`]. An unlisted tool gets no more.
const OF_TOOLS: [(&str, &str); 13] = [
    // Compose fills any variable into its files, and Docker runs people's credential helpers and their `ssh`.
    (r"docker docker-compose", r"*"),
    // Its backends read the variables of each cloud's SDK, and it runs people's password command.
    (r"rclone", r"*"),
    // It reads no configuration and asks no agent, so it has no `ProxyCommand` or `SendEnv`.
    (r"ssh", r"SSH_* KRB5*"),
    // It may start the user's libvirt daemon, which hands the screen and the sound on to machines.
    (
        r"virsh",
        r"LIBVIRT_* VIRSH_* DBUS_* KRB5* SASL_* QEMU_* DISPLAY WAYLAND_DISPLAY XAUTHORITY SDL_* PULSE_* PIPEWIRE_*",
    ),
    (r"qemu-*", r"QEMU_* CEPH_* LIBISCSI_*"),
    (r"guestfish guestmount", r"LIBGUESTFS_* SUPERMIN_* QEMU_*"),
    (r"lvs lvcreate lvremove", r"LVM_* DM_* DMEVENTD_*"),
    (r"zfs", r"ZFS_* ZPOOL_*"),
    (r"btrfs", r"BTRFS_*"),
    (r"mount umount lsblk sfdisk wipefs blockdev", r"LIBMOUNT_* BLKID_FILE LOCK_BLOCK_DEVICE"),
    (r"systemctl systemd-creds", r"SYSTEMD_* DBUS_* TSS2_* TPM2*"),
    (r"nmcli dbus-send", r"DBUS_* LIBNM_*"),
    // Those of `GARAGE_` would override the settings that we write.
    (r"garage", r"RUST_* TOKIO_*"),
];

/// All that a database's tools inherit on this node. `PGHOST`, `HOME` and others could lead them to another server.
pub const OF_DATABASE_TOOLS: &str = r"PATH LD_LIBRARY_PATH PGSSL* SSL_CERT_*";
/// All that the programs inherit which parse a guest's disk, and which the guest may take over.
pub const OF_DISK_PARSERS: &str = r"PATH LD_LIBRARY_PATH";

/// Gives a tool these variables of ours and no others, not even the base. It also drops those set on it so far.
pub fn inherit_only(list: &str, command: &mut Command) {
    command.env_clear();
    for (name, value) in std::env::vars_os() {
        if is_listed(list, &name) {
            command.env(name, value);
        }
    }
}

pub(super) fn keep_for(role: ChildRole, command: &mut Command) {
    match role {
        ChildRole::Tool => {
            let file_name = Path::new(command.get_program()).file_name().unwrap_or_default().to_owned();
            keep_for_tool(file_name, command);
        }
        ChildRole::Personal => remove_ours(command),
    }
}

pub(super) fn keep_for_tool(tool: impl AsRef<OsStr>, command: &mut Command) {
    let own = list_of(tool.as_ref());
    keep(command, |name| tool_inherits(own, name));
}

pub(super) fn remove_ours(command: &mut Command) {
    keep(command, |name| !is_listed(OURS, name));
}

/// Removes the other variables one by one, because `env_clear` would drop those that the caller has set.
fn keep(command: &mut Command, is_inherited: impl Fn(&OsStr) -> bool) {
    for (name, _) in std::env::vars_os() {
        let is_set_on_purpose = command.get_envs().any(|(set, _)| set == name);
        if !is_inherited(&name) && !is_set_on_purpose {
            command.env_remove(&name);
        }
    }
}

fn list_of(tool: &OsStr) -> &'static str {
    let row = OF_TOOLS.into_iter().find(|(tools, _)| is_listed(tools, tool));
    row.map_or("", |(_, variables)| variables)
}

/// Whether a tool with the list `own` inherits a variable.
fn tool_inherits(own: &str, name: &OsStr) -> bool {
    if is_listed(OURS, name) {
        return false;
    }
    is_listed(own, name) || BASE.iter().any(|list| is_listed(list, name))
}

fn is_listed(list: &str, name: &OsStr) -> bool {
    list.split_ascii_whitespace().any(|listed| match listed.strip_suffix('*') {
        Some(prefix) => name.as_encoded_bytes().starts_with(prefix.as_bytes()),
        None => name == listed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tool_inherits_the_base_and_its_own_variables_but_never_ours() {
        for (tool, name, expected) in [
            ("smartctl", "PATH", true),
            ("smartctl", "LC_ALL", true),
            ("smartctl", "PATHS", false),
            ("smartctl", "AWS_SECRET_ACCESS_KEY", false),
            ("lvcreate", "DM_DISABLE_UDEV", true),
            ("lvcreate", "LIBVIRT_DEBUG", false),
            ("qemu-system-x86_64", "QEMU_MODULE_DIR", true),
            ("garage", "GARAGE_RPC_SECRET", false),
            ("rclone", "AWS_SECRET_ACCESS_KEY", true),
            ("rclone", "ZONEWARD_PASSPHRASE", false),
            ("docker", "STAGE", true),
            ("docker", "LISTEN_FDS", false),
            ("systemd-creds", "CREDENTIALS_DIRECTORY", false),
        ] {
            assert_eq!(tool_inherits(list_of(OsStr::new(tool)), OsStr::new(name)), expected, "{tool} {name}");
        }
    }
}
