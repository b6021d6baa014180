//! Times in the past as people type them, in English and Chinese.

mod natural_language;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jiff::civil::{Date, Time};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, ToSpan, ZonedDateTime};
use zoneward_base::message::Text;
use zoneward_zone::util::clock::now_ms;

use crate::text::units::parse_time;

/// The refusal of a text that looks like no time at all.
pub const FORMS: &str = "write a time as in '2026-12-17 21:04:30', 2026-12-17, 'yesterday 18:00' or '2h ago'";
const LEN_MAX: usize = 100;
/// Names of days, and how many days ago they were.
const DAYS: [(&str, i32); 5] = [("today", 0), ("yesterday", 1), ("今天", 0), ("昨天", 1), ("前天", 2)];
/// Parts of the day, each with the first of its twelve hours. An evening goes on past midnight.
const PARTS: [(&str, u32); 8] =
    [("am", 0), ("pm", 12), ("凌晨", 0), ("早上", 1), ("上午", 1), ("中午", 10), ("下午", 12), ("晚上", 17)];

fn zoned(ms: u64, zone: &TimeZone) -> ZonedDateTime {
    let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    at.unwrap_or(Timestamp::MAX).to_zoned_datetime(zone.clone())
}

fn shown(at: &ZonedDateTime) -> String {
    at.timestamp().display_with_offset(at.offset()).to_string()
}

/// A local time with its offset. It can be typed again without quotes.
pub fn exact(ms: u64) -> String {
    shown(&zoned(ms, &TimeZone::system()))
}

/// Parses a time by this node's clock and time zone, as ms since 1970.
pub fn parse(text: &str) -> Result<u64, Text> {
    parse_at(text, now_ms(), &TimeZone::system())
}

pub fn parse_at(text: &str, now_ms: u64, zone: &TimeZone) -> Result<u64, Text> {
    let text = lowercase(text)?;
    let refusal = match plain(&text, now_ms, zone) {
        Ok(ms) => return Ok(ms),
        Err(refusal) if refusal != FORMS && !text.ends_with(" ago") => return Err(refusal),
        Err(refusal) => refusal,
    };
    let text = text.replace("a.m.", "am").replace("p.m.", "pm");
    let (readings, their_zone) = natural_language::readings(&text, &zoned(now_ms, zone))?;
    let results = Vec::from_iter(readings.iter().map(|reading| plain(reading, now_ms, &their_zone)));
    let times = BTreeSet::from_iter(results.iter().flatten().copied());
    match times.first().zip(times.last()) {
        Some((first, last)) if first == last => Ok(*first),
        Some((first, last)) => {
            let [one, other] = [first, last].map(|ms| shown(&zoned(*ms, zone)));
            Err(t!("this time is ambiguous: write {one} or {other}"))
        }
        None => results.into_iter().next().unwrap_or(Err(refusal)),
    }
}

/// Whether a text is a time even where a file's name may stand. `friday` and `3/4` are files there.
pub fn is_plain(text: &str) -> bool {
    lowercase(text).and_then(|text| plain(&text, now_ms(), &TimeZone::system())).is_ok()
}

fn lowercase(text: &str) -> Result<String, Text> {
    let text: String = zoneward_sectors::text::plain(Some(text).filter(|t| t.len() <= LEN_MAX).ok_or(FORMS)?).collect();
    Ok(text.trim().to_lowercase())
}

/// Reads the forms that have one meaning.
fn plain(text: &str, now_ms: u64, zone: &TimeZone) -> Result<u64, Text> {
    let text = with_digits(text.trim());
    let now = zoned(now_ms, zone);
    if let Some(span) = ["ago", "之前", "以前", "前"].iter().find_map(|end| text.strip_suffix(end)) {
        return Ok(now_ms.saturating_sub(seconds(span)? * 1000));
    }
    let with_offset = text.replace(" utc", "z").replace(" +", "+").replace(" -", "-").parse::<Timestamp>();
    let at = match with_offset {
        Ok(at) => at,
        Err(_) if ["now", "现在"].contains(&&*text) => now.timestamp(),
        Err(_) => local(&text.replace("昨晚", "昨天晚上").replace("今晚", "今天晚上"), &now)?,
    };
    if at > now.timestamp() {
        return Err(t!("{} is in the future", shown(&at.to_zoned_datetime(zone.clone()))));
    }
    u64::try_from(at.as_millisecond()).map_err(|_| FORMS.into())
}

/// Writes Chinese numbers below a hundred in digits.
fn with_digits(text: &str) -> String {
    let digit =
        |c: char| "零一二三四五六七八九".chars().zip('0'..='9').chain([('两', '2')]).find(|d| d.0 == c).map(|d| d.1);
    let mut all = String::new();
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        if c == '十' {
            if !all.ends_with(|c: char| c.is_ascii_digit()) {
                all.push('1');
            }
            if rest.peek().and_then(|c| digit(*c)).is_none() {
                all.push('0');
            }
        } else {
            all.push(digit(c).unwrap_or(c));
        }
    }
    all
}

