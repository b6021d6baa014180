use super::*;

#[test]
fn times_are_read_as_people_type_them() {
    let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    let ms = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond().unsigned_abs();
    let read = |text| parse_at(text, ms("2026-12-18T10:30+01"), &zone);
    for (meant, forms) in [
        (
            "12-17T18:00+01",
            "2026-12-17T17:00:00Z|2026-12-17 17:00 UTC|2026-12-18 01:00:00 +0800|2026-12-17T18:00|2026/12/17 18:00",
        ),
        (
            "12-17T18:00+01",
            "Yesterday 18:00|yesterday at 6 pm|昨天１８：００|昨天下午六点|昨晚6点|2026年12月17日 18时|十二月十七号18点",
        ),
        ("12-17T18:00:01.25+01", "2026-12-17 18:00:01.250999|2026-12-17 17:00:01.25+00"),
        ("12-17T23:59:59+01", "2026-12-17|yesterday|昨天|12月17日"),
        ("12-18T00:00+01", "12am|0:00|昨天晚上12点"),
        (
            "12-18T08:30+01",
            "2h ago|120m ago|2 hours ago|1h60min ago|两个小时前|8:30|today 8:30am|今天上午8点半|8点30分",
        ),
        ("12-18T09:00+01", "an hour 30 mins ago|一个半小时前|九十分钟之前"),
        ("12-18T10:30+01", "now|today|2026-12-18|现在"),
        (
            "12-11T23:59:59+01",
            "last friday|Last Fri|上周五|上个星期五|Dec 11|11th of December|11.12.|11. Dec 2026|2026.12.11",
        ),
        ("12-11T10:00+01", "last friday at 10 am|上周五十点|上礼拜五上午10点|Friday 11/12 10:00"),
        ("12-18T01:00+01", "昨天晚上1点|昨晚一点"),
        ("12-08T18:00+01", "10 days ago 18:00|ten days ago at 6 p.m.|tuesday last week 18:00|8.12.26 18:00"),
        ("11-18T23:59:59+01", "1 month ago|a month ago"),
        ("12-11T11:00+01", "friday 11:00"),
        ("12-06T23:59:59+01", "上上周日|上上星期天"),
        ("12-14T09:00+01", "Monday 9:00|9am on monday|last monday 9:00|this Mon, 9:00|周一9点|本周一早上九点"),
        ("12-14T18:00+01", "14.12.2026 18:00|14/12/2026 18:00|12/14/2026 6 PM|12-14 18:00|December 14, 2026 at 6 pm"),
        ("12-17T12:00+01", "yesterday noon|noon yesterday|thursday at 12 noon|昨天中午|12:00 yesterday"),
        ("12-18T00:00+01", "midnight"),
        ("12-18T10:00+01", "half an hour ago|thirty minutes ago|a half hour ago|半小时前|9:00 UTC"),
        ("12-18T09:00+01", "an hour and a half ago|one and a half hours ago|one hour and thirty minutes ago"),
        ("12-18T10:15+01", "a quarter of an hour ago|fifteen minutes ago"),
        ("12-18T09:45+01", "forty-five minutes ago"),
        // As `date`, `git log` and `journalctl` print them.
        ("12-03T18:04:05+01", "Thu Dec  3 18:04:05 CET 2026|Thu Dec  3 05:04:05 PM UTC 2026|Dec 03 18:04:05"),
        ("12-03T18:04:05+01", "Thu 03 Dec 2026 06:04:05 PM CET|Thu, 03 Dec 2026 12:04:05 -0500"),
        (
            "12-03T18:04:05+01",
            "Fri Dec 4 01:04:05 2026 +08|2026年 12月 03日 星期四 18:04:05 CET|Thu 2026-12-03 18:04:05 CET",
        ),
        ("10-25T02:30+02", "Sun Oct 25 02:30:00 CEST 2026"),
        ("10-25T02:30+01", "Sun Oct 25 02:30:00 CET 2026"),
        ("07-01T12:00+02", "2026-07-01 12:00|7月1日中午12点"),
    ] {
        forms.split('|').for_each(|form| assert_eq!(read(form), Ok(ms(&format!("2026-{meant}"))), "{form}"));
    }
    assert_eq!(read("Dec 28"), Ok(ms("2025-12-28T23:59:59+01")));
    for (why, forms) in [
        ("in the future", "11:00|noon|this sunday|28.12.2026 18:00|2026-12-19|2027-01-01T00:00:00Z"),
        ("skipped by a clock change: write 2026-03-29T01:30:00+01:00 or 2026-03-29T03:30:00+02:00", "2026-03-29 02:30"),
        (
            "twice because of a clock change: write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00",
            "2026-10-25 02:30",
        ),
        (
            "write a time as in",
            "|7|soon|latest|13/13|9.10|last|at|dec|dec 32|feb 30|monday tuesday|last dec 3|上周|周八|mo|2026-02-30|25:00|8:61|18am|1969-01-01|9999-12-31|2h|:",
        ),
        ("ambiguous: write 2026-03-04T23:59:59+01:00 or 2026-04-03T23:59:59+02:00", "3/4|04/03/2026"),
        ("ambiguous: write 2026-12-11T09:00:00+01:00 or 2026-12-18T09:00:00+01:00", "friday 9:00|周五9点"),
        ("ambiguous: write 2026-12-14T00:00:00+01:00 or 2026-12-15T00:00:00+01:00", "monday midnight"),
        ("CST is not the local time zone", "Thu Dec  3 18:04:05 CST 2026"),
        ("a different day of the week", "Monday, Dec 3"),
        ("min", "5y ago|ago|-2h ago"),
    ] {
        forms
            .split('|')
            .for_each(|form| assert!(read(form).is_err_and(|e| e.english().contains(why)), "{form}: {:?}", read(form)));
    }
}

#[test]
fn a_name_that_earlier_releases_took_for_a_file_stays_one() {
    for name in ["last friday", "Dec 28", "28.12.2020", "12/28", "midnight"] {
        assert!(parse(name).is_ok() && !is_plain(name), "{name}");
    }
    assert!(is_plain("yesterday"));
}
