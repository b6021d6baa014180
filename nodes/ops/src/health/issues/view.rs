//! A problem as JSON, the same for `status`, `doctor` and the REST API.

use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;
use zoneward_base::message::Text;

use super::{HealthIssue, Severity, Subject, sentences};
use crate::text::units::utc_time;

/// A problem. docs/dev/troubles.md lists the kinds and their facts.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Trouble)]
pub struct TroubleView {
    /// Stays the same while the problem lasts, on every node.
    pub key: String,
    pub kind: &'static str,
    #[schema(value_type = Object)]
    pub facts: Value,
    pub severity: Severity,
    pub subject: Subject,
    /// The id of the source, target or node. Only the REST API gives it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject_id: Option<String>,
    /// When it began, if that is recorded.
    #[schema(format = DateTime)]
    pub since: Option<String>,
    /// The key of the problem that explains this one.
    pub because: Option<String>,
    /// A sentence in English. Its wording may change.
    pub text: String,
    pub commands: Vec<String>,
    /// The node on which to run the first command; `null` means any.
    pub device: Option<String>,
    /// For sentences in other languages.
    #[serde(skip)]
    pub trouble: HealthIssue,
}

impl From<&HealthIssue> for TroubleView {
    fn from(t: &HealthIssue) -> Self {
        Self {
            key: t.key.clone(),
            kind: t.kind.name(),
            facts: t.kind.facts(),
            severity: t.severity,
            subject: t.subject.clone(),
            since: t.since_ms.map(utc_time),
            because: t.because.clone(),
            text: sentences::text(t).to_string(),
            commands: t.commands().iter().map(Text::to_string).collect(),
            device: t.device.clone(),
            subject_id: None,
            trouble: t.clone(),
        }
    }
}
