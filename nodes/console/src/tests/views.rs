//! Healthy records for the examples of pages. Change a field with `..`, as in `SourceView { bytes: None, ..source(…)
//! }`.

use zoneward_base::message::Text;
use zoneward_http::api::views::{
    AwayView, MoneyView, NodeView, PriceView, RefusalView, SourceView, TargetAuditsView, TargetView,
};

use super::hours_ago;

/// The id of the example with this name or path.
pub fn id(name: &str) -> String {
    format!("{:.32}", zoneward_sectors::crypto::sha256(&[name.as_bytes()]).to_string())
}

/// A source that was backed up last night.
pub fn source(device: &str, path: &str, bytes: u64) -> SourceView {
    SourceView {
        kind: "folder".into(),
        from: None,
        drill: None,
        auto_drill: false,
        mirrors: Vec::new(),
        moves: Vec::new(),
        id: id(path),
        path: path.into(),
        name: path.into(),
        priority: 0,
        copies: None,
        copies_wanted: 2,
        targets: Vec::new(),
        excludes: Vec::new(),
        exclude_caches: false,
        exclude_larger_than: None,
        exclude_if_present: Vec::new(),
        ignore_file_name: None,
        one_file_system: false,
        continuous: false,
        coverage: None,
        snapshot: "auto".into(),
        write_only: false,
        commands: Vec::new(),
        nodes: vec![id(device)],
        added: hours_ago(2000.0),
        entries: bytes / 1_900_000,
        last_checkpoint: Some(84),
        warnings: Vec::new(),
        devices: vec![device.into()],
        last_success: Some(hours_ago(8.4)),
        bytes: Some(bytes),
        files: Some(bytes / 2_000_000),
        copies_present: Some(2),
        next_run: Some(hours_ago(-15.5)),
        refused: None,
        seen: String::new(),
    }
}

/// The same source before its first backup.
pub fn never_stored(s: SourceView) -> SourceView {
    SourceView { last_checkpoint: None, last_success: None, bytes: None, files: None, copies_present: None, ..s }
}

/// The same source, refused for twenty minutes.
pub fn refused(s: SourceView, result_code: u16, why: impl Into<Text>) -> SourceView {
    SourceView { refused: Some(RefusalView { since: hours_ago(0.33), result_code, why: why.into() }), ..s }
}

/// A target that answers. One behind a network is elsewhere, and has a price.
pub fn target(name: &str, url: &str, used_bytes: u64) -> TargetView {
    let rented = !url.starts_with("file:");
    TargetView {
        id: id(name),
        name: name.into(),
        url: url.into(),
        domain: None,
        paused: false,
        evacuating: false,
        added: hours_ago(2000.0),
        head: Some(84),
        copies: used_bytes >> 28,
        used_bytes,
        quota_bytes: None,
        free_bytes: Some(used_bytes * 2),
        growth_bytes_per_day: Some(used_bytes / 200),
        full_in_days: Some(400),
        price: rented.then(|| PriceView { amount: "5.49".into(), currency: "EUR".into(), per: "TiB/month".into() }),
        cost_per_month: rented.then(|| MoneyView { amount: "2.57".into(), currency: "EUR".into() }),
        paid_until: rented.then(|| hours_ago(-94.0 * 24.0 - 14.5)),
        paid_until_from: rented.then(|| "person".into()),
        renew_in_days: rented.then_some(94),
        swap_every_seconds: None,
        swapped_out: false,
        whole_as_of: None,
        lacks_sources: Vec::new(),
        restores: Vec::new(),
        reached_by: vec![id("nas")],
        up: true,
        away: Vec::new(),
        place: if rented { "elsewhere" } else { "device" }.into(),
        found_place: if rented { "elsewhere" } else { "device" }.into(),
        last_audit: Some(hours_ago(30.0)),
        audits: TargetAuditsView {
            budget_bytes: Some(20 << 30),
            budget_is_set: true,
            budget_is_overruled: false,
            month_bytes: Some(7 << 30),
            sample_every_seconds: 7 * 86_400,
            read_every_seconds: Some(400 * 86_400),
            oldest_read: Some(hours_ago(900.0)),
        },
        left_to_copy: None,
        seen: String::new(),
    }
}

/// The same target while nobody can use it.
pub fn away(t: TargetView, device: &str, why: impl Into<Text>) -> TargetView {
    TargetView { up: false, away: vec![AwayView { device: device.into(), why: why.into() }], free_bytes: None, ..t }
}

/// A member that is heard. `nas` is the one that answers.
pub fn node(name: &str) -> NodeView {
    NodeView {
        id: id(name),
        name: name.into(),
        standing: "member".into(),
        wipe: None,
        domain: None,
        joined: hours_ago(2000.0),
        version: "0.3.0".into(),
        commit: Some("1a2b3c4d".into()),
        address: Some(format!("192.168.1.{}:7441", 17 + name.len())),
        voter: true,
        leader: name == "nas",
        this: name == "nas",
        up: true,
        silent_since: None,
        free_bytes: Some(212 << 30),
        on_battery: None,
        sleeps: Some(false),
        clock_ahead_seconds: Some(0),
        seen: String::new(),
    }
}
