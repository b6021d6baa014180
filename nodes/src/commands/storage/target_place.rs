//! A target's location as given on the command line: its URL and its credentials file.

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::targets::unusable_credentials;
use zoneward_targets::{Credentials, Url, input_file};
use zoneward_zone::init::TargetAccess;

use crate::output::tell;

pub(crate) use zoneward_ops::targets::place::{apart, parse_url, separate};

/// Pairs a URL with its credentials. A network target needs the file; a directory ignores it.
pub(crate) fn place(url: Url, credentials: Option<&Path>) -> Result<TargetAccess, Failure> {
    let needed = url.needs_credentials();
    let credentials = match credentials {
        _ if !needed => None,
        Some(path) => Some(read_credentials(path)?),
        None => {
            return Err(Failure::new(table::CREDENTIALS_NEEDED, t!("{url} needs credentials")).help(t!(
                "put {:t} in a file that only you can read, and pass it with --credentials-file FILE (docs/targets/targets.md)",
                credentials_form(&url)
            )));
        }
    };
    Ok(TargetAccess { url, credentials })
}

/// The format of a network target's credentials file.
fn credentials_form(url: &Url) -> &'static str {
    match url {
        Url::S3(_) => r#"{"access_key_id": "…", "secret_access_key": "…"}"#,
        Url::WebDav(_) => r#"{"user": "…", "password": "…"}"#,
        Url::Sftp(_) => r#"{"user": "…", "host_key": "…", "private_key": "…"}"#,
        Url::Server(_) | Url::File(_) | Url::Rclone(_) => "the token or the code from zoneward target token add",
    }
}

pub(crate) fn read_credentials(path: &Path) -> Result<Credentials, Failure> {
    let credentials = Credentials::read(path).map_err(|e| {
        unusable_credentials(&Text::of(&e)).help(
            "the file must be JSON that only you can read (chmod 600); docs/targets/targets.md shows one for each kind of target",
        )
    })?;
    if input_file::others_can_read(path) {
        tell(t!(
            "warning: other users can read {0}: chmod 600 {0}",
            zoneward_ops::i18n::next_commands::path(path.as_os_str().as_encoded_bytes())
        ));
    }
    Ok(credentials)
}
