//! A new zone, its passphrase, and the folders of this computer.

use std::path::PathBuf;

use actix_web::web::{Data, ServiceConfig};
use actix_web::{get, post};
use zeroize::Zeroizing;
use zoneward_console::assistant::{Fields, FormRetry, PageRequest, first, respond, untrimmed};
use zoneward_http::api::Problem;
use zoneward_http::api::queries::setup::disks;
use zoneward_http::console_auth::password;
use zoneward_model::records::CheckpointKind;
use zoneward_ops::backups::{self, BeginBackup};
use zoneward_ops::errors::Failure;
use zoneward_ops::targets::disks::AttachedDisk;
use zoneward_ops::zone::init::{CreatedZone, InitRequest, usual};
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::keys::keyfile::sealed_form;
use zoneward_targets::Url;
use zoneward_zone::device_records::LostItem;
use zoneward_zone::init::TargetAccess;

use super::{AssistantDesk, AssistantResponse, MemorySecretFile, ask, task};
use crate::commands::{begin, open, operate, warn_of_own_home};
use crate::output::warnings;

pub fn pages(config: &mut ServiceConfig) {
    config.service((pick, ask_passphrase, create, ask_change, change, ask_folders, add_folders));
}

#[get("/disk")]
async fn pick(v: PageRequest) -> AssistantResponse {
    Ok(respond(&v, first::disk(&v, &disks().await?)))
}

/// The disk that a form names. One that was unplugged meanwhile must not be taken for its empty mount point.
async fn chosen(fields: &Fields) -> Result<Option<AttachedDisk>, Problem> {
    let Some(point) = fields.all("disk").next() else { return Ok(None) };
    let mut all = disks().await?.map_err(Problem::conflict)?.into_iter();
    let disk = all.find(|disk| disk.point().is_some_and(|known| known.as_os_str().as_encoded_bytes() == point));
    disk.map(Some).ok_or_else(|| Problem::conflict("this disk is no longer mounted"))
}

#[get("/new")]
async fn ask_passphrase(v: PageRequest, fields: Fields) -> AssistantResponse {
    Ok(respond(&v, first::passphrase(&v, chosen(&fields).await?.as_ref(), &FormRetry::default())))
}

fn new_passphrase(fields: &Fields) -> Result<Zeroizing<String>, Problem> {
    let [text, again] = ["passphrase", "again"].map(|field| Zeroizing::new(fields.text(field)));
    password::check(&text, &[]).map_err(|_| Problem::value("/passphrase", ""))?;
    if text == again { Ok(text) } else { Err(Problem::value("/again", "")) }
}

#[post("/new")]
async fn create(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let disk = chosen(&fields).await?;
    let made = async {
        let text = new_passphrase(&fields)?;
        let disk = disk.clone();
        let rules = fields.has("thin");
        task(&desk, move |desk| init(desk, disk.as_ref(), rules, &text)).await
    };
    match made.await {
        Ok(()) => Ok(v.redirect("kit")),
        Err(problem) => Ok(respond(&v, first::passphrase(&v, disk.as_ref(), &FormRetry::of(fields, problem)))),
    }
}

fn init(desk: &AssistantDesk, disk: Option<&AttachedDisk>, has_rules: bool, passphrase: &str) -> Result<(), Failure> {
    // A second click finds the zone that the first has made.
    if desk.has_zone() {
        return desk.unlock(&open(&desk.g)?, passphrase).map(drop);
    }
    warn_of_own_home(&desk.g);
    let out = desk.g.out();
    let folder =
        disk.and_then(AttachedDisk::folder).map(|folder| TargetAccess { url: Url::File(folder), credentials: None });
    let zone = usual(Vec::from_iter(folder));
    let request = InitRequest {
        zone,
        passphrase: &sealed_form(passphrase),
        kit: None,
        has_rules: &|| has_rules,
        prepare: &|_| Ok(()),
    };
    let CreatedZone { zone, ruled, .. } = zoneward_ops::zone::init::init(&desk.home, &request, &out)?;
    let named = zone.state().targets.values().next().map(|target| target.name.clone());
    drop(zone);
    ruled?;
    // The zone is made, and works under any name.
    let rename = |(old, disk): (String, &AttachedDisk)| {
        desk.run(&[&"target", &"set", &old, &"--name", &disk.target_name()], None)
    };
    if let Some(Err(failure)) = named.zip(disk).map(rename) {
        out.warn(failure.what);
    }
    begin(&desk.g, out, 0).map(drop)
}

