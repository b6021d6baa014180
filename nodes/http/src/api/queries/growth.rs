//! How a target has filled. Like the forecast, it goes by the copies that are there now.

use zoneward_model::health::safety_rating::DAY_MS;

use crate::api::Api;

/// Days that are looked back at most.
const DAYS_MAX: u64 = 90;

/// The bytes that had come by this time of each day, from the day before the first copy until today.
pub fn by_day(api: &Api, target: &str, now_ms: u64) -> Vec<u64> {
    let state = api.now();
    let target = target.parse().ok();
    let copies = state.copies.values().filter(|copy| Some(copy.target) == target && copy.is_stored());
    summed(copies.map(|copy| (now_ms.saturating_sub(copy.stored_ms) / DAY_MS, copy.stored_len)).collect())
}

/// `copies` has the age in days and the length of each.
fn summed(copies: Vec<(u64, u64)>) -> Vec<u64> {
    let Some(oldest) = copies.iter().map(|(age, _)| *age).max() else { return Vec::new() };
    let by = |days| copies.iter().filter(|(age, _)| *age >= days).map(|(_, len)| len).sum();
    (0..=DAYS_MAX.min(oldest + 1)).rev().map(by).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_day_has_all_that_came_until_then() {
        assert_eq!(summed(vec![(0, 1), (2, 10), (0, 2)]), [0, 10, 10, 13]);
        let long = summed(vec![(400, 5), (1, 1)]);
        assert_eq!((long.len(), long[0], long[89]), (91, 5, 6));
        assert!(summed(Vec::new()).is_empty());
    }
}
