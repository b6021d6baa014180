//! After the loss of all nodes, the zone is rebuilt from its targets. So system sectors carry the state as one JSON
//! document, which offline tools read too. This module writes and reads that document.
//!
//! A difference is the same document with only the changed checkpoints, layers, sectors and copies. Leases, invites and
//! tokens are left out, and so are the keys of write-only sectors. Messages are written in English. Reading never
//! guesses: it refuses a newer format, an id that occurs twice, and a difference that does not fit its base.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{self, Write};

use serde::{Deserialize, Serialize};
use zoneward_base::message::{Text, in_english};

use crate::commands::LEVEL;
use crate::commands::apply::StateRow;
use crate::limits::EXPORT_LEN_MAX;
use crate::records::migrate::saved_script::{marked, sources_to_mark, unmarked};
use crate::records::migrate::{OLDEST_LEVEL, migrate};
use crate::records::policy::Policy;
use crate::records::table::{RecordTable, TableKey, TableRecord};
use crate::records::task_encoding::{ReadCheckpoints, compact};
use crate::records::users::User;
use crate::records::{
    Checkpoint, CheckpointId, Copy, CopyId, Head, Layer, LayerId, Node, RawSector, SectorId, Source, State,
    TargetRecord, ZoneRecord,
};

/// The highest `format` of a document. Saved copies of `rescue.py` refuse a higher one, so it rises only if they would
/// misread a backup. Earlier releases wrote the zone's feature level.
const FORMAT: u32 = 5;

/// The field `last_time_ms`.
///
/// Release 0.5.0 checks only `format`, and would recover a zone of a higher feature level without the fields that it
/// does not know. So such a zone has a text here, which that release fails to parse and quotes in its error. The time
/// is then in `zone_time_ms`. `rescue.py` reads neither field.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum TimeOrRefusal {
    Time(u64),
    Refusal(Text),
}

/// The document's fields (`docs/dev/state.md`).
#[derive(Deserialize)]
struct Document {
    format: u32,
    last_time_ms: TimeOrRefusal,
    zone_time_ms: Option<u64>,
    zone: Option<ZoneRecord>,
    revision: u64,
    next_seq: u64,
    head: Option<Head>,
    nodes: Vec<Node>,
    targets: Vec<TargetRecord>,
    sources: Vec<Source>,
    #[serde(default)]
    former_sources: Vec<Source>,
    checkpoints: ReadCheckpoints,
    layers: Vec<Layer>,
    sectors: Vec<RawSector>,
    copies: Vec<Copy>,
    #[serde(default)]
    policy: Policy,
    #[serde(default)]
    users: Vec<User>,
    difference: Option<Difference>,
}

#[derive(Serialize)]
struct Borrowed<'a> {
    format: u32,
    last_time_ms: TimeOrRefusal,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone_time_ms: Option<u64>,
    zone: &'a Option<ZoneRecord>,
    revision: u64,
    next_seq: u64,
    head: &'a Option<Head>,
    nodes: Vec<&'a Node>,
    targets: Vec<&'a TargetRecord>,
    sources: Vec<Cow<'a, Source>>,
    former_sources: Vec<Cow<'a, Source>>,
    checkpoints: Listed<'a, Checkpoint>,
    layers: Vec<&'a Layer>,
    sectors: Vec<&'a RawSector>,
    copies: Listed<'a, Copy>,
    policy: &'a Policy,
    users: Vec<&'a User>,
    #[serde(skip_serializing_if = "Option::is_none")]
    difference: Option<Difference>,
}

#[derive(Serialize, Deserialize)]
struct Difference {
    checkpoints: TableDeltaSummary<CheckpointId>,
    layers: TableDeltaSummary<LayerId>,
    sectors: TableDeltaSummary<SectorId>,
    copies: TableDeltaSummary<CopyId>,
}

