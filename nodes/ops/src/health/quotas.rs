//! Parses and prints the quota, price and paid time of targets, as text and JSON.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::NodeReport;
use zoneward_base::message::Text;
use zoneward_model::health::quotas::{Price, PriceUnit, ReportedTerms, TargetOutlook, TargetTerms, decimal, outlook};
use zoneward_model::records::State;
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;

use crate::health::status::NodeStatus;
use crate::text::units::{bytes, parse_size, plural, utc_time};

/// Decimal places of an amount of money.
const PLACES: u32 = 6;
/// Millionths in a cent, the unit in which amounts are shown.
const CENT_MICROS: u64 = 10_000;

/// An amount of money, rounded up to hundredths.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Money)]
pub struct MoneyView {
    pub amount: String,
    pub currency: String,
}

/// A value that the user sets; an empty text removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TermInput<T>(pub Option<T>);

/// The terms with the given values; the others stay.
pub fn changed(
    old: TargetTerms,
    price: Option<TermInput<Price>>,
    paid_until: Option<TermInput<u64>>,
    quota: Option<TermInput<u64>>,
) -> TargetTerms {
    TargetTerms {
        price: price.map_or(old.price, |s| s.0),
        paid_until_ms: paid_until.map_or(old.paid_until_ms, |s| s.0),
        quota_bytes: quota.map_or(old.quota_bytes, |s| s.0),
        ..old
    }
}

/// Reads `4.99EUR/month` or `5.49EUR/TiB/month`.
pub fn parse_price(text: &str) -> Result<TermInput<Price>, Text> {
    if text.is_empty() {
        return Ok(TermInput(None));
    }
    let wrong = || t!("an amount, a currency and a unit, as in 4.99EUR/month or 5.49EUR/TiB/month");
    let (money, per) = text.split_once('/').ok_or_else(wrong)?;
    let per = match per.to_ascii_lowercase().as_str() {
        "month" => PriceUnit::Month,
        "tib/month" => PriceUnit::TibMonth,
        _ => return Err(wrong()),
    };
    let at = money.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(wrong)?;
    let (amount, currency) = money.split_at(at);
    let micros = decimal(amount, PLACES).ok_or_else(wrong)?;
    let price = Price { currency: currency.trim().to_ascii_uppercase(), micros, per };
    if price.is_valid() { Ok(TermInput(Some(price))) } else { Err(wrong()) }
}

/// Parses a day, `2027-03-01`, to its start in UTC, ms since 1970.
pub fn parse_day(text: &str) -> Result<TermInput<u64>, Text> {
    if text.is_empty() {
        return Ok(TermInput(None));
    }
    let wrong = |_| t!("a date, such as 2027-03-01");
    let day: jiff::civil::Date = text.parse().map_err(wrong)?;
    let at = day.to_zoned_datetime(jiff::tz::TimeZone::UTC).map_err(wrong)?.timestamp().as_millisecond();
    let at = u64::try_from(at).ok().filter(|t| *t > 0);
    at.map(|t| TermInput(Some(t))).ok_or_else(|| t!("a date after 1970-01-01"))
}

/// Reads a number of bytes, `2TiB`.
pub fn parse_quota(text: &str) -> Result<TermInput<u64>, Text> {
    match text {
        "" => Ok(TermInput(None)),
        _ => match parse_size(text)? {
            0 => Err(t!("a quota must be above 0; to store nothing new there, use target pause")),
            n => Ok(TermInput(Some(n))),
        },
    }
}

/// Reads the time between two swaps of a disk.
pub fn parse_swap(text: &str) -> Result<TermInput<u32>, Text> {
    Ok(TermInput(Some(text).filter(|text| !text.is_empty()).map(crate::text::units::parse_time).transpose()?))
}

/// Whether a size is a bare number. That means bytes, and people mean more.
pub fn lacks_unit(size: &str) -> bool {
    size.trim().parse::<u64>().is_ok()
}

/// An amount with at least two places, and no more than it needs: `4.99`.
pub fn amount(micros: u64) -> String {
    let text = format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000);
    let end = text.trim_end_matches('0').len().max(text.len() - 4);
    text.get(..end).unwrap_or(&text).to_owned()
}

/// Formats a cost with two decimal places, rounded up.
pub fn cost(micros: u64) -> String {
    amount(micros.div_ceil(CENT_MICROS).saturating_mul(CENT_MICROS))
}

/// The unit of a price, as people write it.
pub fn per(p: &Price) -> &'static str {
    match p.per {
        PriceUnit::Month => "month",
        PriceUnit::TibMonth => "TiB/month",
    }
}

/// The day of a timestamp, in UTC, as it was entered.
pub fn day(ms: u64) -> String {
    utc_time(ms).split('T').next().unwrap_or_default().to_owned()
}

