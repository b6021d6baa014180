//! A recovery has only the owner's key, and the heads on the targets may be old, forged, or signed by a stolen node.
//! This module verifies a head, and decides which of two heads wins (`docs/dev/format.md` §8).
//!
//! The owner signs for the first voter of a generation: that is *the owner's approval*. When the voters change, a
//! majority of both the old and the new ones signs a head, the *handover*. Each head is signed by a majority of its
//! voters. So a chain of signatures leads from the owner to the head.
//!
//! A head with a broken chain is invalid. One without a chain needs one certified signature, and never overrules a head
//! that has a chain.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_consensus::force_quorum;
use zoneward_model::limits::{HANDOVERS_MAX, NODES_MAX};
use zoneward_model::membership::mandate::{Mandate, OF_A_NODE_MAX};
use zoneward_model::records::HeadPointer;
use zoneward_model::records::heads::{
    Electorate, FirstVoterVoucher, Handover, HeadSignature, SignatureMode, is_majority,
};
use zoneward_sectors::cert::NodeCertificate;
use zoneward_sectors::crypto::{sha256, verify_ed25519};
use zoneward_sectors::ids::{CheckpointId, CopyId, Digest, NodeId, SectorId, SourceId, TargetId, ZoneAlias, ZoneId};

/// The most signatures of a head that are checked. A zone has seven nodes at most.
const SIGNATURES_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PointerFile {
    pub format: u32,
    pub payload: String,
    pub signatures: Vec<HeadSignature>,
    /// The owner's statement and the voters' handovers since. `None`: the head has only its signatures.
    pub vouched: Option<SignatureChain>,
    /// Only without `vouched`. The state that the head names may be older than these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mandates: Vec<Mandate>,
    /// Only on a target with a backlog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<SignedTargetLag>,
}

/// The sources for which one target is behind its head.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TargetLag {
    pub alias: ZoneAlias,
    /// For each, the number of its newest complete checkpoint there, or 0.
    pub sources: BTreeMap<SourceId, u64>,
}

/// The exact text of a [`TargetLag`], signed by the node that published the head there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignedTargetLag {
    pub text: String,
    pub by: HeadSignature,
}

impl SignedTargetLag {
    /// The signed bytes. They are valid for one head only.
    pub fn message(payload: &str, text: &str) -> Vec<u8> {
        [b"zoneward/1 behind".as_slice(), &sha256(&[payload.as_bytes()]).0, text.as_bytes()].concat()
    }

    fn verified(&self, payload: &str, owner_sign_public: &[u8; 32]) -> Option<TargetLag> {
        signer_of(&Self::message(payload, &self.text), &self.by, owner_sign_public)?;
        serde_json::from_str(&self.text).ok()
    }
}

/// The chain of signatures from the owner to the voters of a head.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignatureChain {
    pub zone: ZoneId,
    pub generation: u32,
    pub node: NodeId,
    pub signature: String,
    pub handovers: Vec<Handover>,
}

impl SignatureChain {
    pub fn of(zone: ZoneId, word: &FirstVoterVoucher, handovers: &[Handover]) -> Self {
        let FirstVoterVoucher { generation, node, signature } = word.clone();
        Self { zone, generation, node, signature, handovers: handovers.to_vec() }
    }
}

/// Format 1 of `pointer.json`, with one signature.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Pointer1 {
    format: u32,
    payload: String,
    certificate: String,
    signature: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeadPayload {
    pub n: u64,
    pub previous: Digest,
    pub sector: SectorId,
    pub raw_id: Digest,
    pub copies: Vec<HeadCopy>,
    pub checkpoint: CheckpointId,
    pub time_ms: u64,
    /// The zone's generation and its voters. Heads of format 1 have neither.
    #[serde(default)]
    pub generation: u32,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub voters: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeadCopy {
    pub target: TargetId,
    pub copy: CopyId,
    pub header_hash: Digest,
}

/// A head signed by at least one node whose key the owner certified.
#[derive(Clone, Debug)]
pub struct SignedHead {
    /// A node that signed it.
    pub certificate: NodeCertificate,
    /// All nodes that signed it.
    pub signers: BTreeSet<NodeId>,
    /// The nodes that confirmed its content, without handing their vote over.
    pub seconds: BTreeSet<NodeId>,
    /// Not checked yet: that needs the roster.
    pub mandates: Vec<Mandate>,
    /// Its exact text.
    pub text: String,
    pub payload: HeadPayload,
    /// The voter handovers up to this head, if the owner's approval reaches it.
    pub standing: Option<VerifiedChain>,
    /// `None` unless it is validly signed, so that missing sectors count as damage.
    pub behind: Option<TargetLag>,
    /// SHA-256 of the whole `pointer.json`.
    file_hash: Digest,
}

/// A verified chain: the generation and the handovers by which the owner's approval reaches a head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedChain {
    pub generation: u32,
    /// Numbers and texts of the heads with which the voters changed.
    handovers: Vec<(u64, String)>,
}

