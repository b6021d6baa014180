//! Why a request was refused, as problem details (RFC 9457).

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, HttpResponseBuilder, ResponseError};
use tracing::{debug, error};
use zoneward_base::log_throttle::{LogThrottle, count};
use zoneward_base::message::Text;

use super::trusted_time::wall_ms;
use crate::errors::TargetError;
use crate::protocol::{PROBLEM, ProblemCode, ServerProblem, UPLOAD_OFFSET};

const FULL: &str = "the disk is full";
const FAILED: &str = "the server's store failed";

/// A refusal with what the adapter needs to name it.
#[derive(Clone, Debug)]
pub(crate) struct ServerRefusal {
    pub code: ProblemCode,
    pub title: Text,
    pub expected_offset: Option<u64>,
    pub provided_offset: Option<u64>,
    pub limit: Option<u64>,
    pub locked_s: Option<u64>,
}

impl ServerRefusal {
    pub fn new(code: ProblemCode, title: impl Into<Text>) -> Self {
        let title = title.into();
        Self { code, title, expected_offset: None, provided_offset: None, limit: None, locked_s: None }
    }

    pub fn offset(expected: u64, provided: u64) -> Self {
        let mut r = Self::new(ProblemCode::MismatchingOffset, "the offset does not match the end of the sector");
        (r.expected_offset, r.provided_offset) = (Some(expected), Some(provided));
        r
    }

    pub fn from_io(e: &std::io::Error) -> Self {
        match e.raw_os_error().map(rustix::io::Errno::from_raw_os_error) {
            Some(rustix::io::Errno::NOSPC | rustix::io::Errno::DQUOT) => Self::of_store(ProblemCode::Full, FULL, e),
            _ => Self::of_store(ProblemCode::Store, FAILED, e),
        }
    }

    /// The server's own problem. Its text may name paths of this machine: only the log has it.
    fn of_store(code: ProblemCode, title: &'static str, e: &dyn fmt::Display) -> Self {
        static SAID: LogThrottle = LogThrottle::new();
        let error = Text::of(e);
        debug!(%error, "{title}");
        if let Some(more) = SAID.say("store", title, wall_ms()) {
            error!(%error, more = count(more), "{title}");
        }
        Self::new(code, title)
    }
}

impl fmt::Display for ServerRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.title.fmt(f)
    }
}

impl From<TargetError> for ServerRefusal {
    fn from(e: TargetError) -> Self {
        match e {
            TargetError::NotFound { .. } => Self::new(ProblemCode::NotFound, "it is not on this server"),
            TargetError::WrongLength { expected, found, .. } => Self::offset(found, expected),
            TargetError::Busy { .. } => Self::new(ProblemCode::Busy, "another writer holds it"),
            e @ TargetError::Full { .. } => Self::of_store(ProblemCode::Full, FULL, &e),
            TargetError::Foreign { .. } => Self::new(ProblemCode::Foreign, "an unexpected item exists at its path"),
            TargetError::TooLarge { limit, .. } => {
                let mut r = Self::new(ProblemCode::TooLarge, "it is longer than the limit");
                r.limit = Some(limit);
                r
            }
            TargetError::Locked { left_s, .. } => {
                let mut r = Self::new(
                    ProblemCode::Locked,
                    "it was replaced too often, and its previous versions are still retained",
                );
                r.locked_s = Some(left_s);
                r
            }
            e @ TargetError::Unplugged { .. } => {
                Self::of_store(ProblemCode::Away, "the server's disk is not available", &e)
            }
            TargetError::Poisoned { .. } => Self::new(ProblemCode::NotHeld, "an earlier write failed: start again"),
            e => Self::of_store(ProblemCode::Store, FAILED, &e),
        }
    }
}

impl ResponseError for ServerRefusal {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn error_response(&self) -> HttpResponse {
        let status = self.status_code();
        let kind = match self.code {
            ProblemCode::MismatchingOffset => {
                "https://iana.org/assignments/http-problem-types#mismatching-upload-offset"
            }
            _ => "about:blank",
        };
        let problem = ServerProblem {
            kind: kind.to_owned(),
            title: self.title.clone(),
            status: status.as_u16(),
            code: self.code,
            expected_offset: self.expected_offset,
            provided_offset: self.provided_offset,
            limit: self.limit,
            locked_s: self.locked_s,
        };
        let mut response = HttpResponseBuilder::new(status);
        response.content_type(PROBLEM).insert_header(("cache-control", "no-store"));
        if let Some(at) = self.expected_offset {
            response.insert_header((UPLOAD_OFFSET, at.to_string()));
        }
        if self.code == ProblemCode::Unauthorized {
            response.insert_header(("www-authenticate", "Bearer"));
        }
        response.body(serde_json::to_string(&problem).unwrap_or_default())
    }
}
