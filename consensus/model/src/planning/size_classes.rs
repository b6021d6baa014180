//! A sector has a size class, which is a power of two. Large classes mean few files on the target, but may leave much
//! of their space empty. This module chooses the classes for an amount of data.

/// The largest part of all sectors' space that may stay empty: one twentieth.
const EMPTY_PART: u128 = 20;

/// Classes (as log2 of bytes, the largest first) for `bytes`: as few sectors as possible with at most 5 % of their
/// space empty. If no plan meets that, as for very little data, the plan with the least space. No bytes at all still
/// take one sector.
pub fn plan_sectors(bytes: u64, min_log2: u8, max_log2: u8) -> Vec<u8> {
    let min = min_log2;
    let max = max_log2.max(min_log2);
    let unit = 1u128 << min;
    let units = u128::from(bytes).div_ceil(unit).max(1);
    let exact = classes_of(units, min, max);
    // More space in larger units takes fewer sectors, so the largest units are tried first.
    let mut best = exact;
    for shift in 0..=(max - min) {
        let step = 1u128 << shift;
        let space = units.div_ceil(step) * step;
        let empty = space * unit - u128::from(bytes);
        let plan = classes_of(space, min, max);
        let wastes_little = empty * EMPTY_PART <= space * unit;
        if wastes_little && plan.len() < best.len() {
            best = plan;
        }
    }
    best
}

/// The fewest classes whose space is exactly `units` times the smallest sector.
fn classes_of(units: u128, min: u8, max: u8) -> Vec<u8> {
    let largest = 1u128 << (max - min);
    let mut out = vec![max; (units / largest) as usize];
    let rest = units % largest;
    out.extend((0..max - min).rev().filter(|b| rest >> b & 1 == 1).map(|b| min + b));
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const GIB: u64 = 1 << 30;

    fn gib(n: u64) -> Vec<u64> {
        plan_sectors(n * GIB, 31, 36).into_iter().map(|c| (1u64 << c) / GIB).collect()
    }

    #[test]
    fn sector_classes_of_known_sizes() {
        assert_eq!(gib(34), [32, 2]);
        assert_eq!(gib(62), [64]);
        assert_eq!(gib(100), [64, 32, 4]);
        assert_eq!(gib(0), [2]);
        assert_eq!(gib(1), [2]);
        assert_eq!(gib(64), [64]);
        assert_eq!(gib(130), [64, 64, 2]);
    }

    /// The fewest sectors that hold the bytes with at most 5 % of their space empty, found by trying every amount of
    /// space.
    fn fewest(bytes: u64, min: u8, max: u8) -> Option<usize> {
        let unit = 1u64 << min;
        let low = bytes.div_ceil(unit).max(1);
        (low..=low * 2 + 2)
            .filter(|space| (space * unit - bytes) * 20 <= space * unit)
            .map(|space| classes_of(u128::from(space), min, max).len())
            .min()
    }

    proptest! {
        #[test]
        fn plans_hold_all_bytes_with_little_waste_in_the_fewest_sectors(units in 0u64..3000, more in 0u64..4096) {
            let bytes = units * 4096 + more;
            let plan = plan_sectors(bytes, 12, 17);
            let space: u64 = plan.iter().map(|c| 1u64 << c).sum();
            prop_assert!(space >= bytes);
            prop_assert!(plan.is_sorted_by(|a, b| a >= b));
            prop_assert!(plan.iter().all(|c| (12..=17).contains(c)));
            if bytes >= 20 * 4096 {
                prop_assert!((space - bytes) * 20 <= space, "{} of {}", space - bytes, space);
            }
            if let Some(n) = fewest(bytes, 12, 17) {
                prop_assert_eq!(plan.len(), n);
            }
        }
    }
}
