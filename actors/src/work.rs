//! Planned work.

pub mod planned_work;
