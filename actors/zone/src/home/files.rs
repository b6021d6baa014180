//! The table of all files and folders in a state directory.
//!
//! A wipe must delete every file, the secrets first, and a failed `init` exactly those that it created. Both use this
//! table, so a new file needs a row here, or it survives a wipe. The row also says how the file is read and written.
//!
//! Files are never merged or renamed, because older releases and commands beside a daemon read them. A test compares
//! `docs/dev/home.md` with the table.

use std::io;
use std::path::{Path, PathBuf};

use zoneward_sectors::fsx;

use self::IfUnreadable::{Empty, Error};
use super::{StateDirError, io_at};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// The step of a wipe that deletes a file. Within a step, the order is that of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WipeStep {
    /// Files that open the zone or its owner's keys.
    First,
    /// Files that a daemon does not need in order to talk to the zone.
    Then,
    /// Files that the daemon needs until it has reported the wipe.
    Last,
    /// Files that the wipe itself needs.
    End,
    /// Files that are deleted with the folder that holds them.
    WithFolder,
}

/// The meaning of a file that exists and cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfUnreadable {
    /// The file counts as missing.
    Empty,
    /// The operation that needs the file fails.
    Error,
}

/// One row of the table. The columns of a folder describe each file in it.
#[derive(Debug)]
pub struct HomeEntry {
    /// The path in the state directory. That of a folder ends with a slash.
    spelling: &'static str,
    pub purpose: &'static str,
    pub wipe: WipeStep,
    /// The most bytes that are read; 0 if the file's format has its own limits, or nobody reads the file.
    pub len_max: u64,
    /// Whether a write waits for the disk; `None` if that does not apply.
    pub is_synced: Option<bool>,
    pub unreadable: Option<IfUnreadable>,
    /// Created before the state exists, and so deleted if creating the zone fails.
    pub is_initial: bool,
}

impl HomeEntry {
    const fn new(spelling: &'static str, purpose: &'static str, wipe: WipeStep) -> Self {
        Self { spelling, purpose, wipe, len_max: 0, is_synced: None, unreadable: None, is_initial: false }
    }

    const fn len_max(self, len_max: u64) -> Self {
        Self { len_max, ..self }
    }

    const fn synced(self) -> Self {
        Self { is_synced: Some(true), ..self }
    }

    const fn unsynced(self) -> Self {
        Self { is_synced: Some(false), ..self }
    }

    const fn unreadable(self, meaning: IfUnreadable) -> Self {
        Self { unreadable: Some(meaning), ..self }
    }

    const fn initial(self) -> Self {
        Self { is_initial: true, ..self }
    }

    /// The path, relative to the state directory.
    pub fn name(&self) -> &'static str {
        self.spelling.trim_end_matches('/')
    }

    pub fn path(&self, home: &Path) -> PathBuf {
        home.join(self.name())
    }

    /// Reads the whole file, within its limit.
    pub fn read(&self, home: &Path) -> io::Result<Vec<u8>> {
        fsx::read_limited(&self.path(home), self.len_max)
    }

    /// Replaces the file. Only its owner can read it.
    pub fn write(&self, home: &Path, bytes: &[u8]) -> Result<(), StateDirError> {
        self.write_at(&self.path(home), bytes)
    }

    pub(super) fn write_at(&self, path: &Path, bytes: &[u8]) -> Result<(), StateDirError> {
        let written = if self.is_synced == Some(false) {
            let new = unsynced_beside(path);
            fsx::write_plainly(&new, bytes, 0o600).and_then(|()| fsx::rename(&new, path))
        } else {
            fsx::write_durably(path, bytes, 0o600)
        };
        written.map_err(io_at("write", path))
    }
}

/// The name of a file while it is written without a sync.
fn unsynced_beside(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

/// The names that one step of a wipe deletes, in order.
pub fn wiped(step: WipeStep) -> Vec<&'static str> {
    ALL.iter().filter(|entry| entry.wipe == step).map(|entry| entry.name()).collect()
}

