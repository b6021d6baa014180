//! Failures as programs read them: RFC 9457, with the fields `result_code` and `result_message` beside its own.

use actix_web::http::StatusCode;
use actix_web::http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER};
use actix_web::{HttpResponse, ResponseError};
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_ops::errors::{Failure, RequestFault, table};
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::util::log::chain;

use crate::api::Api;

/// The media type of every failure.
pub const PROBLEM: &str = "application/problem+json";

/// What is wrong with one part of a request.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct FieldError {
    /// JSON Pointer into the body, or the name of a parameter or header.
    pub pointer: String,
    #[schema(value_type = String)]
    pub detail: Text,
}

/// A failure as it is sent.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Problem)]
pub struct ProblemBody {
    /// `urn:zoneward:error:ZW-nnnn`: `zoneward explain` explains each.
    #[serde(rename = "type")]
    pub kind: String,
    #[schema(value_type = String)]
    pub title: Text,
    pub status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub detail: Option<Text>,
    pub instance: String,
    /// The number in `type`.
    pub result_code: u16,
    #[schema(value_type = String)]
    pub result_message: Text,
    /// Also in the header `X-Request-Id`.
    pub request_id: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldError>,
}

/// Why a request was not served.
#[derive(Clone, Debug)]
pub struct Problem {
    pub status: StatusCode,
    pub failure: Box<Failure>,
    pub errors: Vec<FieldError>,
    pub retry_after_s: Option<u64>,
    pub allow: Option<String>,
}

impl From<Failure> for Problem {
    /// With the status that the table of errors has for it.
    fn from(failure: Failure) -> Self {
        Self::new(status_of(&failure).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), failure)
    }
}

fn status_of(failure: &Failure) -> Option<StatusCode> {
    StatusCode::from_u16(table::row(failure.code)?.http_status?).ok()
}

impl Problem {
    /// For a failure whose status depends on the route.
    pub fn new(status: StatusCode, failure: Failure) -> Self {
        Self { status, failure: Box::new(failure), errors: Vec::new(), retry_after_s: None, allow: None }
    }

    /// Names the part of the request that is wrong.
    pub fn at(mut self, pointer: impl Into<String>, detail: impl Into<Text>) -> Self {
        self.errors.push(FieldError { pointer: pointer.into(), detail: detail.into() });
        self
    }

    pub fn retry_after(mut self, seconds: u64) -> Self {
        self.retry_after_s = Some(seconds);
        self
    }

    pub fn malformed(why: impl Into<Text>) -> Self {
        Self::from(Failure::new(table::BAD_REQUEST, "the request is malformed").why(why))
    }

    pub fn unauthorized(why: &'static str) -> Self {
        Self::from(
            Failure::new(table::TOKEN_NEEDED, "a valid token is needed")
                .why(why)
                .help("Authorization: Bearer zwt_…; zoneward token create makes one"),
        )
    }

    pub fn forbidden(scope: &str) -> Self {
        Self::from(
            Failure::new(table::SCOPE_MISSING, "the token does not permit this").why(t!("it lacks the scope {scope}")),
        )
    }

    pub fn not_found(what: &Text) -> Self {
        Self::from(Failure::new(table::NO_SUCH_RESOURCE, "there is no such resource").why(what))
    }

    pub fn method(allow: String) -> Self {
        let failure =
            Failure::new(table::METHOD_NOT_ALLOWED, "the method is not allowed here").why(t!("allowed: {allow}"));
        Self { allow: Some(allow), ..Self::from(failure) }
    }

    pub fn conflict(why: impl Into<Text>) -> Self {
        Self::from(Failure::new(table::CONFLICT, "the request conflicts with the zone's state").why(why))
    }

    pub fn stale() -> Self {
        Self::from(
            Failure::new(table::STALE_ETAG, "the resource has changed since you read it")
                .help("read it again, and send the new ETag as If-Match"),
        )
    }

    pub fn too_large(max: usize) -> Self {
        Self::from(
            Failure::new(table::BODY_TOO_LONG, "the request body is too large")
                .why(t!("at most {max} bytes are accepted")),
        )
    }

    pub fn late(seconds: u64) -> Self {
        let failure = Failure::new(table::BODY_TOO_LATE, "the body did not arrive in time")
            .why(t!("the complete body must arrive within {seconds} s"))
            .help("check Content-Length, and send the request again");
        Self::from(failure)
    }

