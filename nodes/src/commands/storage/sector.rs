//! `sector ls` and `sector cat`: raw sectors as they are.

use std::io::{Read, Write};
use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::records::{CopyState, RawSector};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::text::units::{bytes, local_time, show_path, utc_time};
use zoneward_sectors::format::frames::FrameReader;
use zoneward_sectors::format::pax::TarReader;
use zoneward_sectors::format::sector_reader::SectorReader;
use zoneward_sectors::limits::SEGMENT_LEN;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use crate::cli::{GlobalArgs, SectorCommand};
use crate::columns::{left, listed, word};
use crate::commands::{ZoneUse, open, open_for};
use crate::output::Out;

fn find<'a>(zone: &'a Zone, text: &str) -> Result<&'a RawSector, Failure> {
    let fits: Vec<_> =
        zone.state().sectors.values().filter(|s| s.is_sealed() && s.id.to_string().starts_with(text)).collect();
    match fits[..] {
        [one] => Ok(one),
        [] => {
            Err(Failure::new(table::NO_SUCH_SECTOR, t!("no sector matches {text:?}"))
                .help("zoneward sector ls lists them"))
        }
        _ => Err(Failure::new(table::NO_SUCH_SECTOR, t!("{text:?} matches several sectors: use a longer id prefix"))),
    }
}

fn reader(zone: &Zone, s: &RawSector) -> Result<Arc<SectorReader>, Failure> {
    Ok(zone.opener().sector(zone.table().number(s.id)).map_err(ZoneError::from)?)
}

pub fn sector(g: &GlobalArgs, out: Out, command: SectorCommand) -> Result<i32, Failure> {
    let zone = if matches!(command, SectorCommand::Salvage { .. }) { open_for(g, ZoneUse::Read) } else { open(g) }?;
    match command {
        SectorCommand::Salvage { to } => crate::commands::reading::salvage::salvage(g, out, &zone, &to),
        SectorCommand::Ls { id: None } => list(&zone, out),
        SectorCommand::Ls { id: Some(id) } => members(&zone, out, &id),
        SectorCommand::Cat { id } => cat(&zone, &id),
    }
}

fn list(zone: &Zone, out: Out) -> Result<i32, Failure> {
    let mut all: Vec<_> = zone.state().sectors.values().filter(|s| s.is_sealed()).collect();
    all.sort_by_key(|s| (s.created_ms, s.id));
    let target = |id| zone.state().targets.get(id).map_or_else(String::new, |t| t.name.clone());
    let keyless = zone.state().keyless();
    let mut rows = Vec::new();
    for s in all {
        let copies: Vec<_> = zone.state().copies.of(s.id).filter(|c| !c.is_open()).collect();
        rows.push(serde_json::json!({
            "id": s.id, "raw_id": s.raw_id, "class_bytes": 1u64 << s.class_log2, "raw_bytes": s.raw_len, "tar_bytes": s.tar_len,
            "system": s.system, "base": s.base, "keyless": keyless.contains(&s.id), "checkpoint": s.checkpoint, "created": utc_time(s.created_ms), "copies_wanted": s.copies_wanted,
            "copies": copies.iter().map(|c| serde_json::json!({
                "id": c.id, "target": target(&c.target), "state": c.state, "bytes": c.stored_len,
                "verified": c.verified_ms.map(utc_time), "audited": c.audited_ms.map(utc_time),
                "read": c.read_ms.map(utc_time), "trouble": c.trouble, "relayed": c.relayed.map(|r| r.copy),
                "challenges": c.stripes.as_ref().map(|s| serde_json::json!({"told": s.next, "left": s.left()})),
            })).collect::<Vec<_>>(),
        }));
        let on: Vec<String> = copies
            .iter()
            .map(|c| format!("{} ({})", target(&c.target).to_lowercase(), word(state_name(c.state))))
            .collect();
        let kind = match (s.system, keyless.contains(&s.id)) {
            (true, _) => "system",
            (false, true) => "data, write-only",
            (false, false) => "data",
        };
        let kind = left(&word(kind), 6);
        let of = word("of");
        out.answer(format!(
            "{}  {kind}  {:>8} {of} {:>8}  {}  {}",
            s.id,
            bytes(s.raw_len),
            bytes(1 << s.class_log2),
            local_time(s.created_ms),
            on.join(", ")
        ));
        for c in &copies {
            if let Some(fault) = &c.trouble {
                out.answer(format!("    {}: {}", target(&c.target), listed(Text::of(fault))));
            }
        }
    }
    out.json(&serde_json::json!({"schema": "zoneward.sectors/1", "sectors": rows}));
    Ok(0)
}

fn state_name(state: CopyState) -> &'static str {
    match state {
        CopyState::Open => "open",
        CopyState::Stored => "stored",
        CopyState::Abandoned => "abandoned",
        CopyState::Damaged => "damaged",
        CopyState::Lost => "lost",
    }
}

struct TarStream {
    reader: Arc<SectorReader>,
    frames: FrameReader,
    next: usize,
    current: Vec<u8>,
    at: usize,
}

impl Read for TarStream {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        if self.at == self.current.len() {
            if self.next == self.reader.table().frames() {
                return Ok(0);
            }
            self.current = self.reader.read_frame(self.next, &mut self.frames).map_err(std::io::Error::other)?;
            self.next += 1;
            self.at = 0;
        }
        let n = buf.len().min(self.current.len() - self.at);
        buf[..n].copy_from_slice(&self.current[self.at..self.at + n]);
        self.at += n;
        Ok(n)
    }
}

fn members(zone: &Zone, out: Out, id: &str) -> Result<i32, Failure> {
    let s = find(zone, id)?;
    let damaged = |e: &dyn std::error::Error| {
        Failure::new(table::DATA_DAMAGED, t!("sector {} cannot be read", s.id)).why(chain(e))
    };
    let frames = FrameReader::new().map_err(|e| damaged(&e))?;
    let stream = TarStream { reader: reader(zone, s)?, frames, next: 0, current: Vec::new(), at: 0 };
    let mut tar = TarReader::new(stream);
    let mut n = 0u64;
    while let Some(m) = tar.next_member().map_err(|e| damaged(&e))? {
        n += 1;
        out.json(
            &serde_json::json!({"type": "item", "name": show_path(&m.name), "size": m.size, "offset": m.data_offset}),
        );
        out.answer(format!("{:>12}  {}", m.size, show_path(&m.name)));
    }
    out.json(&serde_json::json!({"type": "summary", "schema": "zoneward.sector/1", "members": n}));
    Ok(0)
}

fn cat(zone: &Zone, id: &str) -> Result<i32, Failure> {
    let s = find(zone, id)?;
    let reader = reader(zone, s)?;
    let mut out = std::io::stdout().lock();
    let mut scratch = Vec::new();
    let mut plain = Vec::with_capacity(SEGMENT_LEN);
    for i in 0..reader.layout().segments() {
        plain.resize(reader.layout().segment_len(i), 0);
        reader
            .read_segment(i, &mut scratch, &mut plain)
            .map_err(|e| Failure::new(table::DATA_DAMAGED, t!("sector {} cannot be read", s.id)).why(chain(&e)))?;
        if out.write_all(&plain).is_err() {
            return Ok(0); // Whoever read has enough.
        }
    }
    Ok(0)
}
