//! `backup --stdin`.

use std::io::IsTerminal;

use zoneward_ops::errors::{Failure, table};
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sources::kinds::stream::input::InputOffer;
use zoneward_zone::Zone;

use crate::cli::BackupArgs;

/// Offers standard input to the packer. The option and a stream without a command need each other.
pub(super) fn offer(
    zone: &Zone,
    a: &BackupArgs,
    sources: &[SourceId],
    interrupted: &[CheckpointId],
) -> Result<Option<InputOffer>, Failure> {
    let piped = sources.iter().filter_map(|id| zone.state().sources.get(id)).find(|s| s.is_piped());
    match piped {
        None if !a.stdin => Ok(None),
        Some(s) if a.stdin && a.paths.len() == 1 && s.is_on(zone.node()) && !std::io::stdin().is_terminal() => {
            // A checkpoint that is under way would take the input, and this command would not wait for that one.
            if let Some(c) = zone.state().reading(s.id)
                && !interrupted.contains(&c.id)
            {
                return Err(Failure::new(table::CONFLICT, t!("checkpoint {} is still being created", c.seq)));
            }
            let offer =
                InputOffer::new(zone.home.dir(), s.id, std::io::stdin(), zoneward_ops::process::interrupt::stop());
            Ok(Some(offer.map_err(|e| e.of(&s.path))?))
        }
        _ => Err(Failure::new(
            table::WORKLOAD_UNFIT,
            "--stdin requires a pipe and exactly one stream source of this node that has no --command",
        )
        .help("pipe a program's output into: zoneward backup stream://NAME --stdin")),
    }
}
