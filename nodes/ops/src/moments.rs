//! A continuous source can be restored at a *recovery point* between two backups, so `latest` and `--at TIME` do not
//! always mean a checkpoint.
//!
//! This file decides which state a request means. It also describes the state used for each source, because that may be
//! older than the requested time, or have corrupted or missing files.

pub mod changes;
pub mod coverage;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_restore::moment::TakenState;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::util::paths::absolute;

use crate::errors::{Failure, table, typed};
use crate::text::time_input::exact;
use crate::text::units::{count, show_path, utc_time};
pub use zoneward_restore::planning::point_in_time::RestoreTime;

/// The state that a checkpoint's name means, alone or with a time.
pub fn when(state: &State, checkpoint: &str, at_ms: Option<u64>) -> Result<RestoreTime, Failure> {
    const ONLY_LATEST: &str = "a time already determines the checkpoint, so it can be used only with latest";
    match (checkpoint, at_ms) {
        ("latest", Some(ms)) => Ok(RestoreTime::At(ms)),
        ("latest", None) if state.has_moments() => Ok(RestoreTime::Newest),
        (_, None) => Ok(RestoreTime::Checkpoint),
        _ => Err(Failure::new(table::BAD_COMMAND_LINE, ONLY_LATEST).at("/at", ONLY_LATEST)),
    }
}

/// The state that was used for one source.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Taken)]
pub struct TakenView {
    pub source: String,
    /// The time of its content.
    #[schema(format = DateTime)]
    pub at: String,
    /// The same in the node's local time, with its offset.
    #[schema(format = DateTime)]
    pub local: String,
    /// The number of the backup that was used, or that the recovery point builds on.
    pub checkpoint: u64,
    /// False if it is that backup as it was made.
    pub moment: bool,
    #[serde(skip)]
    pub is_emptied: bool,
    /// Files of that backup that look corrupted in the recovery point, if they are enough for an alarm.
    pub ruined: u64,
    #[serde(skip)]
    pub is_stray: bool,
    /// Files whose last change the recovery point lacks, and the first of them.
    pub late_count: u64,
    pub late: Vec<String>,
}

impl TakenView {
    pub fn all(state: &State, me: NodeId, all_taken: &[TakenState]) -> Vec<Self> {
        let of = |taken: &TakenState| {
            let source = match state.source_ever(taken.source) {
                Some(source) => show_path(&state.name_on(me, source)),
                None => taken.source.to_string(),
            };
            let whole =
                |path: &String| String::from_utf8_lossy(&absolute(source.as_bytes(), path.as_bytes())).into_owned();
            let at = utc_time(taken.at_ms);
            let local = exact(taken.at_ms);
            let late = taken.late.iter().map(whole).collect();
            Self {
                source,
                at,
                local,
                checkpoint: taken.seq,
                moment: taken.is_moment,
                is_emptied: taken.is_emptied,
                ruined: taken.ruined,
                is_stray: taken.is_stray,
                late_count: taken.late_count,
                late,
            }
        };
        let mut all: Vec<_> = all_taken.iter().map(of).collect();
        all.sort_by(|a, b| a.source.cmp(&b.source));
        all
    }

    pub fn text(&self, when: RestoreTime) -> Text {
        let Self { source, local, checkpoint, .. } = self;
        match (self.moment, when) {
            (true, _) if self.is_emptied => {
                t!("using {source} as of {local}, after most files of checkpoint {checkpoint} were deleted or moved. \
                 For an earlier recovery point, add --at TIME")
            }
            (true, RestoreTime::Newest) => {
                t!("using the newest recovery point of {source}, {local}. For an earlier one, add --at TIME")
            }
            (true, _) => t!("using {source} as it was at {local}"),
            (false, _) => t!("using {source} from checkpoint {checkpoint}, as it was at {local}"),
        }
    }

    pub fn warnings(&self) -> impl Iterator<Item = Text> {
        let source = &self.source;
        let late = self.late.iter().map(|path| t!("this recovery point does not include the last change to {path}"));
        let mut all = Vec::new();
        if self.is_stray {
            let stray = t!("this recovery point of {source} is from its previous node. Another node had already \
                 taken over by then");
            all.push(stray);
        }
        if self.ruined > 0 {
            all.push(t!(
                "this recovery point of {source} has files that look encrypted or damaged, possibly by ransomware: {}",
                count(self.ruined)
            ));
            all.push(t!("to restore the last good versions: zoneward undo {}", typed(source)));
        }
        all.into_iter().chain(late)
    }
}

/// The exit code of a command that would end with `code`. Damage may have cost it a newer recovery point.
pub fn exit_code(view: Option<&zoneward_restore::moment::ZoneAtTime>, code: i32) -> i32 {
    let Some(view) = view else { return code };
    let has_damage = view.doubts.iter().any(|doubt| doubt.damage);
    if has_damage { crate::errors::exit::DAMAGE } else { code }
}
