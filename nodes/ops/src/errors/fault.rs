//! The part of a request that a [`Failure`] is about. The command line shows only the failure's own number and texts.
//! The REST API chooses its status, number and pointer by the fault.

use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::{Refusal, RefusalCode};
use zoneward_zone::errors::{CommandError, ZoneError};

use super::Failure;

/// A field of a request, as the REST API names it, and why its value is refused.
#[derive(Clone, Debug)]
pub struct RefusedField {
    /// A JSON Pointer into the body, or the name of a parameter.
    pub name: String,
    pub detail: Text,
}

#[derive(Clone, Debug)]
pub enum RequestFault {
    /// A value is not valid.
    Value(RefusedField),
    /// The value of this field is not valid, and the failure's own number and texts say why.
    Field(String),
    /// The request conflicts with the zone's state.
    Conflict { why: Text, field: Option<RefusedField> },
    /// The request is about a record that does not exist.
    Missing(Text),
    /// Only the owner may do this, by running `command`.
    Owner { why: Text, command: Text },
    /// The request was valid, and the zone failed or refused.
    Zone(Arc<ZoneError>),
}

impl Failure {
    /// The zone's own refusal of a value, for an operation that checks the value first in order to name its field.
    pub(crate) fn out_of_range(subject: &'static str) -> Self {
        let refusal = Refusal::Range(subject);
        ZoneError::from(CommandError::Refused { code: refusal.code(), text: Text::of(&refusal) }).into()
    }

    /// The kind of refusal, if the zone refused a command.
    pub(crate) fn refusal(&self) -> Option<RefusalCode> {
        match self.fault.as_deref()? {
            RequestFault::Zone(e) => e.refusal(),
            _ => None,
        }
    }

    pub fn at(self, field: impl Into<String>, detail: impl Into<Text>) -> Self {
        self.with_fault(RequestFault::Value(RefusedField { name: field.into(), detail: detail.into() }))
    }

    pub fn in_field(self, field: impl Into<String>) -> Self {
        self.with_fault(RequestFault::Field(field.into()))
    }

    pub fn conflict(self, why: impl Into<Text>) -> Self {
        self.with_fault(RequestFault::Conflict { why: why.into(), field: None })
    }

    /// Like [`Self::conflict`], and names the field.
    pub fn conflict_at(self, why: impl Into<Text>, field: impl Into<String>, detail: impl Into<Text>) -> Self {
        let field = Some(RefusedField { name: field.into(), detail: detail.into() });
        self.with_fault(RequestFault::Conflict { why: why.into(), field })
    }

    pub fn missing(self, why: impl Into<Text>) -> Self {
        self.with_fault(RequestFault::Missing(why.into()))
    }

    pub fn for_owner(self, why: impl Into<Text>, command: impl Into<Text>) -> Self {
        self.with_fault(RequestFault::Owner { why: why.into(), command: command.into() })
    }

    pub(super) fn with_fault(self, fault: RequestFault) -> Self {
        Self { fault: Some(Box::new(fault)), ..self }
    }
}

/// Marks a failure as a conflict with the zone's state, explained by the sentences that it has so far.
pub(crate) fn as_conflict(failure: Failure) -> Failure {
    let sentences = [Some(&failure.what), failure.why.as_ref(), failure.help.as_ref()];
    let why = Text::join(sentences.into_iter().flatten().cloned(), ": ");
    failure.conflict(why)
}
