//! Windows of the day as text: `22:00-06:00`.

use zoneward_model::records::policy::{DAY_MIN, DailyWindow};

use crate::errors::{Failure, table};

fn parse_minute(text: &str) -> Option<u16> {
    let (h, m) = text.split_once(':')?;
    let two = |t: &str| t.len() == 2 && t.bytes().all(|b| b.is_ascii_digit());
    if !two(h) || !two(m) {
        return None;
    }
    let h: u16 = h.parse().ok()?;
    let m: u16 = m.parse().ok()?;
    (m < 60 && h * 60 + m <= DAY_MIN).then_some(h * 60 + m)
}

pub fn parse_window(text: &str) -> Result<DailyWindow, Failure> {
    let bounds = text.split_once('-').and_then(|(a, b)| Some((parse_minute(a.trim())?, parse_minute(b.trim())?)));
    let window = bounds.map(|(from_min, to_min)| DailyWindow { from_min, to_min }).filter(|w| w.is_valid());
    window.ok_or_else(|| {
        Failure::new(table::BAD_WINDOW, t!("{text:?} is not a valid time window"))
            .help("write it as 22:00-06:00; 00:00-24:00 is the whole day")
    })
}

pub fn show_window(w: DailyWindow) -> String {
    let at = |m: u16| format!("{:02}:{:02}", m / 60, m % 60);
    format!("{}-{}", at(w.from_min), at(w.to_min))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_read_and_shown() {
        for (text, shown) in
            [("22:00-06:00", "22:00-06:00"), ("00:00 - 24:00", "00:00-24:00"), ("09:05-09:06", "09:05-09:06")]
        {
            assert_eq!(show_window(parse_window(text).unwrap()), shown);
        }
        for bad in [
            "",
            "22-6",
            "22:00",
            "24:01-01:00",
            "24:00-01:00",
            "10:60-11:00",
            "1:00-2:00",
            "10:00-10:00",
            "+1:00-02:00",
        ] {
            assert!(parse_window(bad).is_err(), "{bad}");
        }
    }
}
