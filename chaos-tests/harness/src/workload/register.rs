//! A register that every release has: the `cron` of a paused schedule. Each change writes a new value, with `If-Match`.

use std::sync::atomic::Ordering::SeqCst;

use anyhow::{Result, ensure};

use crate::history::{Answer, Op, Outcome};
use crate::util::text;
use crate::world::Host;
use crate::world::api::Reply;

const PATH: &str = "schedules/register";
/// The first value and the number of values of minute, hour, day and month.
const FIELDS: [(u64, u64); 4] = [(0, 60), (0, 24), (1, 28), (1, 12)];

fn body(mut value: u64) -> String {
    let fields = FIELDS.map(|(first, count)| {
        let field = first + value % count;
        value /= count;
        field.to_string()
    });
    format!(r#"{{"cron": "{} *", "paused": true}}"#, fields.join(" "))
}

fn value_of(cron: &str) -> Result<u64> {
    let fields: Vec<_> = cron.split(' ').zip(FIELDS).collect();
    fields.iter().try_rfold(0, |value, (field, (first, count))| Ok(value * count + field.parse::<u64>()? - first))
}

pub fn create(host: &Host) -> Result<()> {
    host.world.until(|| host.get(PATH).or_else(|_| host.request("PUT", PATH, "", &body(0))?.json())).map(drop)
}

/// Changes a paused schedule of this host's own until the zone has reached that revision, and removes the schedule.
pub fn change_until(host: &Host, goal: u64) -> Result<()> {
    let path = format!("schedules/filler-{}", host.name);
    let condition = |reply: &Reply| match reply.header("etag") {
        "" => String::new(),
        etag => format!("If-Match: {etag}\r\n"),
    };
    // After a failure, the last change may have counted or not.
    let read = || anyhow::Ok(condition(&host.request("GET", &path, "", "")?));
    let mut known = None;
    for value in 0.. {
        let revision = host.world.until(|| {
            let headers = match known.take() {
                Some(headers) => headers,
                None => read()?,
            };
            let mut reply = host.request("PUT", &path, &headers, &body(value))?;
            reply.json()?;
            known = Some(condition(&reply));
            reply.revision()
        })?;
        if revision >= goal {
            break;
        }
    }
    host.world.until(|| {
        let status = host.request("DELETE", &path, &read()?, "")?.status;
        ensure!(status < 300 || status == 404, "status {status}");
        Ok(())
    })
}

/// Reads the register, and changes it. A `fresh` read asks for all changes that were acknowledged.
pub fn increase(host: &Host, fresh: bool) -> Answer {
    let (world, load) = (host.world, &host.world.workload);
    let (min_revision, mut etag) = (if fresh { load.revision.load(SeqCst) } else { 0 }, String::new());
    let read = world.history.call(&host.name, Op::Read { min_revision }, || {
        let mut reply = host.request("GET", &format!("{PATH}?min_revision={min_revision}"), "", "")?;
        etag = reply.header("etag").into();
        Ok(Answer { value: value_of(text(&reply.json()?["cron"]))?, revision: reply.revision()?, ..Answer::default() })
    });
    if !read.is_ok() {
        return read;
    }
    let (to, program) = (load.value.fetch_add(1, SeqCst) + 1, host.program());
    world.history.call(&host.name, Op::Change { from: read.value, to }, || {
        let mut reply = host.request("PUT", PATH, &format!("If-Match: {etag}\r\n"), &body(to))?;
        if (400..500).contains(&reply.status) {
            // The first two releases may refuse their own second try of a change that counted.
            let is_sure = program.level > 2 || program.name == "new";
            return Ok(Answer::new(
                if is_sure { Outcome::Refused } else { Outcome::Unknown },
                format!("status {}", reply.status),
            ));
        }
        reply.json()?;
        let revision = reply.revision()?;
        crate::util::lock(&load.commits).push(std::time::Instant::now());
        load.revision.fetch_max(revision, SeqCst);
        Ok(Answer { revision, ..Answer::default() })
    })
}
