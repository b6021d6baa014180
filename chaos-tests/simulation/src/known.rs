//! The faults that are known and not fixed yet. A run goes on after one, and passes. Remove each with its fix.

use crate::oracle::Circumstance::{self, *};
use crate::oracle::Failure;
use crate::oracle::Symptom::{self, *};

pub struct KnownFault {
    pub name: &'static str,
    pub symptoms: &'static [Symptom],
    /// It explains a failure only if all of these hold.
    pub circumstances: &'static [Circumstance],
}

pub const ALL: &[KnownFault] = &[
    KnownFault { name: "rollback-deletes-excluded", symptoms: &[LiveDataLost], circumstances: &[RulesChanged] },
    KnownFault {
        name: "patterns-change-the-past",
        symptoms: &[FileMissing, FileExtra],
        circumstances: &[Nested, RulesChanged],
    },
    KnownFault { name: "move-changes-the-past", symptoms: &[FileMissing, FileExtra], circumstances: &[Moved] },
    KnownFault { name: "time-zones-differ", symptoms: &[KeptVersionForgotten], circumstances: &[SeveralTimeZones] },
    KnownFault {
        name: "prune-never-catches-up",
        symptoms: &[StoredTwice, UnusedDataStays, WorkUnfinished],
        circumstances: &[Rotation, Image],
    },
    KnownFault {
        name: "recovery-point-stays",
        symptoms: &[UnusedDataStays],
        circumstances: &[Rotation, RecoveryPoint],
    },
    KnownFault { name: "erasure-takes-other-link", symptoms: &[FileMissing], circumstances: &[LinkErased, WriteOnly] },
    KnownFault {
        name: "sealed-data-is-dropped",
        symptoms: &[SealedDeleted, SealedSentAgain],
        circumstances: &[Abandoned],
    },
];

/// The name of the known fault that explains a failure.
pub fn of(failure: &Failure) -> Option<&'static str> {
    let explains = |known: &&KnownFault| {
        known.symptoms.contains(&failure.symptom)
            && known.circumstances.iter().all(|it| failure.circumstances.contains(it))
    };
    ALL.iter().find(explains).map(|known| known.name)
}
