//! Request durations by route, method and code. Clients cannot create new series.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use actix_web::http::Method;
use parking_lot::Mutex;

/// Upper ends of the histogram, seconds.
const BOUNDS: [f64; 6] = [0.005, 0.025, 0.1, 0.5, 2.5, 10.0];

type Key = (&'static str, &'static str, u16);

#[derive(Clone, Copy, Debug, Default)]
struct Histogram {
    buckets: [u64; BOUNDS.len()],
    count: u64,
    sum_s: f64,
}

#[derive(Debug, Default)]
pub struct RequestTimes(Mutex<BTreeMap<Key, Histogram>>);

/// A method as a label: an unknown one is not echoed.
fn label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::HEAD => "HEAD",
        Method::OPTIONS => "OPTIONS",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        _ => "other",
    }
}

impl RequestTimes {
    pub fn count(&self, route: Option<&'static str>, method: &Method, code: u16, took: Duration) {
        let mut all = self.0.lock();
        let h = all.entry((route.unwrap_or("other"), label(method), code)).or_default();
        let s = took.as_secs_f64();
        for (bucket, bound) in h.buckets.iter_mut().zip(BOUNDS) {
            *bucket += u64::from(s <= bound);
        }
        h.count += 1;
        h.sum_s += s;
    }

    /// As Prometheus reads it.
    pub fn write(&self, name: &str, out: &mut String) {
        let all = self.0.lock().clone();
        for ((route, method, code), h) in all {
            let labels = format!("route=\"{route}\",method=\"{method}\",code=\"{code}\"");
            // Writing to a `String` cannot fail.
            for (n, bound) in h.buckets.iter().zip(BOUNDS) {
                let _ = writeln!(out, "{name}_bucket{{{labels},le=\"{bound}\"}} {n}");
            }
            let _ = writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {}", h.count);
            let _ = writeln!(out, "{name}_sum{{{labels}}} {}", h.sum_s);
            let _ = writeln!(out, "{name}_count{{{labels}}} {}", h.count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_that_is_served_has_its_own_label() {
        let paths = crate::api::document()["paths"].as_object().unwrap();
        for method in paths.values().flat_map(|p| p.as_object().unwrap().keys()).map(|m| m.to_uppercase()) {
            assert_eq!(label(&method.parse().unwrap()), method);
        }
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let times = RequestTimes::default();
        for ms in [1, 10, 3_000, 60_000] {
            times.count(Some("/livez"), &Method::GET, 200, Duration::from_millis(ms));
        }
        times.count(None, &Method::from_bytes(b"BREW").unwrap(), 404, Duration::ZERO);
        let mut out = String::new();
        times.write("x", &mut out);
        let line = |le: &str| format!("x_bucket{{route=\"/livez\",method=\"GET\",code=\"200\",le=\"{le}\"}}");
        for (le, n) in [("0.005", 1), ("0.025", 2), ("2.5", 2), ("10", 3), ("+Inf", 4)] {
            assert!(out.contains(&format!("{} {n}\n", line(le))), "{le} in {out}");
        }
        assert!(out.contains("x_count{route=\"other\",method=\"other\",code=\"404\"} 1\n"));
    }
}