/// The voters that the owner's approval leads to.
pub struct TrustedVoters {
    pub nodes: BTreeSet<NodeId>,
    pub standing: VerifiedChain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadComparison {
    Same,
    /// The other one is older.
    Older,
    /// The other one is newer.
    Newer,
    /// The other one was signed by nodes that had handed over before, or in a generation that the owner ended.
    Overruled,
    /// The reverse: the other one overrules this one.
    Overrules,
    /// Neither follows from the other.
    Forked,
    /// The owner's approval reaches this one, and not the other one, which is newer by its number.
    Unvouched,
}

impl SignedHead {
    pub fn pointer(&self) -> HeadPointer {
        HeadPointer { n: self.payload.n, hash: self.file_hash }
    }

    /// The hash by which the next head names this one.
    pub fn payload_hash(&self) -> Digest {
        sha256(&[self.text.as_bytes()])
    }

    pub fn against(&self, other: &SignedHead) -> HeadComparison {
        if self.text == other.text {
            return HeadComparison::Same;
        }
        let by_number = match other.payload.n.cmp(&self.payload.n) {
            Ordering::Less => HeadComparison::Older,
            Ordering::Equal => HeadComparison::Forked,
            Ordering::Greater => HeadComparison::Newer,
        };
        match (&self.standing, &other.standing) {
            (None, None) => by_number,
            (Some(_), None) if by_number == HeadComparison::Older => HeadComparison::Older,
            (Some(_), None) => HeadComparison::Unvouched,
            (None, Some(_)) if by_number == HeadComparison::Newer => HeadComparison::Newer,
            // An owner-approved head wins. The comparison in the other direction reports that.
            (None, Some(_)) => HeadComparison::Overrules,
            (Some(mine), Some(theirs)) => mine.against(theirs, (self.payload.n, other.payload.n), by_number),
        }
    }
}

impl VerifiedChain {
    /// The generation, and the number of handovers in it.
    pub fn progress(&self) -> (u32, usize) {
        (self.generation, self.handovers.len())
    }

    /// True if the owner's approval reached `later` through this chain, or began a later generation.
    pub fn leads_to(&self, later: &Self) -> bool {
        let is_continued = self.generation == later.generation && later.handovers.starts_with(&self.handovers);
        is_continued || self.generation < later.generation
    }

    fn against(&self, other: &Self, (mine, theirs): (u64, u64), by_number: HeadComparison) -> HeadComparison {
        match other.generation.cmp(&self.generation) {
            Ordering::Less if theirs >= mine => return HeadComparison::Overruled,
            Ordering::Less => return HeadComparison::Older,
            Ordering::Greater if mine >= theirs => return HeadComparison::Overrules,
            Ordering::Greater => return HeadComparison::Newer,
            Ordering::Equal => {}
        }
        if self.handovers.iter().zip(&other.handovers).any(|(a, b)| a != b) {
            return HeadComparison::Forked;
        }
        if other.had_handed_over(theirs, self) {
            HeadComparison::Overruled
        } else if self.had_handed_over(mine, other) {
            HeadComparison::Overrules
        } else {
            by_number
        }
    }