/// Defines a constant for each row, and [`ALL`], so that no row can be missing from the lists.
macro_rules! table {
    ($(#[doc = $purpose:literal] $id:ident = $name:literal, $wipe:ident $(, $column:ident($($value:expr)?))*;)*) => {
        $(
            #[doc = $purpose]
            pub const $id: HomeEntry = HomeEntry::new($name, $purpose.trim_ascii(), WipeStep::$wipe)$(.$column($($value)?))*;
        )*
        pub const ALL: &[&HomeEntry] = &[$(&$id),*];
    };
}

table! {
    /// The printable kit, until it is stored elsewhere.
    RECOVERY_KIT = "recovery-kit.html", First, synced(), initial();
    /// The kit that a change of keys replaced.
    OLD_RECOVERY_KIT = "recovery-kit.html.old", First, synced();
    /// A kit that waits for its key file.
    NEW_RECOVERY_KIT = "recovery-kit.html.new", First, synced();
    /// The path of a waiting kit, and the hash of its key file.
    PENDING_KIT = "kit-pending.json", First, len_max(64 * KIB), synced(), unreadable(Empty);
    /// The zone's secret.
    ZONE_SECRET = "secrets/zone-secret", First, synced(), unreadable(Error), initial();
    /// The key that seals the zone's secret and the node's key, itself sealed by the TPM.
    MACHINE_KEY = "secrets/machine-key", First, len_max(4 * KIB), synced(), unreadable(Error);
    /// The same key, sealed for the owner.
    OWNERS_MACHINE_KEY = "secrets/machine-key.owner", First, len_max(4 * KIB), synced(), unreadable(Error);
    /// The channels for notices, and the messages that each has received.
    NOTICES = "secrets/notices.json", First, len_max(4 * MIB), synced(), unreadable(Error);
    /// The owner's keys, sealed.
    OWNER_KEY = "owner-key.json", First, len_max(64 * KIB), synced(), unreadable(Error), initial();
    /// Hashes of the commands that this node may run, and of the tokens that may set it up.
    ALLOWED_COMMANDS = "allowed-commands", First, len_max(MIB), synced(), unreadable(Error);
    /// The paths of recovery kits outside the home.
    KITS = "kits", First, len_max(4 * MIB), synced(), unreadable(Error), initial();
    /// A folder for each import that is under way.
    IMPORTS = "imports/", First;
    /// Lies in each folder of `imports/`: the plan of that import.
    IMPORT_PLAN = "import.json", WithFolder, len_max(16 * MIB), synced(), unreadable(Error);
    /// For each `source import` that is under way: the folder that it reads now.
    OLD_BACKUPS = "old-backups/", Then, len_max(64 * KIB), synced(), unreadable(Error);
    /// A home for each export that is under way.
    EXPORTS = "exports/", First;
    /// Lies in each home of `exports/`: the checkpoint and sources of that export.
    EXPORT_NOTE = "export.json", WithFolder, len_max(MIB), synced(), unreadable(Error), initial();
    /// The last measurement of data that no checkpoint needs, in a home without a daemon.
    DEAD_DATA = "dead-data.json", Then, len_max(4 * KIB), synced(), unreadable(Empty);
    /// A cache of the answers of `stats`, with names of files. Each is deleted once the catalogs have changed.
    STATS = "stats/", Then, len_max(256 * MIB), unsynced(), unreadable(Empty);
    /// A cache of how well each part of a sector is compressed. It has no names.
    SEEK_TABLES = "seek-tables.json", Then, len_max(256 * MIB), synced(), unreadable(Empty);
    /// The plan of an unfinished prune, and an index of the content that it has moved.
    PRUNE = "prune/", Then, len_max(64 * MIB), synced(), unreadable(Empty);
    /// Hashes of the tables of the settings file that were last applied here.
    APPLIED_TABLES = "applied-tables.json", Then, len_max(4 * MIB), synced(), unreadable(Error);
    /// The tables and keys that each settings file had when it was last applied here.
    APPLIED_SETTINGS = "applied-settings.json", Then, len_max(16 * MIB), synced(), unreadable(Empty);
    /// The files of each target that parity has mended.
    REPAIRED = "mended.json", Then, len_max(MIB), synced(), unreadable(Empty);
    /// The id of a zone that a release up to 0.4.0 made here. Nothing reads it any more.
    NEW_ZONE = "new-zone", Then, len_max(KIB), synced(), unreadable(Empty), initial();
    /// Copies of databases in use, while they are read.
    DATABASES = "databases/", Then, unsynced();
    /// Hashes of the key files that the owner replaced.
    FORMER_KEYS = "former-keys.json", Then, len_max(64 * KIB), synced(), unreadable(Empty);
    /// The targets' key files that this home lacked at `recover-quorum`, until the keys are changed.
    TARGET_KEYS = "target-keys.json", Then, len_max(MIB), synced(), unreadable(Error);
    /// The states with which `recover` or `recover-quorum` went on without having asked all targets.
    WENT_ALONE = "went-alone.json", Then, len_max(64 * KIB), synced(), unreadable(Empty);
    /// A cache of catalog parts and their indexes, with checksums.
    CATALOGS = "catalogs/", Then, unsynced(), unreadable(Empty), initial();
    /// The chunk index, a cache with checksums, and temporary files.
    INDEX = "index/", Then, unreadable(Empty), initial();
    /// A cache of block hashes and subchunk lists of files that are patched, with a folder for each source.
    BLOCKS = "blocks/", Then, unsynced(), unreadable(Empty);
    /// The targets that take no long sectors, as last seen.
    SHORT_TARGETS = "short-targets.json", Then, len_max(64 * KIB), synced(), unreadable(Empty);
    /// A cache of each bucket's dialect.
    S3_DIALECTS = "lessons/", Then, len_max(64 * KIB), unsynced(), unreadable(Empty);
    /// A cache of the hashes of pieces of copies that the zone has no key to.
    PIECES = "pieces/", Then, unsynced(), unreadable(Empty);
    /// Sealed sectors, held for another node until all their copies are made.
    SPOOL = "spool/", Then, synced();
    /// This device's journals, encrypted, until checkpoints hold their moments.
    JOURNAL = "journal/", Then, synced(), unreadable(Empty);
    /// Lies in `journal/`: the bytes of each journal that each target has taken.
    JOURNALS_SENT = "journal/sent.json", WithFolder, len_max(MIB), unsynced(), unreadable(Empty);
    /// A folder for each continuous database: the record of its slot, and its log, unencrypted, until a checkpoint has it.
    DATABASE_LOGS = "database-logs/", Then, len_max(MIB), synced(), unreadable(Empty);
    /// A record of each snapshot that must be removed, and of each command after a source that must run.
    SOURCE_SNAPSHOTS = "source-snapshots/", Then, len_max(64 * KIB), synced(), unreadable(Error);
    /// A record of each load into a live database server, until that has ended well or was undone.
    LOADS = "loads/", Then, len_max(MIB), synced(), unreadable(Empty);
    /// A folder for each source on another computer: its last listing, and the encrypted beginnings of files that were cut.
    FETCHING = "fetching/", Then, len_max(8 * MIB), unsynced(), unreadable(Empty);
    /// An empty file for each SMB server that has encrypted, named by a hash of its address. It must do so from then on.
    ENCRYPTING_SERVERS = "encrypting-servers/", Then, synced();
    /// A record of each group of containers that a backup stopped, until they run again.
    STOPPED_CONTAINERS = "stopped-containers/", Then, len_max(MIB), synced(), unreadable(Error);
    /// The disks and firmware files that each machine had last, and the records of its trial start and its retirement. The folder is locked while a stored disk is served.
    MACHINES = "machines/", Then, len_max(MIB), synced(), unreadable(Empty);
    /// A folder for each stream from standard input, with the socket that brings it to the packer.
    INPUTS = "inputs/", Then;
    /// A folder for each source that has a mirror or its live folder here: commands, intent log and locks.
    MIRRORS = "mirrors/", Then, len_max(MIB), synced(), unreadable(Error);
    /// The key, settings and records of this device's engine of the store, with the names of all objects and the content of small ones.
    STORE = "store/", Then, len_max(16 * MIB), synced(), unreadable(Error);
    /// The address at which this device last served the store.
    STORE_API = "store/api.json", WithFolder, len_max(KIB), synced(), unreadable(Empty);
    /// Marks a zone that is being recovered. Nothing is backed up meanwhile.
    RECOVERY = "recovery.json", Then, len_max(MIB), synced(), unreadable(Error), initial();
    /// The sources that this device has taken over and restored, until it has backed them up.
    SOURCES_BACK = "sources-back.json", Then, len_max(MIB), synced(), unreadable(Empty);
    /// The intent log of a rollback, until the files that it replaced are deleted.
    ROLLBACK = "rollback.json", Then, len_max(1024 * MIB), synced(), unreadable(Error);
    /// A record of each restore that was requested through the REST API.
    RESTORES = "restores/", Then, len_max(64 * MIB), synced(), unreadable(Empty);
    /// The private state of this node's side backups, until the zone has adopted them.
    OFFLINE_STATE = "side.redb", Then, synced(), unreadable(Empty);
    /// `side.redb` while it is made.
    NEW_OFFLINE_STATE = "side.redb.new", Then, synced();
    /// The state that a reunion replaced, until the zone has adopted its backups.
    FORMER_STATE = "former-state.json", Then, len_max(1024 * MIB), synced(), unreadable(Error);
    /// The node's key and certificate.
    NODE_IDENTITY = "secrets/node-identity", WithFolder, synced(), unreadable(Error), initial();
    /// Marks that a notice has reported a machine key that does not open.
    SEAL_FAILURE_SENT = "secrets/machine-key.told", WithFolder, synced();
    /// The console's people, sign-ins and passwords.
    CONSOLE = "secrets/console.json", WithFolder, len_max(MIB), synced(), unreadable(Empty);
    /// Who did what in the console. It has names of files, and is shortened at half its limit.
    AUDIT_LOG = "secrets/console-deeds.jsonl", WithFolder, len_max(8 * MIB), unsynced(), unreadable(Empty);
    /// The hash of the sign-in code that `init` made, until a daemon takes it.
    CONSOLE_CODE = "secrets/console-code.json", WithFolder, len_max(64 * KIB), synced(), unreadable(Empty);
    /// The console's own key and certificate, in one file so that a crash cannot part them.
    CONSOLE_TLS = "secrets/console-tls.pem", WithFolder, synced(), unreadable(Error);
    /// Each device's own settings, signed and sealed, and what is not back yet of the lost ones.
    DEVICE_RECORDS = "secrets/devices.json", WithFolder, len_max(3 * MIB), synced(), unreadable(Empty), initial();
    /// The folder of all secrets.
    SECRETS = "secrets/", Last, initial();
    /// The paths that this node may read. A daemon without the list reads all that the state asks for.
    ALLOWED_SOURCES = "allowed-sources", Last, len_max(8 * MIB), synced(), unreadable(Error), initial();
    /// The members that a joining node knew before it had the state.
    INTRODUCTION = "introduction.json", Last, len_max(MIB), synced(), unreadable(Error), initial();
    /// The places where the nodes last found targets and sources.
    PLACES = "places.json", Last, len_max(16 * MIB), synced(), unreadable(Empty);
    /// Hashes of the logins on the last kit. They travel with the places.
    KIT_LOGINS = "kit-logins.json", Last, len_max(MIB), synced(), unreadable(Empty), initial();
    /// The newest snapshot of the state, for other nodes.
    STATE_SNAPSHOTS = "snapshots/", Last, synced();
    /// The zone's state and log.
    STATE = "zone.redb", Last, synced(), unreadable(Error);
    /// The state of a zone that is still being made.
    UNFINISHED_STATE = "zone.redb.new", Last, synced(), initial();
    /// Marks a node that a roster let in, so that it refuses a state without one.
    ON_ROSTER = "on-roster", Last, synced(), unreadable(Error), initial();
    /// The nodes that no longer accept this one. It outlasts the daemon, which ends after a removal.
    REFUSED_BY = "refused-by.json", Last, len_max(64 * KIB), synced(), unreadable(Empty);
    /// The other nodes and the roster, for a node whose state is lost.
    KNOWN = "known.json", Last, len_max(64 * KIB), synced(), unreadable(Empty);
    /// Marks a state that is damaged or old, and says why there is no new one yet. Any content counts.
    REFETCHING = "refetching.json", Last, len_max(64 * KIB), synced();
    /// Marks a node whose history is not its leader's.
    FORKED = "forked", Last, synced();
    /// The node whose store this one waits for in `zone upgrade`.
    UPGRADE_PROMISE = "upgrade-promise.json", Last, len_max(KIB), synced();
    /// When this home last turned out to be an old copy.
    PUT_BACK = "put-back.json", Last, len_max(KIB), synced(), unreadable(Empty);
    /// The number of this node's starts.
    INCARNATION = "incarnation", Last, len_max(32), synced(), unreadable(Error);
    /// The clocks when this node last credited time.
    CREDITED = "credited.json", Last, len_max(4 * KIB), synced(), unreadable(Empty);
    /// The clocks when this node last knew the newest state.
    IN_STEP = "in-step.json", Last, len_max(4 * KIB), synced(), unreadable(Empty);
    /// The metrics' count of checkpoints.
    COUNTED = "counted.json", Last, len_max(KIB), synced(), unreadable(Empty);
    /// Proves that the 24 words were typed here, and names the targets of that kit.
    KIT_PROOF = "kit-proved.json", Last, len_max(64 * KIB), synced(), unreadable(Empty);
    /// The activity log. It is shortened at half its limit.
    ACTIVITY_LOG = "past.jsonl", Last, len_max(16 * MIB), unsynced(), unreadable(Empty);
    /// The troubles that were put off, and the backlog of the last days.
    ISSUE_NOTES = "trouble-notes.json", Last, len_max(MIB), synced(), unreadable(Empty);
    /// The size of `catalogs/`, and the facts at its last listing.
    CACHE_LEDGER = "cache.json", Last, len_max(MIB), unsynced(), unreadable(Empty), initial();
    /// `cache.json` while it is written.
    NEW_CACHE_LEDGER = "cache.json.new", Last, unsynced(), initial();
    /// The times when this node was away in its last week.
    AWAKE = "awake.json", Last, len_max(64 * KIB), unsynced(), unreadable(Empty);
    /// `awake.json` while it is written.
    NEW_AWAKE = "awake.json.new", Last, unsynced();
    /// Held while the owner's keys are changed.
    KEYS_LOCK = "keys.lock", Last;
    /// Held by the process that rolls back.
    ROLLBACK_LOCK = "rollback.lock", Last;
    /// Held by the process that makes a side backup, or hands those over.
    OFFLINE_LOCK = "side.lock", Last;
    /// Held by a command that prunes without a daemon.
    PRUNE_LOCK = "prune.lock", Last;
    /// Held by a command that makes long copies without a daemon.
    COPY_LOCK = "copy.lock", Last;
    /// Shared by the backups that wait for that command to give way.
    QUEUE_LOCK = "queue.lock", Last;
    /// The daemon's socket.
    SOCKET = "zoneward.sock", Last;
    /// Held by a daemon from its start to its end, so that commands wait for a restart.
    UP_LOCK = "up.lock", Last;
    /// Marks a home that is being wiped.
    WIPE_MARK = "wipe-begun", End, synced();
    /// Held by the one process that works in the home. It holds that process's id.
    HOME_LOCK = "home.lock", End, initial();
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::scan::state_dirs;

    use super::*;

    fn row_in_docs(entry: &HomeEntry) -> String {
        let limit = match entry.len_max {
            0 => String::new(),
            len if len >= MIB => format!("{} MiB", len / MIB),
            len if len >= KIB => format!("{} KiB", len / KIB),
            len => format!("{len} B"),
        };
        let synced = entry.is_synced.map_or("", |is_synced| if is_synced { "yes" } else { "no" });
        let unreadable = entry.unreadable.map_or(String::new(), |meaning| format!("{meaning:?}"));
        let (HomeEntry { spelling, purpose, wipe, .. }, initial) = (entry, if entry.is_initial { "yes" } else { "" });
        format!("| `{spelling}` | {purpose} | {limit} | {synced} | {unreadable} | {wipe:?} | {initial} |")
    }

    #[test]
    fn the_docs_have_the_same_table() {
        let page = include_str!("../../../../docs/dev/home.md");
        let in_docs: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
        let rows: Vec<String> = ALL.iter().map(|entry| row_in_docs(entry)).collect();
        assert!(in_docs == rows, "docs/dev/home.md needs these rows:\n{}", rows.join("\n"));
    }

    #[test]
    fn lower_crates_spell_their_names_as_the_table_does() {
        assert_eq!(state_dirs::MARKS, [HOME_LOCK.name(), STATE.name()].map(str::as_bytes));
        assert_eq!(state_dirs::KEYS, SECRETS.name().as_bytes());
        let home = Path::new("/h");
        assert_eq!(NODE_IDENTITY.path(home), SECRETS.path(home).join(zoneward_transport::identity::FILE_NAME));
        assert_eq!(OWNER_KEY.len_max, zoneward_sectors::keys::keyfile::FILE_LEN_MAX as u64);
        assert_eq!(NEW_AWAKE.path(home), unsynced_beside(&AWAKE.path(home)));
    }
}
