//! Backups stop when a target fills up or its subscription ends, and the user should be warned in advance.
//!
//! A target's *terms* are its price, its quota and the end of its payment, as a person entered them or the target
//! reports them. From these and the stored copies, [`outlook`] computes the monthly cost, the growth, and when the
//! target will be full. All arithmetic uses integers.
//!
//! A quota only warns: stopping backups for a number that somebody typed would be worse.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::TargetId;

use crate::health::safety_rating::DAY_MS;
use crate::limits::{NAME_LEN_MAX, PRICE_MICROS_MAX};
use crate::records::{CheckpointKind, State, TargetRecord};

/// Growth is counted over this many days at most. People pay by the month.
pub const GROWTH_DAYS: u64 = 30;
/// Growth is unknown before this many days have passed: one busy evening is no rate.
pub const GROWTH_DAYS_MIN: u64 = 3;
/// Copies of a target's first day do not count as growth: their content existed before.
const FIRST_MS: u64 = DAY_MS;
/// Something that ends in fewer days than these needs attention.
pub const SOON_DAYS: u64 = 30;
const TIB_LEN: u128 = 1 << 40;

/// The unit that a price is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PriceUnit {
    /// A month, whatever is stored.
    Month,
    /// Each TiB that is stored for a month.
    TibMonth,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Price {
    /// ISO 4217: three capital letters.
    pub currency: String,
    /// Millionths of the currency's unit.
    pub micros: u64,
    pub per: PriceUnit,
}

impl Price {
    pub fn is_valid(&self) -> bool {
        let letters = self.currency.len() == 3 && self.currency.bytes().all(|b| b.is_ascii_uppercase());
        letters && self.micros <= PRICE_MICROS_MAX
    }

    /// The cost of this many bytes for a month, in millionths, rounded up.
    pub fn per_month(&self, bytes: u64) -> u64 {
        match self.per {
            PriceUnit::Month => self.micros,
            PriceUnit::TibMonth => {
                let cost = (u128::from(self.micros) * u128::from(bytes)).div_ceil(TIB_LEN);
                u64::try_from(cost).unwrap_or(u64::MAX)
            }
        }
    }
}

/// Reads a decimal number that is not negative, multiplied by 10^`places`: `4.99` with 6 places is 4,990,000. A number
/// with more places is refused.
pub fn decimal(text: &str, places: u32) -> Option<u64> {
    let is_number = |t: &str| !t.is_empty() && t.bytes().all(|b| b.is_ascii_digit());
    let (whole, part) = match text.split_once('.') {
        Some((whole, part)) if is_number(part) => (whole, part),
        Some(_) => return None,
        None => (text, ""),
    };
    if !is_number(whole) {
        return None;
    }
    let missing = places.checked_sub(u32::try_from(part.len()).ok()?)?;
    let low = if part.is_empty() { 0 } else { part.parse::<u64>().ok()?.checked_mul(10u64.checked_pow(missing)?)? };
    whole.parse::<u64>().ok()?.checked_mul(10u64.checked_pow(places)?)?.checked_add(low)
}

/// Terms that a person entered. The target itself may report missing ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TargetTerms {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub price: Option<Price>,
    /// Milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paid_until_ms: Option<u64>,
    /// Bytes that this zone may store there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_return: Option<ReciprocalAccount>,
    /// Bytes that audits may read there in a month.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_bytes: Option<u64>,
}

/// The account that a target's owner has on a target server of this zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReciprocalAccount {
    pub account: String,
    /// The node with that server, and its folder there.
    pub node: zoneward_base::ids::NodeId,
    pub data: String,
}

impl TargetTerms {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn are_valid(&self) -> bool {
        if let Some(price) = &self.price
            && !price.is_valid()
        {
            return false;
        }
        if let Some(until_ms) = self.paid_until_ms
            && (until_ms == 0 || i64::try_from(until_ms).is_err())
        {
            return false;
        }
        if self.quota_bytes == Some(0) {
            return false;
        }
        if let Some(bytes) = self.audit_bytes
            && bytes < crate::health::audits::budget::BUDGET_MIN
        {
            return false;
        }
        match &self.in_return {
            Some(in_return) => {
                in_return.account.len() <= NAME_LEN_MAX && crate::sources::names::is_place(&in_return.data)
            }
            None => true,
        }
    }
}

/// Terms that a target reports itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedTerms {
    /// Bytes that can still be written.
    pub free_bytes: Option<u64>,
    /// Bytes that this account may store, as the target's operator allows.
    pub quota_bytes: Option<u64>,
    pub price: Option<Price>,
    /// When our access to the target ends, in milliseconds since 1970.
    pub ends_ms: Option<u64>,
}

