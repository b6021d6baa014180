//! A command as the log holds it. It may come from a newer release, and be unknown to this one.
//!
//! So the command's JSON stays opaque until it is applied, and the entry names the feature level that it needs.
//! Decoding fails on a higher level or an unknown field: skipping either would give this node another state than the
//! others.

use serde::{Deserialize, Serialize};
use zoneward_base::ids::NodeId;
use zoneward_base::message::{Text, in_english, in_full, messages};

use super::{BASE_LEVEL, Command, LEVEL};
use crate::limits::COMMAND_LEN_MAX;
use crate::records::State;

/// A command in the log. Its body stays opaque until it is applied.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommandEntry {
    pub level: u32,
    pub time_ms: u64,
    pub node: NodeId,
    pub body: Box<serde_json::value::RawValue>,
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error(
        "a consensus log entry has feature level {0}, but this zoneward supports up to {LEVEL}: use a newer version"
    )]
    Level(u32),
    #[error("cannot parse a consensus log entry: {0}: is this zoneward older than the one that wrote it?")]
    Body(Text),
    #[error("a command of {0} bytes is longer than the limit of {COMMAND_LEN_MAX}")]
    TooLong(usize),
}

impl State {
    /// Serializes something that any node of the zone may read. Its messages are written in full from level 6 on,
    /// because release 0.5.0 reads only their English.
    pub fn for_all_nodes<T>(&self, write: impl FnOnce() -> T) -> T {
        if self.feature_level() > BASE_LEVEL { in_full(write) } else { in_english(write) }
    }
}

impl CommandEntry {
    /// An entry for a zone in this state, which keeps its messages translatable if it can.
    pub fn for_zone(state: &State, time_ms: u64, node: NodeId, command: &Command) -> Result<Self, DecodeError> {
        state.for_all_nodes(|| Self::new(time_ms, node, command))
    }

    pub fn new(time_ms: u64, node: NodeId, command: &Command) -> Result<Self, DecodeError> {
        let text = in_english(|| serde_json::to_string(command)).map_err(|e| DecodeError::Body(Text::of(&e)))?;
        if text.len() > COMMAND_LEN_MAX {
            return Err(DecodeError::TooLong(text.len()));
        }
        let body = serde_json::value::RawValue::from_string(text).map_err(|e| DecodeError::Body(Text::of(&e)))?;
        Ok(Self { level: command.level(), time_ms, node, body })
    }

    pub fn command(&self) -> Result<Command, DecodeError> {
        if self.level > LEVEL {
            return Err(DecodeError::Level(self.level));
        }
        serde_json::from_str(self.body.get()).map_err(|e| DecodeError::Body(Text::of(&e)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    fn entry(level: u32, body: &str) -> CommandEntry {
        let body = serde_json::value::RawValue::from_string(body.to_owned()).unwrap();
        CommandEntry { level, time_ms: 1, node: samples::node(), body }
    }

    #[test]
    fn every_command_is_decoded_from_its_entry_unchanged() {
        let more = [Command::WipeNode { node: samples::node() }, Command::Wiped {}];
        for command in samples::story().into_iter().chain(more) {
            let bytes = serde_json::to_vec(&CommandEntry::new(5, samples::node(), &command).unwrap()).unwrap();
            let entry: CommandEntry = serde_json::from_slice(&bytes).unwrap();
            let level = if matches!(command, Command::Upgrade { .. }) { LEVEL } else { BASE_LEVEL };
            assert_eq!((entry.level, entry.time_ms, entry.node), (level, 5, samples::node()));
            assert_eq!(entry.command().unwrap(), command);
        }
    }

    #[test]
    fn a_message_is_stored_in_full_from_level_6_on() {
        let mut state = samples::state_after(&samples::begin());
        let command = Command::SetMaintenance { reason: Some(t!("a rollback to checkpoint {}", 7)) };
        for level in [BASE_LEVEL, LEVEL] {
            state.zone.as_mut().unwrap().feature_level = level;
            let entry = CommandEntry::for_zone(&state, 1, samples::node(), &command).unwrap();
            let body: serde_json::Value = serde_json::from_str(entry.body.get()).unwrap();
            assert_eq!(body["reason"].is_string(), level == BASE_LEVEL, "{body}");
            assert_eq!(entry.command().unwrap(), command);
        }
    }

    #[test]
    fn the_state_on_targets_has_only_english_messages() {
        let mut state = samples::state_after(&samples::begin());
        samples::all_done(
            &mut state,
            &[Command::SetMaintenance { reason: Some(t!("a rollback to checkpoint {}", 7)) }],
        );
        let mut exported = Vec::new();
        crate::records::export::export_state(&state, &mut exported).unwrap();
        assert!(String::from_utf8(exported).unwrap().contains(r#""reason":"a rollback to checkpoint 7""#));
        assert!(serde_json::to_string(&state).unwrap().contains("a rollback to checkpoint {0}"));
    }

    #[test]
    fn unknown_commands_fields_and_levels_are_errors() {
        let body = r#"{"kind":"abandon_checkpoint","checkpoint":"00000000000000000000000000000001"}"#;
        assert!(entry(LEVEL, body).command().is_ok());
        assert!(matches!(entry(LEVEL + 1, body).command(), Err(DecodeError::Level(l)) if l == LEVEL + 1));
        for bad in [
            r#"{"kind":"invent_wheel"}"#,
            r#"{}"#,
            "null",
            r#"{"kind":"abandon_checkpoint","checkpoint":"1"}"#,
            r#"{"kind":"abandon_checkpoint","checkpoint":"00000000000000000000000000000001","more":1}"#,
        ] {
            assert!(matches!(entry(LEVEL, bad).command(), Err(DecodeError::Body(_))), "{bad}");
        }
    }

    #[test]
    fn a_command_over_the_length_limit_is_refused() {
        let name = "x".repeat(COMMAND_LEN_MAX);
        let command = Command::SetZone { name: Some(name), sector_min_log2: None, zstd_level: None };
        assert!(matches!(CommandEntry::new(1, samples::node(), &command), Err(DecodeError::TooLong(_))));
    }
}
