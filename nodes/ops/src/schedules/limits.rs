//! Limits on uploads, downloads and CPU use in some hours of the day. The first limit whose window holds the hour
//! counts.

use std::collections::BTreeSet;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::limits::LIMITS_MAX;
use zoneward_model::records::policy::{DAY_MIN, WorkLimit};
use zoneward_sectors::ids::Digest;

use super::window_at;
use crate::errors::Failure;
use crate::text::units::bytes;
use crate::text::window::show_window;
use crate::{OpContext, OpOutcome};

#[derive(Debug)]
pub struct NewLimit {
    /// As in `08:00-18:00`.
    pub window: String,
    pub upload_bytes_s: Option<u64>,
    pub download_bytes_s: Option<u64>,
    pub cpu_percent: Option<u8>,
}

#[derive(Debug)]
pub enum SetLimits {
    /// Replaces the list. An entry without values frees its hours from the entries after it.
    All(Vec<NewLimit>),
    /// Replaces the limit of one window, and puts it first. Without values, it removes that limit.
    One(NewLimit),
}

pub fn set(cx: &OpContext, request: &SetLimits, seen: Option<Digest>) -> Result<OpOutcome<()>, Failure> {
    let OpOutcome { value: limits, warnings } = changed(&cx.state().policy.limits, request)?;
    cx.propose_if(seen, Command::SetLimits { limits })?;
    Ok(OpOutcome::with_warnings((), warnings))
}

fn changed(old: &[WorkLimit], request: &SetLimits) -> Result<OpOutcome<Vec<WorkLimit>>, Failure> {
    match request {
        SetLimits::All(all) => {
            check_count(all.len())?;
            all.iter().enumerate().map(|(i, new)| checked(i, new)).collect::<Result<_, _>>().map(OpOutcome::new)
        }
        SetLimits::One(new) => {
            let limit = checked(0, new)?;
            let mut all: Vec<WorkLimit> = old.iter().copied().filter(|l| l.window != limit.window).collect();
            let mut warnings = Vec::new();
            if limit.upload_bytes_s.is_some() || limit.download_bytes_s.is_some() || limit.cpu_percent.is_some() {
                all.insert(0, limit);
                warnings = lifted(old, &limit);
            } else if all == old {
                warnings
                    .push(t!("no limit has the window {}, so nothing was removed: zoneward schedule ls", new.window));
            }
            check_count(all.len())?;
            Ok(OpOutcome::with_warnings(all, warnings))
        }
    }
}

fn check_count(count: usize) -> Result<(), Failure> {
    if count > LIMITS_MAX {
        return Err(Failure::out_of_range("the number of limits").at("/limits", t!("at most {LIMITS_MAX}")));
    }
    Ok(())
}

fn checked(i: usize, new: &NewLimit) -> Result<WorkLimit, Failure> {
    let NewLimit { window, upload_bytes_s, download_bytes_s, cpu_percent } = new;
    let wrong = |field: &str, detail| Err(Failure::out_of_range("a limit").at(format!("/limits/{i}/{field}"), detail));
    if *upload_bytes_s == Some(0) {
        return wrong("upload_bytes_per_second", "1 or more, or null");
    }
    if *download_bytes_s == Some(0) {
        return wrong("download_bytes_per_second", "1 or more, or null");
    }
    if cpu_percent.is_some_and(|p| !(1..=100).contains(&p)) {
        return wrong("cpu_percent", "1 … 100, or null");
    }
    let window = window_at(window, &format!("/limits/{i}/window"))?;
    Ok(WorkLimit {
        window,
        upload_bytes_s: *upload_bytes_s,
        download_bytes_s: *download_bytes_s,
        cpu_percent: *cpu_percent,
    })
}

/// Warns of the older limits that a new one lifts in its hours, since it has no value of their kind.
fn lifted(old: &[WorkLimit], new: &WorkLimit) -> Vec<Text> {
    let counts = |minute: u16| old.iter().position(|l| l.window.holds(minute));
    let met: BTreeSet<usize> = (0..DAY_MIN).filter(|minute| new.window.holds(*minute)).filter_map(counts).collect();
    let lost = met.into_iter().filter_map(|i| old.get(i)).map(|l| WorkLimit {
        upload_bytes_s: if new.upload_bytes_s.is_none() { l.upload_bytes_s } else { None },
        download_bytes_s: if new.download_bytes_s.is_none() { l.download_bytes_s } else { None },
        cpu_percent: if new.cpu_percent.is_none() { l.cpu_percent } else { None },
        ..*l
    });
    let hours = show_window(new.window);
    let texts = lost.map(|l| text(&l)).filter(|text| !text.is_empty());
    texts
        .map(|text| {
            t!("during {hours} this limit no longer applies: {text}. Specify --upload, --download and --cpu \
                 together to keep all of them")
        })
        .collect()
}

pub fn text(l: &WorkLimit) -> Text {
    let mut what = Vec::new();
    what.extend(l.upload_bytes_s.map(|n| t!("upload at most {}/s", bytes(n))));
    what.extend(l.download_bytes_s.map(|n| t!("download at most {}/s", bytes(n))));
    what.extend(l.cpu_percent.map(|p| t!("at most {p} % of the CPU cores")));
    Text::join(what.iter(), ", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_said_last_about_an_hour_counts() {
        let set = |old: &[WorkLimit], window: &str, upload_bytes_s, cpu_percent| {
            let new = NewLimit { window: window.into(), upload_bytes_s, download_bytes_s: None, cpu_percent };
            changed(old, &SetLimits::One(new)).unwrap().value
        };
        let all = set(&[], "00:00-24:00", Some(5), None);
        let all = set(&all, "08:00-18:00", Some(1), Some(50));
        assert_eq!(all.len(), 2);
        let first = all.iter().find(|l| l.window.holds(600));
        assert_eq!(first.and_then(|l| l.upload_bytes_s), Some(1));
        let all = set(&all, "08:00-18:00", None, None);
        assert_eq!(all.len(), 1, "a window without a limit is free");
        assert!(changed(&all, &SetLimits::All(Vec::new())).unwrap().value.is_empty());
    }
}
