//! A recovered zone should keep sending notifications. Its channels are restored with the zone metadata, except those
//! that ran a command on a lost node. Those are named, so that a user can add them again.

use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_restore::recover::FoundState;
use zoneward_zone::util::clock::now_ms;

use crate::notifications::channels::delivery_state::DeliveryState;
use crate::text::escape::on_one_line;

/// Leaves in `found` the channels that a new node can use. Returns what to say once they are in its state directory.
pub fn inherit(found: &mut FoundState) -> Vec<Text> {
    let Some(stored) = found.notices.take() else { return Vec::new() };
    let Ok(old) = serde_json::from_slice::<DeliveryState>(&stored) else {
        return vec![t!("cannot read the zone's notification channels. Add them again: zoneward notify add --help")];
    };
    let (book, left) = old.after_loss(now_ms());
    found.notices = serde_json::to_vec(&book).ok().map(Zeroizing::new);
    let back = book
        .live()
        .map(|(_, c)| t!("restored notification channel {}, which sends to {}", c.name, c.way.destination()));
    let left = left.iter().map(|c| t!("notification channel {} ran a command on a lost node: add it again", c.name));
    back.chain(left).map(|line| on_one_line(&line)).collect()
}
