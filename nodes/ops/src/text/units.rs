//! Sizes, times and percentages as people write and read them.

use zoneward_base::message::Text;
pub use zoneward_base::message::grouped as count;
pub use zoneward_sectors::path_display::show_path;
use zoneward_sectors::tree::entry::EntryKind;

/// Bytes in binary units, three figures: `31.0 GiB`.
pub fn bytes(n: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let mut value = n as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    match (unit, value) {
        (0, _) => format!("{n} B"),
        (_, v) if v < 10.0 => format!("{v:.2} {}", UNITS[unit]),
        (_, v) if v < 100.0 => format!("{v:.1} {}", UNITS[unit]),
        (_, v) => format!("{v:.0} {}", UNITS[unit]),
    }
}

/// `1 file`, `2 files`.
pub fn plural(n: u64, one: &'static str, many: &'static str) -> Text {
    Text::count(n, one, many)
}

/// A duration for people: `0.4 s`, `12 s`, `6 min`, `2 h 5 min`, `3 d 4 h`.
pub fn duration(seconds: f64) -> Text {
    let s = seconds.max(0.0);
    match s as u64 {
        0..=9 => t!("{s:.1} s"),
        10..=119 => t!("{s:.0} s"),
        n @ 120..=7199 => t!("{} min", n / 60),
        n @ 7200..=172_799 => t!("{} h {} min", n / 3600, n % 3600 / 60),
        n => t!("{} d {} h", n / 86400, n % 86400 / 3600),
    }
}

/// A timestamp in local time: `2026-11-20 22:18:03`.
pub fn local_time(ms: u64) -> String {
    match jiff::Timestamp::from_millisecond(ms as i64) {
        Ok(t) => t.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string(),
        Err(_) => "?".into(),
    }
}

/// A timestamp in local time, for file names: `2026-11-20_221803`.
pub fn local_stamp(ms: u64) -> String {
    match jiff::Timestamp::from_millisecond(ms as i64) {
        Ok(t) => t.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d_%H%M%S").to_string(),
        Err(_) => "unknown".into(),
    }
}

/// A timestamp as RFC 3339 in UTC, for JSON.
pub fn utc_time(ms: u64) -> String {
    jiff::Timestamp::from_millisecond(ms as i64).map_or_else(|_| String::new(), |t| t.to_string())
}

/// A number with a unit, such as `1.5 TiB`.
struct Amount {
    /// The number is `digits / scale`.
    digits: u128,
    scale: u128,
    /// In lower case.
    unit: String,
}

impl Amount {
    /// `None` if the text begins with no number.
    fn parse(text: &str) -> Result<Option<Self>, Text> {
        let text: String = zoneward_sectors::text::plain(text).collect();
        let unit = text.trim().trim_start_matches(|c: char| c.is_ascii_digit() || c == '.' || c == ',');
        let number = text.trim().strip_suffix(unit).unwrap_or_default();
        if number.contains(',') {
            return Err(t!("a comma is ambiguous: write 1.5 with a point, and 1500 without a comma"));
        }
        let (whole, part) = number.split_once('.').unwrap_or((number, ""));
        let scale = u32::try_from(part.len()).ok().and_then(|places| 10u64.checked_pow(places));
        let amount =
            |(digits, scale): (u128, u64)| Self { digits, scale: scale.into(), unit: unit.trim().to_lowercase() };
        Ok(format!("{whole}{part}").parse().ok().zip(scale).map(amount))
    }

    /// The number times a factor, rounded down. `None` if that does not fit.
    fn times<T: TryFrom<u128>>(&self, factor: u64) -> Option<T> {
        (self.digits.checked_mul(factor.into())? / self.scale).try_into().ok()
    }
}

/// Reads `2GiB`, `1.5T`, `1048576`. Decimal letters mean binary units, as in restic.
pub fn parse_size(text: &str) -> Result<u64, Text> {
    let amount = Amount::parse(text)?.ok_or_else(|| t!("{text:?} is not a size, such as 2GiB"))?;
    let shift = match amount.unit.as_str() {
        "" | "b" if amount.scale > 1 => return Err(t!("{text:?} needs a unit: KiB, MiB, GiB or TiB")),
        "" | "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        "t" | "tb" | "tib" => 40,
        other => return Err(t!("unknown unit {other:?}: use KiB, MiB, GiB or TiB")),
    };
    amount.times(1 << shift).ok_or_else(|| t!("{text} is too large: a size must be below 16 EiB"))
}