/// The length of `2h`, `1 h 30 min`, `an hour` or `半小时`.
fn seconds(text: &str) -> Result<u64, Text> {
    let word = |word| if ["a", "an"].contains(&word) { "1" } else { word };
    let text = text.split(' ').map(word).collect::<Vec<_>>().join(" ");
    let text =
        text.replace('个', "").replace('半', ".5").replace("星期", "周").replace("秒钟", "秒").replace("mins", "min");
    let is_number = |c: char| c.is_ascii_digit() || c == '.' || c == ',';
    let mut rest = text.trim();
    let mut sum = 0;
    loop {
        let next = rest.trim_start_matches(is_number).trim_start_matches(|c| !is_number(c));
        let part = rest[..rest.len() - next.len()].trim_end();
        // Unlike a retention rule, this deletes nothing, and the output names the time. So m may mean minutes.
        sum += u64::from(parse_time(&format!("{part}{}", if part.ends_with('m') { "in" } else { "" }))?);
        if next.is_empty() {
            return Ok(sum);
        }
        rest = next;
    }
}

/// A day, a time of today, or both. A day alone means its last second, or now.
fn local(text: &str, now: &ZonedDateTime) -> Result<Timestamp, Text> {
    let (date, rest) = day(text, now.date()).ok_or(FORMS)?;
    let rest = rest.trim_start_matches([' ', ',', 't']).trim_start_matches("at ");
    let zone = now.time_zone();
    if rest.is_empty() {
        let date = date.ok_or(FORMS)?;
        let end = date.tomorrow().and_then(|next| next.to_zoned_datetime(zone.clone())?.checked_sub(1.second()));
        return Ok(if date == now.date() { now.timestamp() } else { end.map_err(|_| FORMS)?.timestamp() });
    }
    let (days, time) = clock(rest).ok_or(FORMS)?;
    let civil = date.unwrap_or(now.date()).checked_add(i64::from(days).days()).map_err(|_| FORMS)?.to_datetime(time);
    let found = zone.to_ambiguous_timestamp(civil);
    let (first, second) = found.earlier().ok().zip(found.later().ok()).ok_or(FORMS)?;
    let [one, other] = [first, second].map(|at| shown(&at.to_zoned_datetime(zone.clone())));
    match found.offset() {
        AmbiguousOffset::Gap { .. } => Err(t!("this time was skipped by a clock change: write {one} or {other}")),
        AmbiguousOffset::Fold { .. } if second <= now.timestamp() => {
            Err(t!("this time occurred twice because of a clock change: write {one} or {other}"))
        }
        _ => Ok(first),
    }
}

/// The day at the beginning of a text, if there is one, and the rest.
fn day(text: &str, today: Date) -> Option<(Option<Date>, &str)> {
    if let Some((rest, back)) = DAYS.iter().find_map(|(name, back)| Some((text.strip_prefix(name)?, back))) {
        return Some((Some(today.checked_sub(back.days()).ok()?), rest));
    }
    let (date, rest) = text.split_once(['日', '号']).or(text.split_once([' ', 't'])).unwrap_or((text, ""));
    let numbers: Vec<&str> = date.split(['-', '/', '年', '月']).map(str::trim).collect();
    let date = match numbers[..] {
        [_] => return Some((None, text)),
        [year, month, day] if year.len() == 4 => {
            Date::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()
        }
        [month, day] if date.contains('月') => last_date(month.parse().ok()?, day.parse().ok()?, today),
        // 3/4 is not the same day in all countries.
        _ => None,
    };
    Some((Some(date?), rest))
}

/// That day of this year, or of last year if it is still to come.
fn last_date(month: i8, day: i8, today: Date) -> Option<Date> {
    let of = |year| Date::new(year, month, day).ok();
    of(today.year()).filter(|date| *date <= today).or(of(today.year() - 1))
}

/// A time of the day, and 1 if it is after the day's midnight.
fn clock(text: &str) -> Option<(u32, Time)> {
    let part =
        PARTS.iter().find_map(|(name, first)| Some((text.strip_prefix(name).or(text.strip_suffix(name))?, *first)));
    let text = part.map_or(text, |(rest, _)| rest).replace(['点', '时', '分'], ":").replace(":半", ":30");
    // A bare number may be that of a backup.
    if part.is_none() && !text.contains(':') {
        return None;
    }
    let mut halves = text.trim_end_matches([':', '秒', '钟', ' ']).splitn(2, '.');
    let whole = halves.next()?;
    let fraction = halves.next();
    let numbers: Vec<u32> = whole.split(':').map(|n| n.trim().parse().ok()).collect::<Option<_>>()?;
    let (hour, minute, second) = match (&numbers[..], fraction) {
        (&[hour], None) => (hour, 0, 0),
        (&[hour, minute], None) => (hour, minute, 0),
        (&[hour, minute, second], _) => (hour, minute, second),
        _ => return None,
    };
    let hour = match part {
        Some((_, first)) => (first..first + 12).find(|h| *h == hour || (hour <= 12 && h % 12 == hour % 12))?,
        None => Some(hour).filter(|hour| *hour < 24)?,
    };
    Some((hour / 24, format!("{:02}:{minute:02}:{second:02}.{}", hour % 24, fraction.unwrap_or("0")).parse().ok()?))
}