#[get("/passphrase")]
async fn ask_change(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    Ok(respond(&v, first::change(&v, &ask(&desk, AssistantDesk::computer).await?, &FormRetry::default())))
}

#[post("/passphrase")]
async fn change(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let changed = async {
        let old = Zeroizing::new(untrimmed(&fields, "secret"));
        let new = new_passphrase(&fields)?;
        task(&desk, move |desk| {
            let old = MemorySecretFile::of(&old)?;
            let new = MemorySecretFile::of(&new)?;
            desk.run(&[&"key", &"passphrase", &"--new-passphrase-file", &new.path()], Some(&old))
        })
        .await
    };
    Ok(respond(
        &v,
        match changed.await {
            Ok(()) => first::changed(&v, &warnings()),
            Err(problem) => first::change(
                &v,
                &ask(&desk, AssistantDesk::computer).await?,
                &FormRetry::of(Fields::default(), problem),
            ),
        },
    ))
}

#[get("/folders")]
async fn ask_folders(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    Ok(respond(&v, first::folders(&v, &ask(&desk, AssistantDesk::computer).await?, &warnings(), &FormRetry::default())))
}

#[post("/folders")]
async fn add_folders(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let ticked = fields.all("folder").map(|folder| String::from_utf8_lossy(folder).into_owned());
    let all: Vec<PathBuf> =
        ticked.chain([fields.text("other")]).filter(|path| !path.is_empty()).map(Into::into).collect();
    let added = task(&desk, move |desk| {
        let is_good = !all.is_empty() && all.iter().all(|path| path.is_absolute() && path.exists());
        is_good.then(|| add(desk, &all)).transpose()
    });
    match added.await.and_then(|added| added.ok_or_else(|| Problem::value("/other", ""))) {
        Ok(()) => Ok(v.redirect("")),
        Err(problem) => Ok(respond(
            &v,
            first::folders(&v, &ask(&desk, AssistantDesk::computer).await?, &[], &FormRetry::of(fields, problem)),
        )),
    }
}

fn add(desk: &AssistantDesk, folders: &[PathBuf]) -> Result<(), Failure> {
    for folder in folders {
        desk.run(&[&"source", &"add", folder], None)?;
    }
    back_up(desk)
}

/// Begins a backup of this computer's sources, except those not yet restored.
pub fn back_up(desk: &AssistantDesk) -> Result<(), Failure> {
    let mut zone = open(&desk.g)?;
    let rows = zoneward_ops::health::issues::not_back_rows(&zone);
    let waits =
        |id: &SourceId| rows.iter().any(|row| [LostItem::Content(*id), LostItem::Consent(*id)].contains(&row.item));
    let own = zone.state().sources.values().filter(|s| s.is_on(zone.node()) && !s.is_piped());
    let sources: Vec<_> = own.map(|s| s.id).filter(|id| !waits(id)).collect();
    if zone.has_workers() && !sources.is_empty() {
        let begun = operate(&desk.g, &mut zone, |cx| {
            let first = CheckpointId::random();
            let kind = CheckpointKind::Incremental;
            let recent_reports = cx.reports().unwrap_or_default();
            backups::begin(cx, BeginBackup { first, kind, sources, allow_empty: false, recent_reports })
        });
        // The folders are added in any case.
        if let Err(failure) = begun {
            desk.g.out().warn(t!("the first backup is deferred to the next scheduled time: {}", failure.what));
        }
    }
    Ok(())
}