/// A path for JSON, with invalid bytes replaced.
pub fn shown(path: &std::path::Path) -> String {
    show_path(std::os::unix::ffi::OsStrExt::as_bytes(path.as_os_str()))
}

/// Reads a rate in bytes a second: `5MiB`, `5MB/s`. A rate in bits is refused, because it would allow eight times as
/// much.
pub fn parse_rate(text: &str) -> Result<u64, Text> {
    let plain: String = zoneward_sectors::text::plain(text).collect();
    let size = plain.trim().trim_end_matches("/s").trim_end_matches("/S").trim_end();
    let unit = size.trim_start_matches(|c: char| !c.is_alphabetic());
    // Providers write bits with a small b. Nobody writes them as `mib`.
    let has_small_b = unit.ends_with('b') && !matches!(unit, "kib" | "mib" | "gib" | "tib");
    if has_small_b || unit.ends_with("bps") || unit.to_lowercase().contains("bit") {
        return Err(t!(
            "{text:?} looks like bits per second, but a rate is given in bytes. Divide by 8: for 20 Mbit/s, write 2.5MB/s"
        ));
    }
    match parse_size(size)? {
        0 => Err(t!("a rate must be above 0")),
        n => Ok(n),
    }
}

/// Reads a time in whole seconds: `7d`, `1.5 h`, `30min`, `2 weeks`.
pub fn parse_time(text: &str) -> Result<u32, Text> {
    const FORM: &str = "a number and one of s, min, h, d";
    let amount = Amount::parse(text)?.ok_or(FORM)?;
    let seconds = match amount.unit.as_str() {
        "s" | "sec" | "second" | "seconds" | "秒" => 1,
        "min" | "minute" | "minutes" | "分钟" => 60,
        "h" | "hour" | "hours" | "小时" => 3600,
        "d" | "day" | "days" | "天" => 24 * 3600,
        "w" | "week" | "weeks" | "周" => 7 * 24 * 3600,
        "m" => return Err(t!("m is ambiguous: write min for minutes, and give months in days, such as 30d")),
        _ => return Err(FORM.into()),
    };
    amount.times(seconds).filter(|n| *n > 0).ok_or_else(|| t!("from 1s to ten years"))
}

/// A time as people write it, in its largest whole unit.
pub fn span(seconds: u64) -> Text {
    for (n, unit) in [(24 * 3600, "d"), (3600, "h"), (60, "min")] {
        if seconds > 0 && seconds.is_multiple_of(n) {
            return t!("{} {unit:t}", seconds / n);
        }
    }
    t!("{seconds} s")
}

/// The same, or `never`, which is 0.
pub fn parse_time_or_never(text: &str) -> Result<u32, Text> {
    if text.eq_ignore_ascii_case("never") { Ok(0) } else { parse_time(text) }
}

/// Reads a price for a GiB and month: `EUR 0.004`.
pub fn parse_price(text: &str) -> Result<zoneward_targets::protocol::OfferedPrice, Text> {
    let (currency, gib_month) = text.split_once(' ').ok_or("a currency and a number, as in 'EUR 0.004'")?;
    let number = !gib_month.is_empty() && gib_month.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    if currency.len() != 3 || !currency.bytes().all(|b| b.is_ascii_alphabetic()) || !number {
        return Err(t!("a currency and a number, as in 'EUR 0.004'"));
    }
    Ok(zoneward_targets::protocol::OfferedPrice {
        currency: currency.to_ascii_uppercase(),
        gib_month: gib_month.to_owned(),
    })
}

/// Reads a sector class: a power of two from 4 KiB to 64 GiB, as its log2.
pub fn parse_class(text: &str) -> Result<u8, Text> {
    let n = parse_size(text)?;
    if !n.is_power_of_two() || !(12..=36).contains(&n.trailing_zeros()) {
        return Err(t!("a sector class must be a power of two from 4KiB to 64GiB"));
    }
    Ok(n.trailing_zeros() as u8)
}

fn percent(text: &str) -> Result<f64, Text> {
    let text: String = zoneward_sectors::text::plain(text).collect();
    text.trim().trim_end_matches('%').trim().parse().map_err(|_| t!("{text:?} is not a percentage"))
}

/// Reads `5%`, `0.5%` or `5`.
pub fn parse_percent(text: &str) -> Result<f64, Text> {
    let n = percent(text)?;
    if n > 0.0 && n <= 100.0 { Ok(n) } else { Err(t!("a percentage must be above 0 and at most 100")) }
}