/// The part of a table's difference that its changed records do not show.
#[derive(Serialize, Deserialize)]
struct TableDeltaSummary<K> {
    removed: Vec<K>,
    /// The number of records afterwards.
    count: usize,
}

impl<K: TableKey> TableDeltaSummary<K> {
    fn of<V: TableRecord>(table: &RecordTable<K, V>) -> Self {
        Self { removed: Vec::new(), count: table.len() }
    }

    /// Lists the record, or notes that it is gone.
    fn add<'a, V: TableRecord>(&mut self, id: K, table: &'a RecordTable<K, V>, listed: &mut Vec<&'a V>) {
        match table.get(&id) {
            Some(record) => listed.push(record),
            None => self.removed.push(id),
        }
    }

    fn apply<V: TableRecord>(&self, table: &mut RecordTable<K, V>) -> io::Result<()> {
        for id in &self.removed {
            table.remove(id);
        }
        if table.len() == self.count { Ok(()) } else { Err(misfit()) }
    }
}

fn misfit() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, t!("the two parts of the state do not belong together"))
}

/// Records whose written form depends on others.
struct Listed<'a, V> {
    state: &'a State,
    records: Vec<&'a V>,
}

impl Serialize for Listed<'_, Checkpoint> {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_seq(self.records.iter().map(|checkpoint| compact(checkpoint, &self.state.checkpoints)))
    }
}

/// Leaves out the keys of write-only sectors. Everybody who has the zone's secret can read system data, and it stays on
/// targets for long.
impl Serialize for Listed<'_, Copy> {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_seq(self.records.iter().map(|&copy| match self.state.sectors.get(&copy.sector) {
            Some(sector) if sector.write_only => Cow::Owned(Copy { sealed_dek: String::new(), ..copy.clone() }),
            _ => Cow::Borrowed(copy),
        }))
    }
}

impl<'a> Borrowed<'a> {
    fn without_tables(state: &'a State) -> Self {
        let level = state.feature_level();
        let mut last_time_ms = TimeOrRefusal::Time(state.last_time_ms);
        let mut zone_time_ms = None;
        if level > FORMAT {
            last_time_ms = TimeOrRefusal::Refusal(t!("the zone has feature level {level}: use a newer zoneward"));
            zone_time_ms = Some(state.last_time_ms);
        }
        let to_mark = sources_to_mark(state);
        Self {
            format: FORMAT,
            last_time_ms,
            zone_time_ms,
            zone: &state.zone,
            revision: state.revision,
            next_seq: state.next_seq,
            head: &state.head,
            nodes: state.nodes.values().collect(),
            targets: state.targets.values().collect(),
            sources: state.sources.values().map(|source| marked(source, &to_mark)).collect(),
            former_sources: state.former.values().map(|source| marked(source, &to_mark)).collect(),
            checkpoints: Listed { state, records: Vec::new() },
            layers: Vec::new(),
            sectors: Vec::new(),
            copies: Listed { state, records: Vec::new() },
            policy: &state.policy,
            users: state.users.values().collect(),
            difference: None,
        }
    }

    /// Not generic, so that only this crate compiles the writers of all records.
    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut out = io::BufWriter::with_capacity(64 << 10, out);
        serde_json::to_writer(&mut out, self)?;
        out.into_inner()?;
        Ok(())
    }
}

pub fn export_state(state: &State, mut out: impl Write) -> io::Result<()> {
    let mut doc = Borrowed::without_tables(state);
    doc.checkpoints.records.extend(state.checkpoints.values());
    doc.layers.extend(state.layers.values());
    doc.sectors.extend(state.sectors.values());
    doc.copies.records.extend(state.copies.values());
    in_english(|| doc.write(&mut out))
}

