//! `status` on a terminal: the verdict, what to do, and the last backup of each node.

use std::collections::BTreeMap;

use unicode_width::UnicodeWidthStr;
use zoneward_actors::roles::health_checker::backlog::last_backup_ms;
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_ops::health::issues::device_name;
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::i18n::local;
use zoneward_ops::text::escape::one_line;
use zoneward_ops::text::units::{duration, show_path};
use zoneward_ops::workloads::proof_advice;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::now_ms;

use super::{StatusSnapshot, backup_lines, brief_lines};
use crate::columns::left;

pub(super) fn lines(zone: &Zone, served: Option<&NodeStatus>, look: &StatusSnapshot) -> Vec<Text> {
    let state = zone.state();
    let mut out = Vec::new();
    brief_lines(&mut out, look, &device_name(state, zone.node()), false);
    let databases = state.sources.values().filter(|s| s.is_database());
    let mut advice = databases.map(|s| proof_advice(state, s)).filter(|lines| !lines.is_empty());
    out.extend(advice.next().unwrap_or_default());
    out.extend(Some(advice.count()).filter(|more| *more > 0).map(|more| t!("other databases without drills: {more}")));
    out.extend(backup_lines(state, served));
    out.extend(last_backups(state));
    out.push(t!("all details: zoneward status --all"));
    out
}

/// A computer is only as current as its source with the oldest backup.
fn last_backups(state: &State) -> Vec<Text> {
    let mut computers = BTreeMap::<String, Vec<Option<u64>>>::new();
    for source in state.sources.values() {
        computers.entry(computer_of(state, source)).or_default().push(last_backup_ms(state, source));
    }
    let Some(width) = computers.keys().map(|name| name.width()).max() else { return Vec::new() };
    let row = |(name, times): (&String, &Vec<Option<u64>>)| {
        let age = times.iter().flatten().min().map(|ms| duration(now_ms().saturating_sub(*ms) as f64 / 1000.0));
        let when = match age {
            None => t!("no backup yet"),
            Some(age) if times.contains(&None) => t!("backed up {age} ago, but not all its sources"),
            Some(age) => t!("backed up {age} ago"),
        };
        t!("{}  {when}", left(name, width))
    };
    computers.iter().map(row).collect()
}

fn computer_of(state: &State, source: &Source) -> String {
    match source.nodes[..] {
        _ if source.is_remote() => one_line(&show_path(&source.path)).to_string(),
        [node] => device_name(state, node),
        _ => local("shared sources"),
    }
}
