//! The arguments that name a checkpoint, a moment, and a path in them.

mod gone;
mod spot;
mod then;

pub(super) use self::gone::versions_of;
pub(super) use self::spot::Spot;
pub(super) use self::then::{print_json, tell_taken};
