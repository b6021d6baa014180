//! The sheet with the targets' credentials. After a disaster nothing else has them: the zone's own copy is behind them.

use std::path::Path;

use qrcode::{EcLevel, QrCode};
use zeroize::Zeroizing;
use zoneward_model::records::TargetRecord;
use zoneward_targets::code::TargetCode;
use zoneward_zone::home::StateDirError;
use zoneward_zone::init::credentials_of;
use zoneward_zone::{Zone, locations};

use super::{LISTED_BYTES_MAX, NAME_CHARS_MAX, either, escape, qr_svg, shown};
use crate::errors::Failure;
use crate::i18n::Lang;

/// Letters of a group, and groups of a line.
const GROUP_LEN: usize = 5;
const LINE_GROUPS: usize = 10;

/// The credentials of one target.
#[derive(Debug)]
pub struct KitLogin {
    pub name: String,
    pub code: TargetCode,
}

/// The credentials of all targets that need some.
pub fn of_zone(zone: &Zone) -> Result<Vec<KitLogin>, Failure> {
    let mut all = Vec::new();
    for target in zone.state().targets.values() {
        if let Some(credentials) = credentials_of(zone, target.id)?
            && let Ok(url) = target.url.parse()
        {
            all.push(KitLogin { name: target.name.clone(), code: TargetCode::with_credentials(&url, &credentials) });
        }
    }
    Ok(all)
}

/// Records that a kit with the current credentials was written.
pub fn note(zone: &Zone) -> Result<(), Failure> {
    note_of(zone.home.dir(), zone.state().targets.values())
}

/// Records that these targets' credentials are kept outside the zone.
pub fn note_of<'a>(home: &Path, targets: impl Iterator<Item = &'a TargetRecord>) -> Result<(), Failure> {
    let noted = locations::credentials::note(home, &targets.filter_map(TargetRecord::login).collect());
    Ok(noted.map_err(|source| StateDirError::Io { what: "write", path: home.to_owned(), source })?)
}

/// The sheet, or nothing if no target needs credentials.
pub(super) fn sheet(lang: Lang, logins: &[KitLogin]) -> Zeroizing<String> {
    if logins.is_empty() {
        return Zeroizing::default();
    }
    let sheet = either(lang, include_str!("logins.en.html"), include_str!("logins.zh.html"));
    let Some((before, after)) = sheet.split_once("{{logins}}") else {
        return Zeroizing::default();
    };
    let texts: Vec<_> = logins.iter().map(|login| Zeroizing::new(login.code.to_text().to_uppercase())).collect();
    // Allocated at once: a string that grows leaves copies behind.
    let space: usize = texts.iter().map(|text| 2 * text.len() + 524_288).sum();
    let mut out = Zeroizing::new(String::with_capacity(sheet.len() + space));
    out.push_str(before);
    for (login, text) in logins.iter().zip(&texts) {
        let name = shown(&login.name, NAME_CHARS_MAX);
        let url = shown(&login.code.url.to_string(), LISTED_BYTES_MAX);
        out.push_str(&format!(
            "<div class=\"key\"><h2>{}</h2><p class=\"urls mono\">{}</p>",
            escape(&name),
            escape(&url)
        ));
        // A long private key fits into no QR code.
        if QrCode::with_error_correction_level(text.as_str(), EcLevel::M).is_ok() {
            out.push_str("<div class=\"login\" role=\"img\" aria-label=\"QR code of the login\">");
            out.push_str(&qr_svg(text));
            out.push_str("</div>");
        }
        out.push_str("<pre>");
        for (n, letter) in text.chars().enumerate() {
            match n {
                0 => {}
                n if n % (GROUP_LEN * LINE_GROUPS) == 0 => out.push('\n'),
                n if n % GROUP_LEN == 0 => out.push(' '),
                _ => {}
            }
            out.push(letter);
        }
        out.push_str("</pre></div>");
    }
    out.push_str(after);
    out
}
