//! `target qr`, and the input of `target add`: a URL, or the text of another node's `target qr`.

use std::io::Read;
use std::path::Path;

use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_http::qr;
use zoneward_ops::OpOutcome;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::targets::place::parse_url;
use zoneward_ops::targets::{self, TargetAddress};
use zoneward_targets::code::{CodeError, TargetCode};
use zoneward_targets::limits::CODE_TEXT_MAX;
use zoneward_zone::Zone;
use zoneward_zone::init::TargetAccess;

use crate::cli::GlobalArgs;
use crate::commands::storage::target_place::place;
use crate::commands::{context, question};

const STDIN: &str = "-";

pub fn show(g: &GlobalArgs, zone: &mut Zone, name: &str, with_credentials: bool) -> Result<i32, Failure> {
    let out = g.out();
    let id = targets::by_name(zone.state(), name)?;
    let OpOutcome { value: code, warnings } = targets::code(&context(g, zone), id, with_credentials)?;
    let text = code.to_text();
    out.json(&serde_json::json!({
        "schema": "zoneward.target-code/1", "name": name, "url": code.url.to_string(), "code": *text,
        "with_credentials": code.secret,
    }));
    out.answer(text.as_str());
    if !out.quiet && !out.json {
        // Capitals make a smaller code, and mean the same.
        let capitals = Zeroizing::new(text.to_uppercase());
        match qr::terminal(&capitals) {
            Some(picture) => out.head(Zeroizing::new(picture).as_str()),
            None => out.say("It is too long for a QR code: copy the text."),
        }
        out.say(t!("It points to {}", code.url));
    }
    // Above the QR code, a warning would scroll away.
    for warning in &warnings {
        out.warn(warning);
    }
    if code.secret {
        out.say(
            t!("on the other computer: zoneward target add -   (then paste the text, and press Ctrl-D)").elsewhere(),
        );
    } else {
        out.say(
            match zone.state().targets.get(&id).and_then(|t| t.credentials.as_ref()) {
                Some(_) => t!("on the other computer: zoneward target add {:.12}… --credentials-file FILE", *text),
                None => t!("on the other computer: zoneward target add {:.12}…", *text),
            }
            .elsewhere(),
        );
    }
    Ok(0)
}

/// The location given to `target add`: a path, a URL, a code, or `-` for one of them on standard input.
pub fn given(text: &str, file: Option<&Path>) -> Result<TargetAddress, Failure> {
    let read = if text == STDIN { Some(read_stdin()?) } else { None };
    let text = read.as_ref().map_or(text, |t| t.trim());
    let mut address = TargetAddress::parse(text)?;
    if address.is_secret && read.is_none() {
        return Err(Failure::new(
            table::CREDENTIALS_IN_ARGUMENT,
            "this argument contains credentials, and other users can see command-line arguments",
        )
        .why("other users of this machine may already have read it, and it may be in the shell history")
        .help(
            "zoneward target add - reads it from standard input; create new credentials if others use this machine",
        ));
    }
    // Only a code with credentials needs no file.
    if (!address.is_secret || file.is_some())
        && let Some(own) = place(address.access.url.clone(), file)?.credentials
    {
        address.add_credentials(own)?;
    }
    Ok(address)
}

/// The location given to `recover`. If it needs credentials, an interactive user types them from the recovery kit.
pub fn way_in(text: &str, file: Option<&Path>, asks: bool) -> Result<TargetAccess, Failure> {
    const ON_KIT: &str = "the last sheet of the recovery kit has a credentials code for this target: put it in a \
         file that only you can read, and add --credentials-file FILE. The file may also contain the credentials as \
         JSON (docs/targets/targets.md)";
    let lacking = match given(text, file) {
        Err(f) if f.is(table::CREDENTIALS_NEEDED) => f.help(ON_KIT),
        given => return given.map(|given| given.access),
    };
    if !asks || text == STDIN {
        return Err(lacking);
    }
    loop {
        let is_cut = |typed: &str| TargetCode::parse(typed).is_err_and(|e| e == CodeError::Checksum);
        let typed =
            question::code("credentials code, from the last sheet of the recovery kit", is_cut).unwrap_or_default();
        if typed.trim().is_empty() {
            return Err(lacking);
        }
        match TargetCode::parse(&typed) {
            // The server may have moved since the kit was printed.
            Ok(code) => {
                return Ok(TargetAccess {
                    url: parse_url(text).unwrap_or(code.url),
                    credentials: Some(code.credentials),
                });
            }
            Err(e) => {
                // The rest of a pasted code is no new one.
                let _ = rustix::termios::tcflush(std::io::stdin(), rustix::termios::QueueSelector::IFlush);
                crate::output::tell(Text::of(&e));
            }
        }
    }
}

fn read_stdin() -> Result<Zeroizing<String>, Failure> {
    let fail = |why: &Text| {
        Failure::new(table::NO_TARGET_ON_STDIN, "cannot read a target from standard input")
            .why(why)
            .help("zoneward target add - < FILE, or paste the text and press Ctrl-D")
    };
    // Preallocate: a string that grows leaves copies in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(CODE_TEXT_MAX + 1));
    let input = std::io::stdin().lock().take(CODE_TEXT_MAX as u64 + 1).read_to_end(&mut bytes);
    if input.map_err(|e| fail(&Text::of(&e)))? > CODE_TEXT_MAX {
        return Err(fail(&t!("it is longer than {CODE_TEXT_MAX} bytes")));
    }
    let text = zoneward_sectors::text::decode(&bytes).map_err(|e| fail(&Text::of(e)))?;
    if text.trim().is_empty() { Err(fail(&t!("the input is empty"))) } else { Ok(text) }
}

#[cfg(test)]
mod tests {
    use zoneward_targets::{Credentials, Url};

    use super::*;

    fn code(secret: bool) -> Zeroizing<String> {
        let url: Url = "sftp://nas/~/zone".parse().unwrap();
        let all = Credentials::of([("user", "ann"), ("host_key", "ssh-ed25519 AAAA"), ("private_key", "hunter2")]);
        if secret { TargetCode::with_credentials(&url, &all) } else { TargetCode::plain(&url, Some(&all)) }.to_text()
    }

    #[test]
    fn what_lets_somebody_in_is_not_taken_from_the_arguments() {
        let e = given(&code(true), None).unwrap_err();
        assert_eq!((e.code, e.exit), (table::CREDENTIALS_IN_ARGUMENT.number, zoneward_ops::errors::exit::USAGE));
        assert!(!format!("{e:?}").contains("hunter2") && !format!("{e:?}").contains(&code(true)[..]));
        assert_eq!(
            given(&code(false), None).unwrap_err().code,
            table::CREDENTIALS_NEEDED.number,
            "it still needs credentials"
        );
        let mut bent = code(false).to_string();
        let last = bent.pop().unwrap();
        bent.push(if last == 'a' { 'b' } else { 'a' });
        assert_eq!(given(&bent, None).unwrap_err().code, table::BAD_TARGET_CODE.number);
    }

    #[test]
    fn credentials_of_ones_own_come_beside_what_the_code_knows_the_server_by() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("c");
        std::fs::write(&file, r#"{"user":"bob","private_key":"own"}"#).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        let TargetAddress { access: place, shared, .. } = given(&code(false), Some(&file)).unwrap();
        assert!(shared);
        let c = place.credentials.unwrap();
        assert_eq!((c.get("user"), c.get("host_key")), (Some("bob"), Some("ssh-ed25519 AAAA")));
        assert_eq!(c.get("private_key"), Some("own"));
        assert_eq!(place.url.to_string(), "sftp://nas/~/zone");
    }
}
