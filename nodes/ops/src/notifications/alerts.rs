//! Alerts: notifies people of the [problems](crate::health::issues), once per zone.
//!
//! A round has two pure steps. [`tracking`] records the problems in the state, and [`delivery`] finds what is due for
//! each channel. [`changes`] of settings are cases too. No message is queued: an undelivered one is rebuilt from the
//! state. [`Notifier`] runs the rounds of a daemon, and [`ServerNotifier`] those of a target server.

pub(crate) mod changes;
pub mod channel_editor;
mod clock;
mod delivery;
mod message;
mod notifier;
mod report;
mod round;
mod sentences;
mod server;
#[cfg(test)]
mod tests;
mod tracking;

pub use self::changes::has_untold_changes;
pub use self::delivery::test_is_well;
pub use self::message::{AlertSender, failure_message, test_message};
pub use self::notifier::Notifier;
pub use self::round::{changes_without_daemon, without_daemon};
pub use self::server::ServerNotifier;
