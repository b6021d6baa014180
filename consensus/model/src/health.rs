//! Rates how safe the stored data is, and plans the audits that verify it.

pub mod audits;
pub mod quotas;
pub mod restorable;
pub mod safety_rating;
pub mod stripes;