/// Reads `5%` or `5`, from `LEAST` to 100.
pub fn parse_whole_percent<const LEAST: u8>(text: &str) -> Result<u8, Text> {
    let n = percent(text)?;
    (LEAST..=100).find(|whole| f64::from(*whole) == n).ok_or_else(|| t!("a whole percentage from {LEAST} to 100"))
}

pub fn parse_scope(text: &str) -> Result<zoneward_model::records::TokenScope, Text> {
    use zoneward_model::records::TokenScope;
    let names = || TokenScope::ALL.map(TokenScope::name).join(", ");
    TokenScope::ALL
        .into_iter()
        .find(|s| s.name().eq_ignore_ascii_case(text))
        .ok_or_else(|| t!("it must be one of {}", names()))
}

/// From what a source is read, by name.
pub fn parse_snapshot(text: &str) -> Result<zoneward_model::sources::consistency::SnapshotKind, Text> {
    use zoneward_model::sources::consistency::SnapshotKind;
    let names = || SnapshotKind::ALL.map(SnapshotKind::name).join(", ");
    SnapshotKind::ALL
        .into_iter()
        .find(|k| k.name().eq_ignore_ascii_case(text))
        .ok_or_else(|| t!("it must be one of {}", names()))
}

pub fn kind_name(kind: EntryKind) -> &'static str {
    match kind {
        EntryKind::File => "file",
        EntryKind::Dir => "dir",
        EntryKind::Symlink => "symlink",
        EntryKind::HardLink => "hardlink",
        EntryKind::Fifo => "fifo",
        EntryKind::CharDevice => "chardev",
        EntryKind::BlockDevice => "blockdev",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_and_written() {
        assert_eq!(parse_size("2GiB"), Ok(2 << 30));
        assert_eq!(parse_size(" 512 k "), Ok(512 << 10));
        assert_eq!(parse_size("7"), Ok(7));
        for bad in ["", "x", "1.5", "1,5G", "1.2.3G", ".G", "-1", "1 parsec", "99999999999T", "18446744073709551616"] {
            assert!(parse_size(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_class("1MiB"), Ok(20));
        assert!(parse_class("3MiB").is_err() && parse_class("128GiB").is_err() && parse_class("2KiB").is_err());
        assert_eq!(
            (bytes(0), bytes(1023), bytes(1024), bytes(33_285_996_544)),
            ("0 B".into(), "1023 B".into(), "1.00 KiB".into(), "31.0 GiB".into())
        );
        assert_eq!(
            (count(0), count(999), count(1000), count(1234567)),
            ("0".into(), "999".into(), "1,000".into(), "1,234,567".into())
        );
        assert_eq!(parse_percent("5%"), Ok(5.0));
        assert!(parse_percent("0").is_err() && parse_percent("101%").is_err() && parse_percent("nan").is_err());
    }

    #[test]
    fn a_rate_in_bits_is_refused() {
        for bits in ["20Mb/s", "20 Mb", "20mb/s", "500kb/s", "1Gb/S", "20Mib/s", "20Mbit/s", "20Mbps", "２０Ｍｂ／ｓ"]
        {
            assert!(parse_rate(bits).is_err_and(|why| why.english().contains("bits per second")), "{bits}");
        }
        for bytes in ["20MB/s", "20MiB", "20mib/s", "20M", "20m/s", "20971520"] {
            assert_eq!(parse_rate(bytes), Ok(20 << 20), "{bytes}");
        }
    }

    #[test]
    fn amounts_are_read_as_people_type_them() {
        for text in ["1.5TiB", "1.5 tb", "１．５ＴｉＢ", "1536\u{a0}GiB"] {
            assert_eq!(parse_size(text), Ok(3 << 39), "{text}");
        }
        assert_eq!((parse_rate("0.5MiB/s"), parse_size(&bytes(5 << 30))), (Ok(512 << 10), Ok(5 << 30)));
        for text in ["14d", "14 d", "14D", "2w", "14 days", "14天", span(14 * 86_400).english()] {
            assert_eq!(parse_time(text), Ok(14 * 86_400), "{text}");
        }
        assert_eq!(parse_time("1.5h"), Ok(5400));
        assert!(["0s", "7", "30m", "1y", "99999999d"].iter().all(|text| parse_time(text).is_err()));
        assert_eq!(["5", "5%", "５％", "5 %"].map(|text| parse_whole_percent::<0>(text).unwrap()), [5; 4]);
        assert!(["0%", "101", "2.5%", "nan"].iter().all(|text| parse_whole_percent::<1>(text).is_err()));
    }
}
