//! The text that names a target: a path, a URL, or a code that another node has shown.

use zoneward_base::message::Text;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::code::{TargetCode, is_code};
use zoneward_targets::{Credentials, Url};
use zoneward_zone::init::{TargetAccess, credentials_of};

use super::place::parse_url;
use super::{known, unusable_credentials};
use crate::errors::{Failure, table};
use crate::{OpContext, OpOutcome};

/// A parsed address, with the credentials that are known so far. Those of a folder are `None`.
#[derive(Clone, Debug)]
pub struct TargetAddress {
    pub access: TargetAccess,
    /// The text was a code, so other zones may use the target too.
    pub shared: bool,
    /// The text held credentials.
    pub is_secret: bool,
}

impl TargetAddress {
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let shared = is_code(text);
        let TargetCode { url, credentials, secret } = match shared {
            true => parse_code(text),
            false => parse_url(text).map(|url| TargetCode { url, credentials: Credentials::default(), secret: false }),
        }
        .map_err(|failure| failure.in_field("/address"))?;
        let credentials = url.needs_credentials().then_some(credentials);
        Ok(Self { access: TargetAccess { url, credentials }, shared, is_secret: secret })
    }

    /// Adds credentials, which replace known ones of the same name. A folder ignores them.
    pub fn add_credentials(&mut self, new: Credentials) -> Result<(), Failure> {
        if let Some(known) = &mut self.access.credentials {
            *known = merged(new, known)?;
        }
        Ok(())
    }
}

/// Fails if the two together are too long: the zone could seal them, but never read them again.
pub(super) fn merged(new: Credentials, known: &Credentials) -> Result<Credentials, Failure> {
    Credentials::from_json(&new.or(known).to_json()).map_err(|e| unusable_credentials(&Text::of(&e)))
}

fn parse_code(text: &str) -> Result<TargetCode, Failure> {
    TargetCode::parse(text).map_err(|e| {
        Failure::new(table::BAD_TARGET_CODE, "invalid target code")
            .why(Text::of(&e))
            .help_elsewhere("copy the complete text that zoneward target qr shows on the other node")
    })
}

/// The code by which another zone adds a target.
pub fn code(cx: &OpContext, id: TargetId, with_credentials: bool) -> Result<OpOutcome<TargetCode>, Failure> {
    let state = cx.state();
    let target = known(&state, id)?;
    let name = &target.name;
    let url = parse_url(&target.url)?;
    let code = match (cx.read_zone(|zone| Ok(credentials_of(zone, id)?))?, with_credentials) {
        (credentials, false) => TargetCode::plain(&url, credentials.as_ref()),
        (Some(credentials), true) => TargetCode::with_credentials(&url, &credentials),
        (None, true) => {
            return Err(Failure::new(table::TARGET_HAS_NO_CREDENTIALS, t!("target {name} has no credentials"))
                .help("zoneward target qr without --with-credentials"));
        }
    };
    let mut warnings = Vec::new();
    if code.secret {
        warnings.push(t!(
            "anyone with this text has the same access to target {name} as this zone, but cannot read its backups. \
             Do not show it to anyone else. To revoke it, change the credentials on the server, then run zoneward \
             target credentials"
        ));
    } else if matches!(code.url, Url::File(_)) {
        warnings.push(t!(
            "{} is a local folder: on another node this path may be a different folder, or may not exist",
            code.url
        ));
    }
    Ok(OpOutcome::with_warnings(code, warnings))
}