    pub fn media_type() -> Self {
        Self::from(
            Failure::new(table::BAD_MEDIA_TYPE, "the body's media type is not supported")
                .why("only application/json is accepted"),
        )
    }

    /// The request is well-formed, but a value is invalid.
    pub fn value(pointer: &str, detail: impl Into<Text>) -> Self {
        Self::from(Failure::new(table::BAD_VALUE, "a value is not valid")).at(pointer, detail)
    }

    pub fn unseen() -> Self {
        Self::from(
            Failure::new(table::IF_MATCH_NEEDED, "If-Match is needed")
                .why("a change must name the version that it is based on, so that it cannot undo another change")
                .help("read the resource and send its ETag"),
        )
    }

    pub fn too_many(why: &Text, seconds: u64) -> Self {
        Self::from(
            Failure::new(table::TOO_MANY_REQUESTS, "too many requests")
                .why(why)
                .help("wait for the time given in the Retry-After header"),
        )
        .retry_after(seconds)
    }

    pub fn headers(max: usize) -> Self {
        Self::from(
            Failure::new(table::HEADERS_TOO_LONG, "the headers are too long")
                .why(t!("at most {max} bytes are accepted")),
        )
    }

    pub fn host() -> Self {
        Self::from(
            Failure::new(table::WRONG_HOST, "the request is addressed to an unknown host")
                .why(
                    "the Host header must be localhost or an IP address, because a domain that someone else \
                     controls could direct a browser here",
                )
                .help("have your reverse proxy set Host to localhost, or allow the name: zoneward up --host NAME"),
        )
    }

    pub fn behind(min: u64) -> Self {
        Self::from(
            Failure::new(table::NODE_BEHIND, "this node does not have that revision yet")
                .why(t!("revision {min} was requested")),
        )
        .retry_after(1)
    }

    pub fn key_reused() -> Self {
        Self::from(Failure::new(table::IDEMPOTENCY_KEY_REUSED, "the Idempotency-Key was used for another request"))
            .at("Idempotency-Key", "a new request needs a new key")
    }

    /// Only the owner may do this, and not here.
    pub fn owner(why: &Text, command: &Text) -> Self {
        let failure = Failure::new(table::OWNER_NEEDED, "only the owner may do this")
            .why(why)
            .help(t!("run on a node: {command}; the owner's key is never sent over HTTP"));
        Self::from(failure)
    }

    /// An internal server error.
    pub fn internal(why: impl Into<Text>) -> Self {
        Self::from(Failure::new(table::API_INTERNAL, "the node could not handle the request").why(why))
    }