    /// Whether this chain's last voters had handed over by head `n`, as a longer chain shows.
    fn had_handed_over(&self, n: u64, longer: &Self) -> bool {
        match longer.handovers.get(self.handovers.len()) {
            Some((handover_n, _)) => n >= *handover_n,
            None => false,
        }
    }
}

/// Parses and verifies a `pointer.json`. `None` if it is damaged or forged.
pub fn signed_head(bytes: &[u8], owner_sign_public: &[u8; 32]) -> Option<SignedHead> {
    let pointer = match serde_json::from_slice::<PointerFile>(bytes) {
        Ok(pointer) if pointer.format == 2 => pointer,
        Ok(_) => return None,
        Err(_) => {
            let old: Pointer1 = serde_json::from_slice(bytes).ok()?;
            if old.format != 1 {
                return None;
            }
            let signatures = vec![HeadSignature { certificate: old.certificate, signature: old.signature }];
            PointerFile {
                format: 2,
                payload: old.payload,
                signatures,
                vouched: None,
                mandates: Vec::new(),
                behind: None,
            }
        }
    };
    let signed = signed_by(SignatureMode::Full, &pointer.payload, &pointer.signatures, owner_sign_public);
    let certificate = signed.first()?.clone();
    let payload: HeadPayload = serde_json::from_str(&pointer.payload).ok()?;
    let signers: BTreeSet<NodeId> = signed.iter().map(|c| c.node).collect();
    let standing = match &pointer.vouched {
        // A head whose chain does not lead to the owner is invalid.
        Some(chain) => Some(standing(chain, &payload, &signers, owner_sign_public)?),
        None => None,
    };
    let seconds = signed_by(SignatureMode::Second, &pointer.payload, &pointer.signatures, owner_sign_public);
    let seconds = seconds.iter().map(|c| c.node).collect();
    let mandates = pointer.mandates.into_iter().take(NODES_MAX * OF_A_NODE_MAX).collect();
    let behind = pointer.behind.and_then(|signed| signed.verified(&pointer.payload, owner_sign_public));
    let text = pointer.payload;
    let file_hash = sha256(&[bytes]);
    Some(SignedHead { certificate, signers, seconds, mandates, text, payload, standing, behind, file_hash })
}

/// The certified nodes whose signature of a head is valid.
fn signed_by(
    how: SignatureMode,
    payload: &str,
    signatures: &[HeadSignature],
    owner_sign_public: &[u8; 32],
) -> Vec<NodeCertificate> {
    let message = how.message(payload);
    signatures.iter().take(SIGNATURES_MAX).filter_map(|s| signer_of(&message, s, owner_sign_public)).collect()
}

/// The certificate of the signer, if the owner issued it and the signature is valid.
fn signer_of(message: &[u8], signed: &HeadSignature, owner_sign_public: &[u8; 32]) -> Option<NodeCertificate> {
    let certificate = NodeCertificate::parse(&STANDARD.decode(&signed.certificate).ok()?).ok()?;
    certificate.verify(owner_sign_public).ok()?;
    let signature = STANDARD.decode(&signed.signature).ok()?;
    if !verify_ed25519(&certificate.public_key, message, &signature) {
        return None;
    }
    Some(certificate)
}

/// Follows the voters from the owner's approval to a head.
fn standing(
    chain: &SignatureChain,
    head: &HeadPayload,
    signers: &BTreeSet<NodeId>,
    owner_sign_public: &[u8; 32],
) -> Option<VerifiedChain> {
    let TrustedVoters { nodes, standing } = follow(chain, owner_sign_public)?;
    let last_handover = standing.handovers.last().map_or(0, |(n, _)| *n);
    let follows_chain = head.generation == chain.generation && head.n >= last_handover && head.voters == nodes;
    if !follows_chain || !is_majority(&nodes, signers) {
        return None;
    }
    Some(standing)
}

/// Follows the voters from the owner's approval through all handovers.
pub fn follow(chain: &SignatureChain, owner_sign_public: &[u8; 32]) -> Option<TrustedVoters> {
    let word = force_quorum::message(chain.zone, chain.generation, chain.node);
    let signature = STANDARD.decode(&chain.signature).ok()?;
    if !verify_ed25519(owner_sign_public, &word, &signature) || chain.handovers.len() > HANDOVERS_MAX {
        return None;
    }
    let mut voters = BTreeSet::from([chain.node]);
    let mut handovers = Vec::new();
    let mut last_n = 0;
    for handover in &chain.handovers {
        let next = Electorate::of(&handover.payload)?;
        if next.generation != chain.generation || next.n <= last_n {
            return None;
        }
        let signed = signed_by(SignatureMode::Full, &handover.payload, &handover.signatures, owner_sign_public);
        let signers: BTreeSet<NodeId> = signed.iter().map(|c| c.node).collect();
        if !is_majority(&voters, &signers) || !is_majority(&next.voters, &signers) {
            return None;
        }
        last_n = next.n;
        voters = next.voters;
        handovers.push((last_n, handover.payload.clone()));
    }
    Some(TrustedVoters { nodes: voters, standing: VerifiedChain { generation: chain.generation, handovers } })
}

#[cfg(test)]
mod tests;
