//! `tag`, and the tags of `backup --tag`.

use zoneward_base::message::Text;
use zoneward_ops::errors::Failure;
use zoneward_ops::retention::{self, OwnerKeyPrompt, TagChange, check_tags, records};
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;

use super::{find, is_available, line, owner_keys};
use crate::cli::{GlobalArgs, TagArgs};
use crate::commands::{open, operate};
use crate::output::Out;

pub fn tag(g: &GlobalArgs, out: Out, a: &TagArgs) -> Result<i32, Failure> {
    check_tags(&a.add, "")?;
    let mut zone = open(g)?;
    let ids = find(zone.state(), &a.checkpoints)?;
    let tags = TagChange::Edit { add: a.add.clone(), remove: a.remove.clone() };
    let keys = owner_keys(g);
    let available = is_available(g).then_some::<OwnerKeyPrompt<'_>>(&keys);
    let back = operate(g, &mut zone, |cx| retention::tag_as_owner(cx, &ids, &tags, None, available))?;
    let mut reported = Vec::new();
    for c in records(zone.state(), &ids) {
        reported.push(serde_json::json!({"id": c.id, "tags": c.tags, "forgotten": c.forgotten.is_some()}));
        out.say(Text::plain(line(c)));
        if back.contains(&c.id) {
            out.say(t!("forgotten checkpoint {} was undeleted, because the retention policy keeps this tag", c.seq));
        }
    }
    out.json(&serde_json::json!({"schema": "zoneward.tag/1", "checkpoints": reported}));
    Ok(0)
}

/// Tags new checkpoints. A daemon's retention policy may have forgotten one of them already.
pub fn add_tags(g: &GlobalArgs, zone: &mut Zone, made: &[CheckpointId], tags: &[String]) -> Result<(), Failure> {
    if tags.is_empty() {
        return Ok(());
    }
    zone.refresh();
    let tags = TagChange::Edit { add: tags.to_vec(), remove: Vec::new() };
    operate(g, zone, |cx| retention::tag(cx, made, &tags, None)).map(drop)
}
