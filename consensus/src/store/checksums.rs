//! Checksums of the store's rows. redb checks its own pages only after a crash, and an outdated page has a valid
//! checksum. The checksums here include a row's location, and the tally shows if a row is missing or outdated.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;
use zoneward_base::crypto::sha256;

/// Bytes of a checksum. That is enough against accidents, but no defence against a person who changes the file.
pub const SUM_LEN: usize = 16;

/// How a checksum is computed. Each start checks all rows, and many small processors are slow at SHA-256.
#[derive(Clone, Copy, Debug)]
pub enum ChecksumMethod {
    Sha256,
    Xxh3,
}

/// The checksum of one row, over table, key and value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowChecksum([u8; SUM_LEN]);

impl RowChecksum {
    fn of(method: ChecksumMethod, table: &str, key: &[u8], value: &[u8]) -> Self {
        let lens = [table.len() as u64, key.len() as u64].map(u64::to_le_bytes);
        if let ChecksumMethod::Xxh3 = method {
            let of_value = xxh3_128(value).to_le_bytes();
            return Self(xxh3_128(&[&lens[0][..], &lens[1], table.as_bytes(), key, &of_value].concat()).to_le_bytes());
        }
        let digest = sha256(&[&lens[0], &lens[1], table.as_bytes(), key, value]);
        let mut sum = [0; SUM_LEN];
        for (byte, of_digest) in sum.iter_mut().zip(digest.0) {
            *byte = of_digest;
        }
        Self(sum)
    }

    /// The checksum that a stored row has, valid or not.
    pub fn carried(row: &[u8]) -> Option<Self> {
        row.first_chunk::<SUM_LEN>().copied().map(Self)
    }
}

/// Puts a value's checksum in front of it, as the store writes it.
pub fn seal(method: ChecksumMethod, table: &str, key: &[u8], value: &[u8]) -> (Vec<u8>, RowChecksum) {
    let sum = RowChecksum::of(method, table, key, value);
    ([&sum.0[..], value].concat(), sum)
}

/// The value of a stored row; `None` if it is not the value that was stored under this key.
pub fn unseal<'a>(table: &str, key: &[u8], row: &'a [u8]) -> Option<(&'a [u8], RowChecksum)> {
    let (sum, value) = row.split_at_checked(SUM_LEN)?;
    let mut sums = [ChecksumMethod::Xxh3, ChecksumMethod::Sha256]
        .into_iter()
        .map(|method| RowChecksum::of(method, table, key, value));
    Some((value, sums.find(|right| sum == right.0)?))
}

/// Number of rows in a table, and the XOR of their checksums, so that their order does not matter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableChecksum {
    rows: u64,
    sum: RowChecksum,
}

impl TableChecksum {
    pub fn add(&mut self, sum: RowChecksum) {
        self.rows = self.rows.wrapping_add(1);
        self.mix(sum);
    }

    pub fn remove(&mut self, sum: RowChecksum) {
        self.rows = self.rows.wrapping_sub(1);
        self.mix(sum);
    }

    fn mix(&mut self, sum: RowChecksum) {
        for (byte, other) in self.sum.0.iter_mut().zip(sum.0) {
            *byte ^= other;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_bound_to_its_table_key_and_value() {
        is_bound(ChecksumMethod::Sha256);
        is_bound(ChecksumMethod::Xxh3);
    }

    fn is_bound(method: ChecksumMethod) {
        let (row, sum) = seal(method, "rows", b"copy/1", b"{}");
        assert_eq!(unseal("rows", b"copy/1", &row), Some((&b"{}"[..], sum)));
        assert_eq!(RowChecksum::carried(&row), Some(sum));
        assert_eq!(unseal("log", b"copy/1", &row), None);
        assert_eq!(unseal("rows", b"copy/2", &row), None);
        assert_eq!(unseal("row", b"scopy/1", &row), None);
        for bit in 0..row.len() * 8 {
            let mut bad = row.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(unseal("rows", b"copy/1", &bad), None, "bit {bit}");
        }
        for cut in 0..row.len() {
            assert_eq!(unseal("rows", b"copy/1", &row[..cut]), None, "cut at {cut}");
        }
        assert_eq!(RowChecksum::carried(&row[..SUM_LEN - 1]), None);
    }

    #[test]
    fn a_tally_depends_on_its_rows_and_not_on_their_order() {
        let sums: Vec<RowChecksum> = (0u8..4).map(|i| seal(ChecksumMethod::Xxh3, "rows", &[i], b"v").1).collect();
        let (mut a, mut b) = (TableChecksum::default(), TableChecksum::default());
        sums.iter().for_each(|s| a.add(*s));
        sums.iter().rev().for_each(|s| b.add(*s));
        assert_eq!(a, b);
        b.remove(sums[2]);
        assert_ne!(a, b, "a missing row");
        b.add(seal(ChecksumMethod::Xxh3, "rows", &[2], b"old").1);
        assert_eq!(b.rows, a.rows);
        assert_ne!(a, b, "an old row");
    }
}
