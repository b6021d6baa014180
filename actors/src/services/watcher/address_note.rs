//! Nodes that have all moved to new addresses cannot find each other, but still reach their targets. So they leave
//! their addresses in a note on each target: `where.json` of `docs/dev/format.md`.
//!
//! Each node encrypts its own line and keeps the others as they are. So a node that missed the zone's newest secret can
//! still be found, and a removed node cannot read lines under that secret.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_base::message::messages;
use zoneward_sectors::crypto::{GcmKey, fill_random, hkdf32};
use zoneward_sectors::ids::{Digest, NodeId, TargetId};
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_targets::{ObjectName, Target, TargetError};
use zoneward_transport::limits::MEMBERS_MAX;

const FORMAT: u32 = 1;
/// Bytes of a line with its label. A name and seven addresses need about 1,000.
const LINE_LEN_MAX: usize = 2_000;
/// Bytes of a note.
const LEN_MAX: u64 = 128 << 10;

/// The addresses of nodes, each `host:port`.
pub(super) type NodeAddresses = BTreeMap<NodeId, Vec<String>>;

#[derive(Default, Serialize, Deserialize)]
struct Note {
    format: u32,
    lines: BTreeMap<String, String>,
}

/// Why a target did not accept this node's line.
#[messages]
#[derive(Debug, thiserror::Error)]
pub(super) enum NoteError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// One node's visit to the note on one target.
pub(super) struct NoteVisit<'a> {
    pub keys: &'a ZoneKeys,
    pub target: TargetId,
    pub me: NodeId,
    pub addresses: &'a [String],
    pub others: &'a [NodeId],
}

impl NoteVisit<'_> {
    /// Reads the others' lines into `found`. Then it writes this node's line, unless that is right already. If two
    /// nodes write at once, one line is lost until the next visit.
    pub fn make(&self, target: &dyn Target, found: &mut NodeAddresses) -> Result<(), NoteError> {
        let alias = self.keys.alias(self.target);
        let name = ObjectName::Addresses;
        let bytes = match target.get_object(alias, name, LEN_MAX) {
            Err(TargetError::NotFound { .. } | TargetError::TooLarge { .. }) => Vec::new(),
            bytes => bytes?,
        };
        if let Some(next) = self.revise(&bytes, found)? {
            target.put_object(alias, name, &next)?;
        }
        Ok(())
    }

    /// The next bytes of the note, if it has to change. A damaged note is begun again.
    fn revise(&self, bytes: &[u8], found: &mut NodeAddresses) -> Result<Option<Vec<u8>>, serde_json::Error> {
        let Note { mut lines, .. } = serde_json::from_slice(bytes).unwrap_or_default();
        lines.retain(|label, line| label.len() + line.len() <= LINE_LEN_MAX);
        found.extend(self.others.iter().filter_map(|id| Some((*id, self.open(&lines, *id)?))));
        let is_right = self.addresses.is_empty() || self.open(&lines, self.me).is_some_and(|a| a == self.addresses);
        if is_right {
            return Ok(None);
        }
        let Some(key) = self.key(self.keys.epoch()) else { return Ok(None) };
        // An unknown line may belong to a member that this node does not know yet. It stays while there is space.
        if lines.len() >= MEMBERS_MAX {
            let known: Vec<_> = self.others.iter().map(|id| self.label(*id)).collect();
            lines.retain(|label, _| known.contains(label));
        }
        let mut nonce = [0; 12];
        fill_random(&mut nonce);
        let sealed = key.seal_vec(nonce, &self.me.0, &serde_json::to_vec(self.addresses)?);
        let line = [&self.keys.epoch().to_be_bytes()[..], &nonce, &sealed].concat();
        lines.insert(self.label(self.me), STANDARD.encode(line));
        serde_json::to_vec(&Note { format: FORMAT, lines }).map(Some)
    }

    fn open(&self, lines: &BTreeMap<String, String>, node: NodeId) -> Option<Vec<String>> {
        let line = STANDARD.decode(lines.get(&self.label(node))?).ok()?;
        let (epoch, rest) = line.split_first_chunk()?;
        let (nonce, sealed) = rest.split_first_chunk()?;
        serde_json::from_slice(&self.key(u32::from_be_bytes(*epoch))?.open(*nonce, &node.0, sealed).ok()?).ok()
    }

    fn label(&self, node: NodeId) -> String {
        let info: [&[u8]; 3] = [b"zoneward/1 where label", &self.target.0, &node.0];
        Digest(hkdf32(&self.keys.secrets().first().secret.0, &self.keys.zone().0, &info).0).to_string()
    }

    fn key(&self, epoch: u32) -> Option<GcmKey> {
        let secrets = self.keys.secrets();
        Some(GcmKey::new(&hkdf32(&secrets.get(epoch)?.secret.0, &self.keys.zone().0, &[b"zoneward/1 where seal"])))
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::ids::ZoneId;
    use zoneward_sectors::keys::zone_keys::ZoneSecret;

    use super::*;

    fn keys() -> ZoneKeys {
        ZoneKeys::derive(ZoneId([1; 16]), ZoneSecret::generate(1), 1)
    }

    /// Node `n` of three visits the note. Returns the addresses that it finds, and whether it wrote.
    fn visit(note: &mut Vec<u8>, keys: &ZoneKeys, n: u8, at: &str) -> (String, bool) {
        let others: Vec<_> = (1..=3).filter(|other| *other != n).map(|other| NodeId([other; 16])).collect();
        let (target, me, mut found) = (TargetId([7; 16]), NodeId([n; 16]), NodeAddresses::new());
        let next = NoteVisit { keys, target, me, addresses: &[at.into()], others: &others }.revise(note, &mut found);
        let wrote = next.unwrap().map(|next| *note = next).is_some();
        (found.into_values().flatten().collect::<Vec<_>>().join(" "), wrote)
    }

    #[test]
    fn a_node_writes_only_if_its_line_is_wrong_and_keeps_the_others() {
        let (keys, note) = (keys(), &mut b"damaged".to_vec());
        assert_eq!(visit(note, &keys, 1, "a:1"), (String::new(), true));
        assert_eq!(visit(note, &keys, 2, "b:1"), ("a:1".into(), true));
        assert_eq!(visit(note, &keys, 1, "a:1"), ("b:1".into(), false));
        assert_eq!(visit(note, &keys, 1, "a:2"), ("b:1".into(), true));
        assert_eq!(visit(note, &keys, 3, "c:1").0, "a:2 b:1");
    }

    #[test]
    fn a_node_without_the_newest_secret_is_found_and_reads_nothing_new() {
        let (old, note) = (keys(), &mut Vec::new());
        let mut secrets = old.secrets();
        secrets.put(ZoneSecret::generate(2)).unwrap();
        let new = ZoneKeys::derive(old.zone(), secrets, 2);
        visit(note, &new, 1, "a:1");
        assert_eq!(visit(note, &old, 2, "b:1").0, "");
        assert_eq!(visit(note, &new, 3, "c:1").0, "a:1 b:1");
    }

    #[test]
    fn lines_of_strangers_do_not_pile_up() {
        let (keys, note) = (keys(), &mut Vec::new());
        (1..200).for_each(|n| drop(visit(note, &keys, n, "a:1")));
        assert!(serde_json::from_slice::<Note>(note).unwrap().lines.len() <= MEMBERS_MAX);
        assert_eq!(visit(note, &keys, 1, "a:1"), ("a:1 a:1".into(), false));
    }
}
