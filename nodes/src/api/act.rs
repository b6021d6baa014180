//! Changes to the zone: one function each, with a typed request. REST and the console's forms both call them.

pub mod restores;
