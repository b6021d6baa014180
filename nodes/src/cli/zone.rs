//! `zone`: settings and maintenance of the zone as a whole.

use clap::Subcommand;

use super::between;

#[derive(Debug, Subcommand)]
pub enum ZoneCommand {
    /// Change the settings of the zone
    Set {
        /// zstd compression level for new data: 1 is fastest, 19 is smallest
        #[arg(long, value_name = "LEVEL", value_parser = between::<i32>(1, 19))]
        compression: i32,
    },
    /// Continue the zone with this node alone. Use this when more than half of the voting nodes are permanently lost
    /// (asks for the passphrase)
    RecoverQuorum {
        /// Name of the zone, to confirm that all other nodes are off and will stay off. Without it, nothing is changed
        #[arg(long, value_name = "ZONE")]
        confirm: Option<String>,
        /// Continue with this node's state, even if it is outdated or the node was removed. Newer checkpoints are lost
        #[arg(long)]
        allow_older_home: bool,
        /// Use the lost nodes' state from the targets, even if the checkpoints that this node has created since then
        /// are lost
        #[arg(long, conflicts_with = "allow_older_home")]
        drop_own_backups: bool,
    },
    /// Merge two histories that have diverged, keeping the checkpoints of both. Use this after a node was reverted to
    /// an earlier state (asks for the passphrase)
    Reunite {
        /// Perform the merge. Without this, nothing is changed
        #[arg(long)]
        apply: bool,
    },
    /// Upgrade a zone that is below feature level 5. Run it once, on any node, after updating all nodes
    Upgrade {
        /// Proceed without nodes that are offline or not updated. They cannot back up until they run this release
        #[arg(long)]
        without_absent: bool,
    },
}
