//! New targets between the pages of the console's form. Their credentials stay in this process, so that no page and no
//! address has to carry them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use actix_web::web::Data;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use parking_lot::{Mutex, MutexGuard};
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_model::planning::failure_domains::is_site_domain;
use zoneward_ops::Caller;
use zoneward_ops::targets::folder::FolderWarning;
use zoneward_ops::targets::{self, TargetCandidate};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::CopyId;
use zoneward_targets::{Credentials, Url};

use super::target_checks::{self, TargetCheck, TargetCheckOutcome};
use super::targets::{NewTarget, candidate};
use crate::api::changes::{aside, operate};
use crate::api::{Api, Problem};

/// Drafts that are kept. A further one evicts the oldest.
const KEPT_MAX: usize = 8;
/// A draft that is unused for this long is dropped.
const UNUSED_MAX: Duration = Duration::from_secs(1800);
/// The side of a picture, in pixels of one byte.
pub const PICTURE_SIDE: usize = 960;

struct Draft {
    id: String,
    used: Instant,
    new: TargetCandidate,
    /// Its newest test.
    check: Option<String>,
    /// As of the last [`look`].
    doubts: Vec<FolderWarning>,
}

#[derive(Default)]
pub struct Drafts(Mutex<VecDeque<Draft>>);

impl Drafts {
    fn all(&self) -> MutexGuard<'_, VecDeque<Draft>> {
        let mut all = self.0.lock();
        all.retain(|draft| draft.used.elapsed() < UNUSED_MAX);
        all
    }

    fn with<T>(&self, id: &str, work: impl FnOnce(&mut Draft) -> Result<T, Problem>) -> Result<T, Problem> {
        let mut all = self.all();
        let draft =
            all.iter_mut().find(|d| d.id == id).ok_or_else(|| Problem::not_found(&t!("this form has expired")))?;
        draft.used = Instant::now();
        work(draft)
    }
}

/// A draft without its secrets.
#[derive(Clone, Debug)]
pub struct DraftView {
    pub id: String,
    pub url: Url,
    pub name: String,
    pub domain: Option<String>,
    /// The names of the credentials that it has.
    pub has: Vec<String>,
    /// The keys that its server must have, as the server's own tools print them.
    pub fingerprints: Vec<String>,
    pub check: Option<TargetCheck>,
    pub doubts: Vec<FolderWarning>,
}

impl DraftView {
    /// The value by which a person confirms the serious warnings, if there are any. It does not cover a later one.
    pub fn consent(&self) -> Option<String> {
        consent(&self.doubts)
    }
}

fn consent(doubts: &[FolderWarning]) -> Option<String> {
    let grave: Vec<_> = doubts.iter().filter(|doubt| doubt.is_grave()).map(FolderWarning::text).collect();
    (!grave.is_empty()).then(|| sha256(&[Text::join(grave.iter(), "\n").english().as_bytes()]).to_string())
}

pub struct DraftAnswers {
    pub credentials: Credentials,
    pub name: String,
    pub domain: String,
    /// The value of [`DraftView::consent`], if it was ticked.
    pub consent: String,
    /// The person confirms that a folder of this node is kept in another building.
    pub is_kept_away: bool,
}

/// Keeps the location that an address or a code names, under the suggested `name` if that is free. Returns the draft's
/// id.
pub async fn begin(api: &Data<Api>, address: String, name: Option<String>) -> Result<String, Problem> {
    let name = name.filter(|name| targets::by_name(&api.now(), name).is_err());
    let new = candidate(api, NewTarget { address, credentials: None, name, domain: None }).await?;
    let mut all = api.drafts.all();
    let id = CopyId::random().to_string();
    all.push_front(Draft { id: id.clone(), used: Instant::now(), new, check: None, doubts: Vec::new() });
    all.truncate(KEPT_MAX);
    Ok(id)
}

