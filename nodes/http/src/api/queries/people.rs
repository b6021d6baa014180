//! The people of this node's console, the folders that they can be given, and what they did.

use zoneward_base::message::Text;
use zoneward_ops::health::activity_log::devices_of;
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_sectors::ids::SourceId;

use crate::api::changes::aside;
use crate::api::{Api, Problem};
use crate::console_auth::audit_log::AuditEntry;
use crate::console_auth::people::{Person, Profile};

/// Audit entries in one answer.
pub const ENTRIES: usize = 50;

/// A person without their password.
#[derive(Clone, Debug, Default)]
pub struct PersonView {
    pub id: String,
    pub profile: Profile,
    /// When the password expires.
    pub expires: Option<String>,
    pub is_expired: bool,
}

impl PersonView {
    pub fn of(person: &Person, now_ms: u64) -> Self {
        let expires = person.expires_ms().map(utc_time);
        let is_expired = person.is_expired(now_ms);
        Self { id: person.id.clone(), profile: person.profile.clone(), expires, is_expired }
    }
}

/// A source that is backed up, or that older backups hold.
#[derive(Clone, Debug)]
pub struct FolderView {
    pub id: SourceId,
    pub path: String,
    pub devices: Vec<String>,
    pub is_former: bool,
}

#[derive(Clone, Debug, Default)]
pub struct PeopleView {
    pub people: Vec<PersonView>,
    pub folders: Vec<FolderView>,
}

pub fn people(api: &Api, now_ms: u64) -> PeopleView {
    let state = api.node.cluster.view();
    let mut folders: Vec<_> = state
        .sources_ever()
        .map(|s| FolderView {
            id: s.id,
            path: show_path(&s.path),
            devices: devices_of(&state, [s]),
            is_former: !state.sources.contains_key(&s.id),
        })
        .collect();
    folders.sort_by(|a, b| (a.is_former, &a.path).cmp(&(b.is_former, &b.path)));
    PeopleView {
        people: api.console_auth.browsers().people().iter().map(|p| PersonView::of(p, now_ms)).collect(),
        folders,
    }
}

/// The newest first. It has one more than [`ENTRIES`] if there are older ones.
pub async fn audit_log(api: &Api, skip: usize) -> Result<Vec<AuditEntry>, Problem> {
    let console_auth = api.console_auth.clone();
    aside(move || console_auth.audit_log.read(skip, ENTRIES + 1))
        .await?
        .map_err(|e| Problem::internal(api.outside(&Text::of(&e))))
}

/// The name of the source, target, node or person with this id. `kind` is the folder of its page.
pub fn name_of(api: &Api, kind: &str, id: &str) -> Option<String> {
    let state = api.node.cluster.view();
    match kind {
        "sources" => state.source_ever(id.parse().ok()?).map(|source| show_path(&state.full_name(source))),
        "targets" => state.targets.get(&id.parse().ok()?).map(|target| target.name.clone()),
        "devices" => state.device_name(id.parse().ok()?).map(str::to_owned),
        "activity" => state.checkpoints.get(&id.parse().ok()?).map(|c| c.seq.to_string()),
        "people" => api.console_auth.browsers().person(id).map(|person| person.profile.name.clone()),
        _ => None,
    }
}