/// A target's terms, from the newest report that has them.
pub fn heard(reports: &BTreeMap<NodeId, NodeReport>, target: TargetId) -> Option<&ReportedTerms> {
    let of = reports.values().filter_map(|r| Some((r.at_ms, r.told.get(&target)?)));
    of.max_by_key(|(at, _)| *at).map(|(_, told)| told)
}

/// All targets, as the nodes that report see them.
pub fn of_reports(
    state: &State,
    reports: &BTreeMap<NodeId, NodeReport>,
    now_ms: u64,
) -> BTreeMap<TargetId, TargetOutlook> {
    state.targets.values().map(|t| (t.id, outlook(state, t, heard(reports, t.id), now_ms))).collect()
}

/// All targets, as the nodes saw them last; where none did, they are asked from here.
pub fn of_zone(zone: &Zone, status: Option<&NodeStatus>) -> BTreeMap<TargetId, TargetOutlook> {
    let now = now_ms();
    let of = |t: &zoneward_model::records::TargetRecord| {
        let told = status.and_then(|s| heard(&s.reports, t.id)).cloned();
        let told = told.or_else(|| zone.target(t.id).map(|x| zoneward_actors::node::quotas::told(&**x)));
        (t.id, outlook(zone.state(), t, told.as_ref(), now))
    };
    zone.state().targets.values().map(of).collect()
}

/// A line about a target's growth, cost and paid time; `None` if nothing is known.
pub fn line(o: &TargetOutlook) -> Option<Text> {
    let mut all = Vec::new();
    if let Some(q) = o.quota_bytes {
        all.push(t!("quota {}", bytes(q)));
    }
    match (o.growth_bytes, o.full_in_days) {
        (Some(0) | None, _) => {}
        (Some(rate), None) => all.push(t!("grows {} a day", bytes(rate))),
        (Some(rate), Some(days)) => {
            all.push(t!("grows {} a day, full in about {} at this rate", bytes(rate), plural(days, "day", "days")))
        }
    }
    if let Some(p) = &o.price {
        let said = amount(p.micros);
        let of = per(p);
        all.push(match (p.per, o.cost_micros) {
            (PriceUnit::TibMonth, Some(now)) => {
                t!("{said} {}/{of:t}: {} {} a month at this size", p.currency, cost(now), p.currency)
            }
            _ => t!("{said} {}/{of:t}", p.currency),
        });
    }
    all.extend(until(o));
    (!all.is_empty()).then(|| Text::join(all.iter(), "; "))
}

/// Until when a target is paid for, and what to do.
fn until(o: &TargetOutlook) -> Option<Text> {
    let at = day(o.paid_until_ms?);
    let left = o.renew_in_days?;
    let (is, was) = match o.paid_is_said {
        true => ("paid until", "WAS PAID UNTIL"),
        false => ("access expires on", "ACCESS EXPIRED ON"),
    };
    Some(match left {
        0.. => t!("{is:t} {at}: renew within {}", plural(left.unsigned_abs(), "day", "days")),
        _ => t!("{was:t} {at}"),
    })
}

/// A price as JSON has it: amounts are text, so that nothing is lost.
fn price_json(p: &Price) -> serde_json::Value {
    serde_json::json!({"amount": amount(p.micros), "currency": p.currency, "per": per(p)})
}

pub fn json(o: &TargetOutlook) -> serde_json::Value {
    let cost = |p: &Price| serde_json::json!({"amount": cost(o.cost_micros.unwrap_or(0)), "currency": p.currency});
    serde_json::json!({
        "used_bytes": o.used_bytes, "free_bytes": o.free_bytes, "quota_bytes": o.quota_bytes,
        "growth_bytes_per_day": o.growth_bytes, "full_in_days": o.full_in_days,
        "price": o.price.as_ref().map(price_json), "cost_per_month": o.price.as_ref().map(cost),
        "paid_until": o.paid_until_ms.map(utc_time), "paid_until_from": o.paid_until_ms.map(|_| from(o)),
        "renew_in_days": o.renew_in_days,
    })
}

