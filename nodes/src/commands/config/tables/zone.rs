//! `[zone]`: the options of `init`, and the zone's first node.

use clap::Args;
use zoneward_base::message::Text;
use zoneward_model::records::MemberState;
use zoneward_ops::errors::{Failure, table, typed};
use zoneward_ops::zone::{compression, init};

use super::{ConfigTable, device};
use crate::cli::InitArgs;
use crate::commands::config::file::{ConfigEntry, SettingsFile, at_key, lacks, mistake};
use crate::commands::config::plan::ConfigSession;
use crate::commands::config::record::{ConfigRecord, IfUnnamed, size};

pub static TABLE: ConfigTable = ConfigTable {
    name: "zone",
    is_list: false,
    options: ZoneEntry::augment_args,
    // Targets and retention have tables of their own, and one file serves all nodes.
    left_out: &["target", "credentials-file", "retention", "passphrase-on-targets", "node-name"],
    all: |session| Ok(vec![record(session)]),
    find: |session, _| Ok(Some(record(session))),
    waits,
    put,
    remove: None,
};

#[derive(Args)]
pub struct ZoneEntry {
    #[command(flatten)]
    pub init: InitArgs,
    /// Node that creates the zone, and that the tables without `node` are for [default: the one that applies the file]
    #[arg(long)]
    pub node: Option<String>,
}

/// Each file has one, if only an empty one.
pub fn entry(file: &SettingsFile) -> Result<&ConfigEntry, Failure> {
    file.of(&TABLE).next().ok_or_else(|| lacks(TABLE.name))
}

fn record(session: &ConfigSession) -> ConfigRecord {
    let state = session.state();
    let record = ConfigRecord::new("", "").if_unnamed(IfUnnamed::Ignore);
    let Some(zone) = &state.zone else { return record };
    let members = state.nodes.values().filter(|node| node.standing != MemberState::Witness);
    let first = members.min_by_key(|node| node.joined_ms).map(|node| state.label(node.id));
    let sector_min = size(1 << zone.sector_min_log2);
    record
        .plain("name", zone.name.as_str())
        .plain("node", first)
        .plain("sector-min", (sector_min != init::SECTOR_MIN).then_some(sector_min))
        .optional("compression", zone.zstd_level, init::COMPRESSION)
}

fn put(session: &mut ConfigSession, entry: &ConfigEntry) -> Result<ConfigRecord, Failure> {
    if entry.has("compression") {
        let ZoneEntry { init, .. } = session.parse(entry)?;
        session.operate(|cx| compression::set(cx, init.compression))?;
    }
    Ok(record(session))
}

fn waits(session: &ConfigSession, entry: &ConfigEntry) -> Result<Option<Text>, Failure> {
    let state = session.state();
    // Otherwise a file for a node of another name would be skipped as a whole.
    if let Some(name) = entry.text("node").filter(|name| device(state, name).is_none()) {
        let rename = t!("zoneward node rename {} {}", typed(&state.label(session.me())), typed(name));
        let failure = Failure::new(table::NO_SUCH_NODE, t!("there is no node named {name:?}"));
        return Err(at_key("node", failure.help(t!("correct the file, or give this node that name: {rename}"))));
    }
    let ZoneEntry { init, .. } = session.parse(entry)?;
    let Some(zone) = &state.zone else { return Ok(None) };
    if entry.has("name") && init.name != zone.name {
        let failure = mistake(t!("this file is for another zone: this one is called {:?}", zone.name));
        return Err(at_key("name", failure));
    }
    let key = "sector-min";
    let differs = entry.has(key) && init.sector_min != zone.sector_min_log2;
    Ok(differs.then(|| t!("the zone has a different {key}, which can be set only when a zone is created")))
}