/// Writes the difference from an earlier state. `changed` must name each checkpoint, layer, sector and copy that has
/// changed since. All other kinds of record are written whole.
pub fn export_difference(state: &State, changed: &BTreeSet<StateRow>, mut out: impl Write) -> io::Result<()> {
    let mut doc = Borrowed::without_tables(state);
    let mut rest = Difference {
        checkpoints: TableDeltaSummary::of(&state.checkpoints),
        layers: TableDeltaSummary::of(&state.layers),
        sectors: TableDeltaSummary::of(&state.sectors),
        copies: TableDeltaSummary::of(&state.copies),
    };
    for row in changed {
        match *row {
            StateRow::Checkpoint(id) => rest.checkpoints.add(id, &state.checkpoints, &mut doc.checkpoints.records),
            StateRow::Layer(id) => rest.layers.add(id, &state.layers, &mut doc.layers),
            StateRow::Sector(id) => rest.sectors.add(id, &state.sectors, &mut doc.sectors),
            StateRow::Copy(id) => rest.copies.add(id, &state.copies, &mut doc.copies.records),
            _ => {}
        }
    }
    doc.difference = Some(rest);
    in_english(|| doc.write(&mut out))
}

pub fn import_state(json: &[u8]) -> io::Result<State> {
    import(None, json)
}

/// Reads a state from its difference to `base`.
pub fn import_difference(base: State, json: &[u8]) -> io::Result<State> {
    import(Some(base), json)
}

fn import(base: Option<State>, json: &[u8]) -> io::Result<State> {
    if json.len() as u64 > EXPORT_LEN_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let doc: Document = serde_json::from_slice(json)?;
    if !(OLDEST_LEVEL..=FORMAT).contains(&doc.format) {
        return Err(io::Error::other(t!(
            "the state has format {}, but this program supports up to {FORMAT}",
            doc.format
        )));
    }
    let level = doc.zone.as_ref().map_or(OLDEST_LEVEL, |zone| zone.feature_level);
    if level > LEVEL {
        return Err(io::Error::other(t!("the zone has feature level {level}: use a newer zoneward")));
    }
    let last_time_ms = match (doc.last_time_ms, doc.zone_time_ms) {
        (TimeOrRefusal::Time(ms), _) | (TimeOrRefusal::Refusal(_), Some(ms)) => ms,
        (TimeOrRefusal::Refusal(text), None) => return Err(io::Error::new(io::ErrorKind::InvalidData, text)),
    };
    if base.is_some() != doc.difference.is_some() {
        return Err(misfit());
    }
    let base = base.unwrap_or_default();
    let mut state = State {
        zone: doc.zone,
        nodes: by_id("node", doc.nodes, |x| x.id)?.collect(),
        targets: by_id("target", doc.targets, |x| x.id)?.collect(),
        sources: by_id("source", unmarked(doc.sources), |x| x.id)?.collect(),
        former: by_id("former source", unmarked(doc.former_sources), |x| x.id)?.collect(),
        checkpoints: base.checkpoints,
        layers: base.layers,
        sectors: base.sectors,
        copies: base.copies,
        head: doc.head,
        policy: doc.policy,
        users: by_id("user", doc.users, |x| x.id)?.collect(),
        // The holders of work in the exported zone hold none in the zone that is made from it.
        leases: BTreeMap::new(),
        invites: BTreeMap::new(),
        // A token that was revoked after the export must not become valid again.
        tokens: BTreeMap::new(),
        changes: Default::default(),
        revision: doc.revision,
        next_seq: doc.next_seq,
        last_time_ms,
        derived: Default::default(),
    };
    state.layers.extend(by_id("layer", doc.layers, |x| x.id)?);
    state.sectors.extend(by_id("sector", doc.sectors, |x| x.id)?);
    state.copies.extend(by_id("copy", doc.copies, |x| x.id)?);
    refuse_doubled("checkpoint", doc.checkpoints.ids())?;
    let expanded = doc.checkpoints.expand_into(&mut state.checkpoints, &RecordTable::default());
    expanded.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
    if let Some(rest) = doc.difference {
        rest.checkpoints.apply(&mut state.checkpoints)?;
        rest.layers.apply(&mut state.layers)?;
        rest.sectors.apply(&mut state.sectors)?;
        rest.copies.apply(&mut state.copies)?;
    }
    migrate(&mut state);
    Ok(state)
}

