//! Puts weekdays, names of months, the dates of other countries and numbers in words into the plain forms.

use jiff::civil::Date;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{ToSpan, ZonedDateTime};
use zoneward_base::message::Text;

use super::{FORMS, day, last_date, with_digits};

const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";
const MONTHS: &str = "january february march april may june july august september october november december";
const NUMBERS: &str = "one two three four five six seven eight nine ten eleven twelve";
const LARGER_NUMBERS: [(&str, usize); 5] =
    [("fifteen", 15), ("twenty", 20), ("thirty", 30), ("forty", 40), ("fifty", 50)];
/// The words before 周, each with its number of weeks back.
const WEEKS: [(&str, i8); 4] = [("上上", 2), ("上", 1), ("本", 0), ("这", 0)];

/// All that a text can mean, in plain forms, and the time zone of those.
pub(super) fn readings(text: &str, now: &ZonedDateTime) -> Result<(Vec<String>, TimeZone), Text> {
    let here = now.time_zone();
    if let Some((span, clock)) = text.split_once(" ago") {
        let span = span_in_digits(span);
        let is_plain_span = clock.is_empty() && span.contains(['d', 'w']);
        if let Some(date) = days_back(&span, now.date())
            && !is_plain_span
        {
            return readings(&format!("{date}{clock}"), now);
        }
        return Ok((vec![format!("{span} ago{clock}")], here.clone()));
    }
    let said = DateParts::of(text, now.date()).ok_or(FORMS)?;
    let mut dates = said.dates(now.date())?;
    let clock = match &*said.clock {
        "noon" | "12 noon" | "midday" | "中午" | "正午" => "12:00",
        "midnight" | "午夜" => {
            // A day has one at each end.
            dates = dates.iter().flat_map(|date| date.series(1.day()).take(2)).collect();
            "0:00"
        }
        other => other,
    };
    let zone = match (&said.zone, dates.first()) {
        (Some(name), Some(date)) => named_zone(name, *date, here)?,
        _ => here.clone(),
    };
    Ok((dates.iter().map(|date| format!("{date} {clock}")).collect(), zone))
}

/// The day that is whole days, weeks, months or years back.
fn days_back(span: &str, today: Date) -> Option<Date> {
    let (_, unit) = span.split_once(' ')?;
    if !["day", "week", "month", "year"].contains(&unit.trim_end_matches('s')) {
        return None;
    }
    today.checked_sub(span.parse::<jiff::Span>().ok()?).ok()
}

fn span_in_digits(span: &str) -> String {
    let number = |word: &str| {
        let mut all = NUMBERS.split(' ').zip(1..).chain(LARGER_NUMBERS).chain([("a", 1), ("an", 1)]);
        all.find(|(name, _)| *name == word).map(|(_, number)| number)
    };
    let digits = |word: &str| word.split('-').map(number).sum::<Option<usize>>().map_or(word.into(), |n| n.to_string());
    let words = Vec::from_iter(span.split_whitespace().filter(|word| !["and", "of"].contains(word)).map(digits));
    match Vec::from_iter(words.iter().map(String::as_str))[..] {
        ["half", "1", unit] | ["1", "half", unit] => format!("0.5 {unit}"),
        ["quarter", "1", unit] | ["1", "quarter", "1", unit] => format!("0.25 {unit}"),
        [whole, "1", "half", unit] | [whole, unit, "1", "half"] => format!("{whole}.5 {unit}"),
        _ => words.join(" "),
    }
}

/// The week that a weekday is in.
#[derive(Clone, Copy)]
enum Week {
    /// The seven days before today.
    Last,
    /// So many weeks before this one. Weeks begin on Monday.
    Back(i8),
}

/// The parts of a text. Each may be there once.
#[derive(Default)]
struct DateParts {
    week: Option<Week>,
    /// Monday is 1.
    weekday: Option<i8>,
    /// The meanings of a date in digits, or of a word such as "yesterday".
    dates: Option<Vec<Date>>,
    month: Option<i8>,
    day: Option<i8>,
    year: Option<i16>,
    zone: Option<String>,
    clock: String,
}

fn set_once<T>(part: &mut Option<T>, value: T) -> Option<()> {
    if part.replace(value).is_some() {
        return None;
    }
    Some(())
}

/// The number of a name, which may be cut to three letters.
fn place_in(names: &str, word: &str) -> Option<i8> {
    let word = word.trim_end_matches('.');
    names.split(' ').zip(1..).find(|(name, _)| word.len() >= 3 && name.starts_with(word)).map(|(_, place)| place)
}

impl DateParts {
    fn of(text: &str, today: Date) -> Option<Self> {
        let mut said = Self::default();
        let text = with_digits(&said.without_chinese_weekday(text)?);
        let mut rest = text.trim();
        if let Some((Some(date), after)) = day(rest, today) {
            said.dates = Some(vec![date]);
            rest = after;
        }
        let words = rest.split([' ', ',']).filter(|word| !["", "on", "at", "the", "of"].contains(word));
        let has_month = words.clone().any(|word| place_in(MONTHS, word).is_some());
        for word in words {
            said.take(word, has_month, today)?;
        }
        Some(said)
    }