    pub fn of_failure(api: &Api, mut failure: Failure) -> Self {
        let outside = |text: &Text| api.outside(text);
        match failure.fault.take().map(|fault| *fault) {
            Some(RequestFault::Value(field)) => Self::value(&field.name, outside(&field.detail)),
            Some(RequestFault::Field(name)) => {
                let what = outside(&failure.what);
                let why = failure.why.as_ref().map(outside);
                let detail = why.clone().unwrap_or_else(|| what.clone());
                // The advice is about options of the command line, so it is left out.
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, Failure { what, why, help: None, ..failure })
                    .at(name, detail)
            }
            Some(RequestFault::Conflict { why, field: None }) => Self::conflict(outside(&why)),
            Some(RequestFault::Conflict { why, field: Some(field) }) => {
                Self::conflict(outside(&why)).at(field.name, outside(&field.detail))
            }
            Some(RequestFault::Missing(why)) => Self::not_found(&why),
            Some(RequestFault::Owner { why, command }) => Self::owner(&why, &command),
            Some(RequestFault::Zone(e)) => Self::of_zone(api, &e),
            None if status_of(&failure).is_some() => {
                Self::from(Failure { what: outside(&failure.what), why: failure.why.as_ref().map(outside), ..failure })
            }
            None => Self::internal(outside(&Text::join([failure.what].into_iter().chain(failure.why), ": "))),
        }
    }

    pub fn of_zone(api: &Api, e: &ZoneError) -> Self {
        match e {
            ZoneError::Command(e) => Self::of_command(e),
            ZoneError::Interrupted => Self::of_command(&CommandError::Unknown),
            ZoneError::LeaseEnded => {
                Self::of_command(&CommandError::Refused { code: RefusalCode::Lease, text: Text::of(e) })
            }
            e => Self::internal(api.outside(&chain(e))),
        }
    }

    /// A command that the zone rejected.
    pub fn of_command(e: &CommandError) -> Self {
        let text = chain(e);
        match e {
            CommandError::Refused { code, .. } => match code {
                RefusalCode::Differs => Self::stale(),
                RefusalCode::Owner => Self::owner(&text, &t!("the command of the same name, with --owner")),
                RefusalCode::Unknown => Self { status: StatusCode::NOT_FOUND, ..Self::refused(text) },
                RefusalCode::Range => Self { status: StatusCode::UNPROCESSABLE_ENTITY, ..Self::refused(text) },
                RefusalCode::Maintenance => Self::from(zoneward_ops::errors::convert::in_maintenance(text)),
                RefusalCode::Member => Self::from(
                    Failure::new(
                        table::NOT_A_MEMBER,
                        "a witness or a removed node cannot make changes: send the request to another node",
                    )
                    .why(text),
                ),
                RefusalCode::Upgrade => Self::unavailable(zoneward_ops::errors::convert::awaits_upgrade()),
                _ => Self::refused(text),
            },
            CommandError::NoLeader => {
                Self::unavailable(Failure::new(table::NO_LEADER, "no leader was found").why(text))
            }
            CommandError::NoMajority { sent, .. } => {
                Self::unavailable(zoneward_ops::errors::convert::no_majority(text, *sent))
            }
            CommandError::Unknown => Self::unavailable(
                Failure::new(table::OUTCOME_UNKNOWN, "no response from a quorum of the zone's nodes").why(text),
            ),
            CommandError::Busy | CommandError::Decode(_) | CommandError::Stopped(_) => Self::unavailable(
                Failure::new(table::COMMAND_NOT_DELIVERED, "the command could not be delivered to the zone").why(text),
            ),
        }
    }

    fn refused(text: Text) -> Self {
        Self::from(Failure::new(table::CHANGE_REFUSED, "the zone rejected the change").why(text))
    }

    fn unavailable(failure: Failure) -> Self {
        Self::from(failure).retry_after(2)
    }

    /// Any error of the server's own kind.
    pub fn of(e: &actix_web::Error) -> Self {
        if let Some(p) = e.as_error::<Self>() {
            return p.clone();
        }
        match e.as_response_error().status_code() {
            StatusCode::NOT_FOUND => Self::not_found(&t!("nothing is served here")),
            StatusCode::PAYLOAD_TOO_LARGE => Self::too_large(crate::api::BODY_LEN_MAX),
            StatusCode::UNSUPPORTED_MEDIA_TYPE => Self::media_type(),
            s if s.is_client_error() => Self { status: s, ..Self::malformed(Text::of(e)) },
            // Internal errors are not shown to clients.
            _ => Self::internal("see the node's log for details"),
        }
    }

    /// The answer to a request.
    pub fn response(&self, instance: &str, request_id: &str) -> HttpResponse {
        let detail = [&self.failure.why, &self.failure.help].into_iter().flatten().cloned().collect::<Vec<_>>();
        let body = ProblemBody {
            kind: format!("urn:zoneward:error:ZW-{}", self.failure.code),
            title: self.failure.what.clone(),
            status: self.status.as_u16(),
            detail: (!detail.is_empty()).then(|| Text::join(detail.iter(), "; ")),
            instance: instance.to_owned(),
            result_code: self.failure.code,
            result_message: self.failure.what.clone(),
            request_id: request_id.to_owned(),
            errors: self.errors.clone(),
        };
        let mut answer = HttpResponse::build(self.status);
        answer.insert_header((CONTENT_TYPE, PROBLEM));
        if let Some(s) = self.retry_after_s {
            answer.insert_header((RETRY_AFTER, s.to_string()));
        }
        if let Some(a) = &self.allow {
            answer.insert_header((ALLOW, a.as_str()));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            answer.insert_header(("WWW-Authenticate", "Bearer realm=\"zoneward\""));
        }
        // Serialization cannot fail, and without a body the status still says what matters.
        answer.body(serde_json::to_vec(&body).unwrap_or_default())
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.failure.fmt(f)
    }
}

impl ResponseError for Problem {
    fn status_code(&self) -> StatusCode {
        self.status
    }

    fn error_response(&self) -> HttpResponse {
        self.response("", "")
    }
}