fn by_id<K: TableKey + Display, V>(
    what: &'static str,
    all: Vec<V>,
    id: fn(&V) -> K,
) -> io::Result<impl Iterator<Item = (K, V)>> {
    refuse_doubled(what, all.iter().map(id))?;
    Ok(all.into_iter().map(move |record| (id(&record), record)))
}

/// Zoneward never writes an id twice, and choosing one of the two records would be a guess.
fn refuse_doubled<K: TableKey + Display>(what: &'static str, ids: impl Iterator<Item = K>) -> io::Result<()> {
    let mut seen = BTreeSet::new();
    for id in ids {
        if !seen.insert(id) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, t!("the {what:t} {id} appears twice in the state")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    fn text(state: &State) -> String {
        let mut out = Vec::new();
        export_state(state, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn an_exported_state_is_imported_unchanged() {
        let mut state = State::default();
        for (i, command) in samples::story().iter().enumerate() {
            samples::done(&mut state, i as u64 + 1, command);
            // Tokens are not exported.
            let expected = State { tokens: BTreeMap::new(), ..state.clone() };
            assert_eq!(import_state(text(&state).as_bytes()).unwrap(), expected, "after {command:?}");
        }
        let json: serde_json::Value = serde_json::from_str(&text(&state)).unwrap();
        for key in ["sources", "checkpoints", "layers", "sectors", "copies", "targets", "nodes"] {
            assert!(json[key].as_array().is_some_and(|a| !a.is_empty()), "{key}");
        }
        assert_eq!(json["format"], FORMAT);
        assert_eq!(json["zone"]["id"], samples::zone().to_string());
        assert_eq!(json["head"]["n"], 1);
        assert_eq!(json["sources"][0]["path"], "/home/ann");
        assert_eq!(json["sources"][1]["path"]["b64"], "L2gv/w==");
        assert_eq!(json["copies"][0]["state"], "stored");
    }

    #[test]
    fn a_higher_feature_level_keeps_the_format_and_stops_programs_that_do_not_speak_it() {
        let mut state = State { tokens: BTreeMap::new(), ..samples::state() };
        state.zone.as_mut().unwrap().feature_level = LEVEL;
        assert_eq!(import_state(text(&state).as_bytes()).unwrap(), state);
        let json: serde_json::Value = serde_json::from_str(&text(&state)).unwrap();
        assert_eq!(json["format"], 5, "the rescue script of 0.5.0 reads it");
        assert!(json["last_time_ms"].is_string(), "the program of 0.5.0 does not");

        state.zone.as_mut().unwrap().feature_level = LEVEL + 1;
        let error = import_state(text(&state).as_bytes()).unwrap_err();
        assert!(error.to_string().contains("use a newer zoneward"), "{error}");
    }

    #[test]
    fn importing_other_formats_cut_documents_and_doubled_records_is_refused() {
        let good = text(&samples::state());
        let newer = good.replace("\"format\":5", &format!("\"format\":{}", FORMAT + 1));
        assert!(import_state(newer.as_bytes()).is_err());
        for cut in (0..good.len()).step_by(97) {
            assert!(import_state(&good.as_bytes()[..cut]).is_err(), "cut at {cut}");
        }
        let mut json: serde_json::Value = serde_json::from_str(&good).unwrap();
        let first = json["copies"][0].clone();
        json["copies"].as_array_mut().unwrap().push(first);
        let e = import_state(json.to_string().as_bytes()).unwrap_err();
        assert!(e.to_string().contains("twice"), "{e}");
        assert!(import_state(&b"[]"[..]).is_err());
        assert!(import_state(&[0xff; 64][..]).is_err());
    }
}