/// The same for the QR code in a square of grey pixels.
pub async fn begin_with_picture(api: &Data<Api>, grey: Zeroizing<Vec<u8>>) -> Result<String, Problem> {
    let text = aside(move || crate::qr::read(&grey, PICTURE_SIDE)).await?;
    begin(api, text.ok_or_else(|| Problem::value("/picture", "no readable QR code was found in the image"))?, None)
        .await
}

/// Checks the location of a draft again: its disk may have come or gone.
pub async fn look(api: &Data<Api>, id: &str) -> Result<(), Problem> {
    let url = api.drafts.with(id, |draft| Ok(draft.new.url().clone()))?;
    let found = operate(api, Caller::Browser, move |cx| targets::doubts(cx, &url)).await?;
    api.drafts.with(id, |draft| {
        draft.doubts = found;
        Ok(())
    })
}

pub fn draft(api: &Api, id: &str) -> Result<DraftView, Problem> {
    api.drafts.with(id, |draft| {
        let check = draft.check.as_ref().and_then(|id| target_checks::check(api, id).ok());
        let name = draft.new.name().to_owned();
        let domain = draft.new.domain().map(str::to_owned);
        let access = &mut draft.new.address.access;
        if check.as_ref().is_some_and(|c| c.state == TargetCheckOutcome::Passed) {
            access.credentials = None;
        }
        let credentials = access.credentials.clone().unwrap_or_default();
        Ok(DraftView {
            id: id.to_owned(),
            url: access.url.clone(),
            has: credentials.names().map(str::to_owned).collect(),
            fingerprints: fingerprints(&access.url, &credentials),
            name,
            domain,
            check,
            doubts: draft.doubts.clone(),
        })
    })
}

/// Completes a draft, and begins to test and add it. A form that is sent twice begins one test.
pub async fn add(api: &Data<Api>, id: &str, answers: DraftAnswers) -> Result<(), Problem> {
    look(api, id).await?;
    api.drafts.with(id, |draft| {
        let last = draft.check.as_ref().and_then(|id| target_checks::check(api, id).ok());
        if last.is_none_or(|check| check.state == TargetCheckOutcome::Failed) {
            // The credentials are kept even if the name is refused.
            let taken = draft.new.address.add_credentials(answers.credentials);
            let taken = taken.and_then(|()| draft.new.label(&api.now(), Some(answers.name), Some(answers.domain)));
            taken.map_err(|failure| Problem::of_failure(api, failure))?;
            if consent(&draft.doubts).is_some_and(|needed| needed != answers.consent) {
                return Err(Problem::value("/consent", "the warnings about the folder have not been confirmed"));
            }
            let is_elsewhere = draft.new.domain().is_some_and(|domain| !is_site_domain(domain));
            if is_elsewhere && matches!(draft.new.url(), Url::File(_)) && !answers.is_kept_away {
                return Err(super::targets::found_here());
            }
            draft.check = Some(target_checks::of_new(api, draft.new.clone(), true)?.id);
        }
        Ok(())
    })
}

fn fingerprints(url: &Url, credentials: &Credentials) -> Vec<String> {
    let of_host_key = |line: &str| {
        // Each key begins with the length of its kind's name, which is `AAAA` in Base64.
        let key = STANDARD.decode(line.split_whitespace().find(|word| word.starts_with("AAAA"))?).ok()?;
        Some(format!("SHA256:{}", STANDARD_NO_PAD.encode(sha256(&[&key]).0)))
    };
    match url {
        Url::Server(s) => {
            s.pin.or_else(|| credentials.get("pin")?.parse().ok()).iter().map(|p| p.to_string()).collect()
        }
        Url::Sftp(_) => {
            credentials.get("host_key").unwrap_or_default().lines().filter_map(of_host_key).take(4).collect()
        }
        Url::File(_) | Url::S3(_) | Url::WebDav(_) | Url::Rclone(_) => Vec::new(),
    }
}
