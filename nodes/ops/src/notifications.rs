//! Sends alerts about health issues by email, push notification or webhook.

pub mod alerts;
pub mod channels;
