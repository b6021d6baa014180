//! The time zone of a server's operating system. A logged statement names it only as `SYSTEM`, so a replay needs its
//! rules.
//!
//! The server reports no name, and may run in a container. So it is queried for each change of its offset from UTC.

use super::{DatabaseServer, Result, rows};

/// The fact with the changes: `SECOND=OFFSET` for each, with spaces between.
pub(super) const FACT: &str = "time-zone";

pub(super) fn changes(server: &DatabaseServer) -> Result<String> {
    let mut all: Vec<(i32, i32)> = rows(server, include_str!("time_zone.sql"))?;
    all.sort_unstable();
    Ok(Vec::from_iter(all.iter().map(|(second, offset)| format!("{second}={offset}"))).join(" "))
}

/// The changes as a file for the variable `TZ`, in version 1 of RFC 8536.
pub(super) fn file(changes: &str) -> Option<Vec<u8>> {
    let change = |text: &str| text.split_once('=').and_then(|(at, offset)| at.parse().ok().zip(offset.parse().ok()));
    let changes: Vec<(i32, i32)> = changes.split(' ').map(change).collect::<Option<_>>()?;
    let mut offsets = Vec::new();
    let mut kinds = Vec::new();
    for (_, offset) in &changes {
        if !offsets.contains(offset) {
            offsets.push(*offset);
        }
        kinds.push(u8::try_from(offsets.iter().position(|known| known == offset)?).ok()?);
    }
    let name = b"LOC\0";
    let mut file = [&b"TZif"[..], &[0; 28]].concat();
    file.extend([changes.len(), offsets.len(), name.len()].iter().flat_map(|count| (*count as u32).to_be_bytes()));
    file.extend(changes.iter().flat_map(|(second, _)| second.to_be_bytes()));
    file.extend(kinds);
    file.extend(offsets.iter().flat_map(|offset| offset.to_be_bytes().into_iter().chain([0, 0])));
    file.extend(name);
    Some(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_gives_each_offset_from_its_second_on() {
        let zone = jiff::tz::TimeZone::tzif("own", &file("86400=3600 900000=7200 1800000=3600").unwrap()).unwrap();
        let offset = |second| zone.to_offset(jiff::Timestamp::from_second(second).unwrap()).seconds();
        assert_eq!([0, 899_999, 900_000, 1_800_000].map(offset), [3600, 3600, 7200, 3600]);
        assert_eq!(file("1=x"), None);
    }
}