/// The origin of a target's paid-until date.
pub fn from(o: &TargetOutlook) -> &'static str {
    if o.paid_is_said { "person" } else { "target" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::issues::fixtures::outlook_texts as concerns;

    #[test]
    fn prices_days_and_quotas_are_read_and_an_empty_text_takes_them_away() {
        let price = |text: &str| parse_price(text).map(|s| s.0.map(|p| (p.micros, p.currency.clone(), per(&p))));
        assert_eq!(price("4.99EUR/month"), Ok(Some((4_990_000, "EUR".into(), "month"))));
        assert_eq!(price("5.49 eur/tib/month"), Ok(Some((5_490_000, "EUR".into(), "TiB/month"))));
        assert_eq!(price("0USD/month"), Ok(Some((0, "USD".into(), "month"))));
        assert_eq!(price(""), Ok(None));
        for bad in [
            "4.99",
            "4.99EUR",
            "EUR/month",
            "4.99EUR/year",
            "4,99EUR/month",
            "-1EUR/month",
            "4.99€/month",
            "4.99EURO/month",
            "4.9999999EUR/month",
            "1000001EUR/month",
            "4.99EUR/GiB/month",
            "nanEUR/month",
        ] {
            assert!(parse_price(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_day("2027-03-01"), Ok(TermInput(Some(1_803_859_200_000))));
        assert_eq!((parse_day(""), day(1_803_859_200_000)), (Ok(TermInput(None)), "2027-03-01".into()));
        for bad in ["2027-02-30", "1970-01-01", "1969-12-31", "tomorrow", "01.03.2027", "2027"] {
            assert!(parse_day(bad).is_err(), "{bad}");
        }
        assert_eq!((parse_quota("2TiB"), parse_quota("")), (Ok(TermInput(Some(2 << 40))), Ok(TermInput(None))));
        assert!(parse_quota("0").is_err() && parse_quota("much").is_err());
    }

    #[test]
    fn amounts_are_written_as_money() {
        for (micros, exact, paid) in [
            (0, "0.00", "0.00"),
            (1, "0.000001", "0.01"),
            (4_990_000, "4.99", "4.99"),
            (4_096_000, "4.096", "4.10"),
            (500_000, "0.50", "0.50"),
            (1_000_000_000_000, "1000000.00", "1000000.00"),
        ] {
            assert_eq!((amount(micros).as_str(), cost(micros).as_str()), (exact, paid), "{micros}");
        }
    }

    fn outlook() -> TargetOutlook {
        TargetOutlook {
            copies: 2,
            used_bytes: 1 << 39,
            quota_bytes: Some(2 << 40),
            free_bytes: Some(10 << 30),
            growth_bytes: Some(1 << 30),
            full_in_days: Some(10),
            price: Some(Price { currency: "EUR".into(), micros: 5_490_000, per: PriceUnit::TibMonth }),
            cost_micros: Some(2_745_000),
            paid_until_ms: Some(1_803_859_200_000),
            paid_is_said: true,
            renew_in_days: Some(1),
        }
    }

    #[test]
    fn terms_show_known_figures_and_omit_unknown_ones() {
        let o = outlook();
        assert_eq!(
            line(&o).unwrap(),
            "quota 2.00 TiB; grows 1.00 GiB a day, full in about 10 days at this rate; \
             5.49 EUR/TiB/month: 2.75 EUR a month at this size; paid until 2027-03-01: renew within 1 day"
        );
        let told = concerns("cloud", &o);
        assert_eq!(told.len(), 2, "{told:?}");
        assert!(told[0].contains("paid until 2027-03-01: renew it within 1 day"), "{told:?}");
        assert!(told[1].contains("full in about 10 days") && told[1].contains("(10.0 GiB free)"), "{told:?}");
        let over = TargetOutlook { renew_in_days: Some(-3), full_in_days: Some(30), ..outlook() };
        assert!(line(&over).unwrap().english().ends_with("WAS PAID UNTIL 2027-03-01"));
        assert!(matches!(&concerns("x", &over)[..], [one] if one.contains("was paid until 2027-03-01, 3 days ago")));
        let later = TargetOutlook { renew_in_days: Some(30), full_in_days: None, ..outlook() };
        assert!(concerns("x", &later).is_empty());
        let token = TargetOutlook { paid_is_said: false, full_in_days: None, ..outlook() };
        assert!(matches!(&concerns("x", &token)[..], [one] if one.contains("target credentials x")));
        let full = TargetOutlook {
            free_bytes: Some(0),
            full_in_days: None,
            growth_bytes: None,
            renew_in_days: None,
            ..outlook()
        };
        assert!(matches!(&concerns("x", &full)[..], [one] if one.contains("is full:")));
        let nothing = TargetOutlook {
            quota_bytes: None,
            growth_bytes: Some(0),
            price: None,
            cost_micros: None,
            paid_until_ms: None,
            renew_in_days: None,
            ..outlook()
        };
        assert_eq!(line(&nothing), None);
        let v = json(&nothing);
        assert_eq!((&v["price"], &v["cost_per_month"], &v["paid_until_from"]), (&().into(), &().into(), &().into()));
        let v = json(&outlook());
        assert_eq!((&v["price"]["amount"], &v["price"]["per"]), (&"5.49".into(), &"TiB/month".into()));
        assert_eq!(
            (&v["cost_per_month"]["amount"], &v["paid_until"]),
            (&"2.75".into(), &"2027-03-01T00:00:00Z".into())
        );
    }
}