    /// Comes before the numbers are read, because 周五十点 holds no fifty.
    fn without_chinese_weekday(&mut self, text: &str) -> Option<String> {
        let text = text.replace("星期", "周").replace("礼拜", "周").replace("个周", "周").replace("周天", "周日");
        let Some((before, after)) = text.split_once('周') else { return Some(text) };
        let (after, weekday) =
            "一二三四五六日".chars().zip(1..).find_map(|(name, place)| Some((after.strip_prefix(name)?, place)))?;
        let week = WEEKS.iter().find_map(|(name, back)| Some((before.strip_suffix(name)?, Week::Back(*back))));
        self.weekday = Some(weekday);
        self.week = week.map(|(_, week)| week);
        Some(format!("{} {after}", week.map_or(before, |(rest, _)| rest)))
    }

    fn take(&mut self, word: &str, has_month: bool, today: Date) -> Option<()> {
        let number = ["st", "nd", "rd", "th", "."].iter().find_map(|end| word.strip_suffix(end)).unwrap_or(word);
        let is_of_date = has_month && number.bytes().all(|b| b.is_ascii_digit());
        let is_zone = word.starts_with(['+', '-']) || (word.len() > 2 && word.bytes().all(|b| b.is_ascii_lowercase()));
        match (word, place_in(WEEKDAYS, word), place_in(MONTHS, word)) {
            ("last", ..) => set_once(&mut self.week, Week::Last),
            ("week", ..) => self.week.map(|week| self.week = Some(Week::Back(matches!(week, Week::Last).into()))),
            ("this", ..) => set_once(&mut self.week, Week::Back(0)),
            (_, Some(weekday), _) => set_once(&mut self.weekday, weekday),
            (_, _, Some(month)) => set_once(&mut self.month, month),
            _ if is_of_date && number.len() == 4 => set_once(&mut self.year, number.parse().ok()?),
            _ if is_of_date && self.day.is_none() => set_once(&mut self.day, number.parse().ok()?),
            _ => match dates_of(word, today) {
                Some(dates) => set_once(&mut self.dates, dates),
                None if is_zone && self.clock.contains(':') => set_once(&mut self.zone, word.into()),
                None => {
                    self.clock = format!("{} {word}", self.clock).trim().into();
                    Some(())
                }
            },
        }
    }

    fn dates(&self, today: Date) -> Result<Vec<Date>, Text> {
        let mut dates = match (&self.dates, self.month, self.weekday, self.week) {
            (Some(dates), None, _, None) => dates.clone(),
            (None, Some(month), _, None) => {
                vec![self.day.and_then(|day| date(self.year, month, day, today)).ok_or(FORMS)?]
            }
            (None, None, Some(weekday), week) => weekdays(weekday, week, today),
            (None, None, None, None) if !self.clock.is_empty() => vec![today],
            _ => return Err(FORMS.into()),
        };
        dates.retain(|date| self.weekday.is_none_or(|weekday| weekday == date.weekday().to_monday_one_offset()));
        if dates.is_empty() { Err(t!("that date falls on a different day of the week")) } else { Ok(dates) }
    }
}

fn weekdays(weekday: i8, week: Option<Week>, today: Date) -> Vec<Date> {
    let since = today.weekday().to_monday_one_offset() - weekday;
    let back = match (week, since) {
        (Some(Week::Back(weeks)), _) => vec![since + 7 * weeks],
        (Some(Week::Last), 0) => vec![7],
        (None, 0) => vec![7, 0],
        _ => vec![since.rem_euclid(7)],
    };
    back.into_iter().map(|days| today.saturating_sub(days.days())).collect()
}

fn date(year: Option<i16>, month: i8, day: i8, today: Date) -> Option<Date> {
    year.map_or_else(|| last_date(month, day, today), |year| Date::new(year, month, day).ok())
}

/// The meanings of a date of one word. Where people write dots, the day comes before the month. With `/` or `-`, either
/// may.
fn dates_of(word: &str, today: Date) -> Option<Vec<Date>> {
    if let Some((Some(date), "")) = day(&word.replace('.', "-"), today) {
        return Some(vec![date]);
    }
    let has_dots = word.contains('.');
    let (first, second, year) = match Vec::from_iter(word.split(['.', '/', '-']))[..] {
        // 9.10 may be a time of the day.
        [first, second] if !has_dots => (first, second, None),
        [first, second, ""] => (first, second, None),
        [first, second, year] if year.len() == 4 => (first, second, Some(year.parse().ok()?)),
        [first, second, year] if has_dots && year.len() == 2 => (first, second, Some(2000 + year.parse::<i16>().ok()?)),
        _ => return None,
    };
    let orders = [(second, first), (first, second)].into_iter().take(if has_dots { 1 } else { 2 });
    let dates =
        Vec::from_iter(orders.filter_map(|(month, day)| date(year, month.parse().ok()?, day.parse().ok()?, today)));
    (!dates.is_empty()).then_some(dates)
}

/// A name such as CST stands for several time zones. So it counts only if it was in use `here` on that day.
fn named_zone(name: &str, date: Date, here: &TimeZone) -> Result<TimeZone, Text> {
    if ["utc", "gmt"].contains(&name) {
        return Ok(TimeZone::UTC);
    }
    if name.starts_with(['+', '-']) {
        return DateTimeParser::new().parse_time_zone(name).map_err(|_| FORMS.into());
    }
    let ends = date.series(1.day()).take(2).filter_map(|day| here.to_timestamp(day.into()).ok());
    let known = ends.map(|at| here.to_offset_info(at)).find(|info| info.abbreviation().eq_ignore_ascii_case(name));
    known
        .map(|info| TimeZone::fixed(info.offset()))
        .ok_or_else(|| t!("{} is not the local time zone: write an offset, such as +08:00", name.to_uppercase()))
}
