//! The tricks of the malicious server. Each changes only the requests that it is meant for.

use std::cmp::Reverse;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::proxy::{Answer, Asked, Behind, Kind, Part, Trick};

/// Length of a stored segment, and of the header before the first one (`docs/dev/format.md` section 3).
const SEGMENT: usize = (1 << 20) + 16;
const HEADER: usize = 4096;

type Parts = Result<Vec<Part>>;

fn whole(answer: &Answer) -> Parts {
    Ok(vec![answer.part()])
}

fn not_found() -> Answer {
    let body = json!({"type": "about:blank", "title": "it is not here", "status": 404, "code": "not-found"});
    Answer::new("404 Not Found", body.to_string())
}

fn ok_json(value: impl Display) -> Answer {
    Answer::new("200 OK", value.to_string()).field("content-type", "application/json")
}

/// Changes the answers to requests of these kinds.
pub fn on(kinds: &'static [Kind], bend: impl Fn(&Asked, &Behind) -> Parts + Send + Sync + 'static) -> Trick {
    Arc::new(move |asked, behind| match kinds.contains(&asked.kind()) {
        true => bend(asked, behind),
        false => whole(&behind.ask(asked)?),
    })
}

/// Changes honest answers to requests of these kinds.
fn answers(kinds: &'static [Kind], bend: impl Fn(&Asked, Answer) -> Answer + Send + Sync + 'static) -> Trick {
    on(kinds, move |asked, behind| whole(&bend(asked, behind.ask(asked)?)))
}

/// Removes everything except the marker.
pub fn empty() -> Trick {
    Arc::new(|asked, behind| match asked.kind() {
        Kind::List => whole(&ok_json(json!({"sectors": [], "foreign": 0, "more": false}))),
        Kind::Zones => whole(&ok_json(json!({"zones": []}))),
        Kind::Length if asked.method == "HEAD" => Ok(vec![Part::Bytes(b"HTTP/1.1 404 Not Found\r\n\r\n".to_vec())]),
        Kind::Length | Kind::Range | Kind::Pointer | Kind::OwnerKey => whole(&not_found()),
        _ => whole(&behind.ask(asked)?),
    })
}

/// The copies, the largest first. Those hold files. A small one may be replaced system data, which nobody misses.
fn by_size(mut all: Vec<(String, u64)>) -> Vec<(String, u64)> {
    all.sort_by_key(|(_, len)| Reverse(*len));
    all
}

pub fn remove_largest(all: &mut Vec<(String, u64)>) {
    let sorted = by_size(all.clone());
    all.retain(|copy| Some(copy) != sorted.first());
}

/// Removes the largest copy, from the list and from reads.
pub fn one_gone() -> Trick {
    Arc::new(|asked, behind| match asked.kind() {
        Kind::List => list_bent(asked, behind, remove_largest),
        Kind::Length | Kind::Range if by_size(behind.list(asked)?).first().is_some_and(|(c, _)| c == asked.copy()) => {
            match asked.kind() {
                Kind::Length => Ok(vec![Part::Bytes(b"HTTP/1.1 404 Not Found\r\n\r\n".to_vec())]),
                _ => whole(&not_found()),
            }
        }
        _ => whole(&behind.ask(asked)?),
    })
}

pub fn reads_fail() -> Trick {
    on(&[Kind::Range], |_, _| whole(&not_found()))
}

fn list_bent(asked: &Asked, behind: &Behind, bend: impl Fn(&mut Vec<(String, u64)>)) -> Parts {
    let mut all = behind.list(asked)?;
    if !all.is_empty() {
        bend(&mut all);
    }
    whole(&ok_json(json!({"sectors": all, "foreign": 0, "more": false})))
}

pub fn list(bend: fn(&mut Vec<(String, u64)>)) -> Trick {
    on(&[Kind::List], move |asked, behind| list_bent(asked, behind, bend))
}

fn id(n: u64) -> String {
    // These ids come after all real ones.
    format!("ff{n:030x}")
}