/// The space, cost and remaining time of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetOutlook {
    pub copies: u64,
    pub used_bytes: u64,
    pub quota_bytes: Option<u64>,
    /// The smaller of two values: the space that the target reports, and the rest of the person's quota.
    pub free_bytes: Option<u64>,
    /// Bytes a day; `None` while it is too early to say.
    pub growth_bytes: Option<u64>,
    /// Days until the target is full at this rate. `None` if it does not grow, or its growth or space is unknown.
    pub full_in_days: Option<u64>,
    pub price: Option<Price>,
    /// Cost for a month with the present content, in millionths of the price's currency.
    pub cost_micros: Option<u64>,
    pub paid_until_ms: Option<u64>,
    /// True if a person entered `paid_until_ms`. Otherwise it is the end of our access, as the target reports it.
    pub paid_is_said: bool,
    /// Whole days until `paid_until_ms`; negative once it is over.
    pub renew_in_days: Option<i64>,
}

impl TargetOutlook {
    /// True if the target is full, or will be within [`SOON_DAYS`].
    pub fn is_full_soon(&self) -> bool {
        self.free_bytes == Some(0) || self.full_in_days.is_some_and(|d| d < SOON_DAYS)
    }

    /// True if the target is paid for less than [`SOON_DAYS`].
    pub fn ends_soon(&self) -> bool {
        self.renew_in_days.is_some_and(|d| d < SOON_DAYS as i64)
    }
}

/// Computes a target's outlook. Terms that a person entered take precedence over those that the target reports.
pub fn outlook(state: &State, target: &TargetRecord, reported: Option<&ReportedTerms>, now_ms: u64) -> TargetOutlook {
    let mut copies: u64 = 0;
    let mut used_bytes: u64 = 0;
    for copy in state.copies.values().filter(|c| c.target == target.id && c.is_stored()) {
        copies += 1;
        used_bytes = used_bytes.saturating_add(copy.stored_len);
    }
    let terms = &target.terms;
    let reported = reported.cloned().unwrap_or_default();
    let space = terms.quota_bytes.map(|q| q.saturating_sub(used_bytes));
    let free_bytes = space.into_iter().chain(reported.free_bytes).min();
    let growth_bytes = growth(stored_of(state, target.id), now_ms);
    let price = terms.price.clone().or(reported.price);
    let paid_until_ms = terms.paid_until_ms.or(reported.ends_ms);
    TargetOutlook {
        copies,
        used_bytes,
        quota_bytes: terms.quota_bytes.or(reported.quota_bytes),
        free_bytes,
        growth_bytes,
        full_in_days: free_bytes.zip(growth_bytes).and_then(|(free, rate)| free.checked_div(rate)),
        cost_micros: price.as_ref().map(|p| p.per_month(used_bytes)),
        price,
        paid_until_ms,
        paid_is_said: terms.paid_until_ms.is_some(),
        renew_in_days: paid_until_ms.map(|at| days_until(at, now_ms)),
    }
}

/// Whole days from now to a time. A time that has just passed counts as a day ago.
fn days_until(at_ms: u64, now_ms: u64) -> i64 {
    let days = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    match at_ms.checked_sub(now_ms) {
        Some(left) => days(left / DAY_MS),
        None => -days(now_ms.saturating_sub(at_ms).div_ceil(DAY_MS)),
    }
}

/// For each copy on a target: when it was stored, its length, and whether it only replaces other copies.
fn stored_of(state: &State, target: TargetId) -> impl Iterator<Item = (u64, u64, bool)> {
    let synthetic = state.checkpoints.values().filter(|c| c.kind == CheckpointKind::Synthetic);
    let synthetic: BTreeSet<_> = synthetic.map(|c| c.id).collect();
    let anew: BTreeSet<_> =
        state.sectors.values().filter(|s| synthetic.contains(&s.checkpoint)).map(|s| s.id).collect();
    let mine = state.copies.values().filter(move |c| c.target == target && c.is_stored());
    mine.map(move |c| (c.stored_ms, c.stored_len, anew.contains(&c.sector)))
}

/// Bytes a day by which stored copies grew over the last [`GROWTH_DAYS`], or since the day after the first of them.
/// `None` if that is less than [`GROWTH_DAYS_MIN`].
///
/// Each item of `stored` has the time, the length, and whether the copy only holds content that other copies held
/// before. Copies that were removed since are not in the state, so they count neither as growth nor as shrinking.
pub fn growth(stored: impl Iterator<Item = (u64, u64, bool)>, now_ms: u64) -> Option<u64> {
    let all: Vec<(u64, u64, bool)> = stored.collect();
    let first = all.iter().map(|(at, _, _)| *at).min()?;
    let from = now_ms.saturating_sub(GROWTH_DAYS * DAY_MS).max(first.saturating_add(FIRST_MS));
    let span = now_ms.checked_sub(from).filter(|s| *s >= GROWTH_DAYS_MIN * DAY_MS)?;
    let new = all.iter().filter(|(at, _, anew)| *at > from && !anew);
    let bytes: u128 = new.map(|(_, len, _)| u128::from(*len)).sum();
    u64::try_from((bytes * u128::from(DAY_MS)).checked_div(u128::from(span))?).ok()
}

#[cfg(test)]
mod tests;