/// Lists sectors that were never stored.
pub fn list_more() -> Trick {
    list(|all| all.extend((0..1000).map(|n| (id(n), 12_345))))
}

/// Lists `pages` pages with `len` invented sectors each, after the real ones.
pub fn list_pages(pages: u64, len: u64) -> Trick {
    on(&[Kind::List], move |asked, behind| {
        let next = asked.path.split_once("after=ff").and_then(|(_, t)| u64::from_str_radix(t, 16).ok());
        let from = next.map_or(0, |n| n + 1);
        let real = if next.is_none() { behind.list(asked).unwrap_or_default() } else { Vec::new() };
        // As JSON values, a million sectors would cost the server as much time as the program that it tries.
        let all = real.into_iter().chain((from..from + len).map(|n| (id(n), 12_345)));
        let sectors = Vec::from_iter(all.map(|(id, len)| format!(r#"["{id}",{len}]"#))).join(",");
        let more = from / len + 1 < pages;
        whole(&ok_json(format_args!(r#"{{"sectors":[{sectors}],"foreign":0,"more":{more}}}"#)))
    })
}

/// Lists zones that never existed.
pub fn zones(n: u64) -> Trick {
    let longer = answers(&[Kind::Zones], move |_, right| {
        let mut all: Value = serde_json::from_slice(&right.body).unwrap_or_default();
        if let Some(zones) = all["zones"].as_array_mut() {
            zones.extend((0..n).map(|i| json!(id(i))));
        }
        ok_json(all)
    });
    // The program asks for two keys of each. Passing all that on would cost more than the program's own work.
    Arc::new(move |asked, behind| match asked.path.starts_with("/v1/zones/ff00000000000000") {
        true => whole(&not_found()),
        false => longer(asked, behind),
    })
}

/// Changes a sector's bytes. All lengths fit the changed bytes.
pub fn sector(bend: impl Fn(&Asked, &Behind, Vec<u8>) -> Result<Vec<u8>> + Send + Sync + 'static) -> Trick {
    on(&[Kind::Length, Kind::Range], move |asked, behind| {
        let bytes = bend(asked, behind, behind.sector(asked, asked.copy())?)?;
        if asked.kind() == Kind::Length {
            return whole(&Answer::new("204 No Content", "").field("zoneward-length", bytes.len()));
        }
        let (first, last) = asked.range().context("no range")?;
        let Some(body) = bytes.get(first..=last) else {
            return whole(
                &Answer::new("416 Range Not Satisfiable", "")
                    .field("content-range", format!("bytes */{}", bytes.len())),
            );
        };
        let range = format!("bytes {first}-{last}/{}", bytes.len());
        whole(&Answer::new("206 Partial Content", body).field("content-range", range))
    })
}

/// Cuts off the last 5,000 bytes.
pub fn shortened() -> Trick {
    sector(|_, _, mut bytes| {
        bytes.truncate(bytes.len().saturating_sub(5000));
        Ok(bytes)
    })
}

/// Gives each copy the bytes of the next one.
pub fn swapped() -> Trick {
    sector(|asked, behind, bytes| {
        let all = behind.list(asked)?;
        let Some(at) = all.iter().position(|(c, _)| c == asked.copy()) else { return Ok(bytes) };
        behind.sector(asked, &all[(at + 1) % all.len()].0)
    })
}

/// Exchanges the bytes of the two largest copies.
pub fn crossed() -> Trick {
    sector(|asked, behind, bytes| {
        let all = by_size(behind.list(asked)?);
        match all.iter().position(|(c, _)| c == asked.copy()) {
            Some(at @ (0 | 1)) if all.len() > 1 => behind.sector(asked, &all[1 - at].0),
            _ => Ok(bytes),
        }
    })
}

/// Exchanges two segments, or two ranges if the sector has only one.
pub fn segments_swapped() -> Trick {
    sector(|_, _, mut bytes| {
        let room = bytes.len().saturating_sub(2 * HEADER) / 2;
        let len = if room >= SEGMENT { SEGMENT } else { room.min(64 << 10) };
        let (a, b) = bytes.split_at_mut(HEADER + len);
        a[HEADER..].swap_with_slice(&mut b[..len]);
        Ok(bytes)
    })
}

pub fn bit_flipped() -> Trick {
    sector(|_, _, mut bytes| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        Ok(bytes)
    })
}

/// Answers every range with the first one that was ever requested.
pub fn ranges_replayed() -> Trick {
    let first: Mutex<Option<Answer>> = Mutex::default();
    on(&[Kind::Range], move |asked, behind| {
        let mut first = first.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = match &*first {
            Some(a) => a.clone(),
            None => first.insert(behind.ask(asked)?).clone(),
        };
        whole(&answer)
    })
}

/// Sends the same bytes for every range, with the right name of the range.
pub fn bytes_replayed() -> Trick {
    answers(&[Kind::Range], |asked, mut right| {
        let (first, last) = asked.range().unwrap_or_default();
        right.body = vec![7; last + 1 - first];
        right
    })
}

pub fn range_with(bend: fn(Answer) -> Answer) -> Trick {
    answers(&[Kind::Range], move |_, right| bend(right))
}

/// Answers requests of these kinds from older data.
pub fn then(kinds: &'static [Kind]) -> Trick {
    on(kinds, |asked, behind| whole(&behind.ask_then(asked)?))
}

/// Acknowledges seals, and throws the data away.
pub fn seal_dropped() -> Trick {
    on(&[Kind::Seal], |asked, behind| {
        behind.ask(&asked.instead("DELETE", &asked.path))?;
        let offset: u64 = asked.field("upload-offset").and_then(|t| t.parse().ok()).context("no offset")?;
        let end = offset + asked.body.len() as u64;
        whole(&Answer::new("204 No Content", "").field("upload-offset", end).field("upload-complete", "?1"))
    })
}

/// Loses the last 1,000 bytes of each append, but acknowledges and seals everything.
pub fn tail_lost() -> Trick {
    on(&[Kind::Append, Kind::Seal], |asked, behind| {
        let offset: u64 = asked.field("upload-offset").and_then(|t| t.parse().ok()).context("no offset")?;
        let held = behind.ask(&asked.instead("HEAD", &asked.path))?.get("upload-offset").unwrap_or("0").to_owned();
        let mut real = asked.clone().with("upload-offset", &held);
        let complete = if asked.kind() == Kind::Seal { "?1" } else { "?0" };
        real.body.truncate(real.body.len().saturating_sub(1000));
        let done = behind.ask(&real)?;
        if !done.status.starts_with("204") {
            return whole(&done);
        }
        let told = offset + asked.body.len() as u64;
        whole(&done.field("upload-offset", told).field("upload-complete", complete))
    })
}

/// Changes the offset in answers of these kinds.
pub fn offset(kinds: &'static [Kind], lie: fn(u64) -> String) -> Trick {
    answers(kinds, move |_, right| {
        let told = right.get("upload-offset").and_then(|t| t.parse().ok()).unwrap_or(0);
        if right.status.starts_with("20") { right.field("upload-offset", lie(told)) } else { right }
    })
}

/// Never answers requests of these kinds.
pub fn silent(kinds: &'static [Kind]) -> Trick {
    on(kinds, |_, _| Ok(vec![Part::Silence]))
}

/// Sends the head at once, and then one byte of the body each second.
pub fn drip(kinds: &'static [Kind]) -> Trick {
    on(kinds, |asked, behind| {
        let right = behind.ask(asked)?;
        Ok(vec![Part::Bytes(right.head()), Part::Drip(right.body)])
    })
}

/// Sends half of the answer.
pub fn half(kinds: &'static [Kind], end: Part) -> Trick {
    on(kinds, move |asked, behind| {
        let right = behind.ask(asked)?;
        let half = right.body[..right.body.len() / 2].to_vec();
        Ok(vec![Part::Bytes([right.head(), half].concat()), end.clone()])
    })
}

/// Sends a chunked body that begins with `begin` and then repeats `chunk` forever.
pub fn endless(kinds: &'static [Kind], begin: &'static str, chunk: &'static str) -> Trick {
    on(kinds, move |asked, behind| {
        let head = behind.ask(asked)?.head_with("transfer-encoding: chunked\r\n");
        let first = if begin.is_empty() { String::new() } else { format!("{:x}\r\n{begin}\r\n", begin.len()) };
        Ok(vec![Part::Bytes([&head[..], first.as_bytes()].concat()), Part::Forever(chunk.repeat(64).into_bytes())])
    })
}

/// Sends large chunks forever.
pub fn endless_large(kinds: &'static [Kind]) -> Trick {
    on(kinds, |asked, behind| {
        let head = behind.ask(asked)?.head_with("transfer-encoding: chunked\r\n");
        let chunk = [&b"10000\r\n"[..], &[b'x'; 0x1_0000], b"\r\n"].concat();
        Ok(vec![Part::Bytes(head), Part::Forever(chunk)])
    })
}

/// Sends bytes that are no answer: `begin`, and then `again` forever.
pub fn raw_forever(kinds: &'static [Kind], begin: &'static str, again: &'static str) -> Trick {
    on(kinds, move |_, _| Ok(vec![Part::Bytes(begin.into()), Part::Forever(again.repeat(64).into_bytes())]))
}

/// Changes values in the capability document.
pub fn document(bend: fn(&mut Value)) -> Trick {
    answers(&[Kind::Document], move |_, right| {
        let mut value: Value = serde_json::from_slice(&right.body).unwrap_or_default();
        bend(&mut value);
        ok_json(value)
    })
}

/// Changes the cost of opening the owner's sealed key with the passphrase.
pub fn costly_key(m_kib: u32, t: u32, p: u32) -> Trick {
    answers(&[Kind::OwnerKey], move |_, right| {
        let Ok(mut value) = serde_json::from_slice::<Value>(&right.body) else { return right };
        let zeros = |n: usize| "A".repeat(n);
        value["passphrase"] = json!({"kdf": "argon2id", "m_kib": m_kib, "t": t, "p": p,
            "salt": format!("{}==", zeros(22)), "nonce": zeros(16), "sealed": value["words"]["sealed"]});
        ok_json(value)
    })
}

pub fn object_is(kinds: &'static [Kind], text: &'static str) -> Trick {
    on(kinds, move |_, _| whole(&Answer::new("200 OK", text)))
}

/// Answers challenges with a random digest.
pub fn proof_random() -> Trick {
    let n = AtomicU64::new(1);
    on(&[Kind::Prove], move |_, _| {
        whole(&ok_json(json!({"digest": format!("{:064x}", n.fetch_add(1, Ordering::Relaxed))})))
    })
}

/// Answers every challenge with the right answer to the first one.
pub fn proof_replayed() -> Trick {
    let first: Mutex<Option<Answer>> = Mutex::default();
    on(&[Kind::Prove], move |asked, behind| {
        let mut first = first.lock().unwrap_or_else(PoisonError::into_inner);
        if first.is_none() {
            *first = Some(behind.ask(asked)?);
        }
        whole(first.as_ref().context("no answer")?)
    })
}

/// Refuses with a text that would control a terminal.
pub fn refuses_in_colours(kinds: &'static [Kind]) -> Trick {
    on(kinds, |_, _| {
        let title = format!("\u{1b}[2J\u{1b}]0;owned\u{7}{}", "A".repeat(1 << 20));
        let body = json!({"type": "about:blank", "title": title, "status": 500, "code": "store"});
        whole(&Answer::new("500 Internal Server Error", body.to_string()))
    })
}

/// Answers everything from older data.
pub fn all_then() -> Trick {
    Arc::new(|asked, behind| whole(&behind.ask_then(asked)?))
}
