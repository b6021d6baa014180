//! The recovery kit: what the owner prints and keeps outside the zone. 24 words and one target URL recover everything.
//!
//! [`render_html`] makes one self-contained page, four A4 sheets in one language, and one more for [`credentials`]. It
//! holds the words in the clear, so the caller writes it with mode 0600. The third sheet holds the owner's key itself,
//! in case no target has a key file any more. The fourth is for a family that has only Windows or a Mac left, or no
//! Zoneward. Names and URLs may be untrusted; nothing in them becomes markup or moves a terminal's cursor.

pub mod confirmation;
pub mod credentials;
pub mod file;
pub mod printing;

use qrcode::render::svg;
use qrcode::{EcLevel, QrCode};
use zeroize::Zeroizing;
use zoneward_sectors::ids::{Digest, ZoneId};
use zoneward_sectors::keys::keyfile::{Words, printed};
use zoneward_zone::home::kits;

use crate::i18n::{Lang, translated};

const PAGE: &str = include_str!("kit/page.html");
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Letters of a zone's name that are shown.
const NAME_CHARS_MAX: usize = 80;
/// Targets that are listed, and bytes of all their URLs: more would not fit on the second sheet.
const LISTED_MAX: usize = 8;
const LISTED_BYTES_MAX: usize = 900;
/// Bytes of URLs in the code: with more, a phone cannot read it at the printed size.
const QR_BYTES_MAX: usize = 400;

/// The end of the line that counts the targets which do not fit. [`covers`] looks for it in the kits of all releases.
const MORE: &str = ": <code>zoneward target ls</code></li>";

#[derive(Clone, Copy, Debug)]
pub struct KitInput<'a> {
    pub lang: Lang,
    pub zone_name: &'a str,
    pub zone: ZoneId,
    /// Fingerprint of the owner key.
    pub fingerprint: Digest,
    pub words: &'a Words,
    /// The owner's keys as [`printed::texts`]: the current one first.
    pub keys: &'a [Zeroizing<String>],
    /// URLs of the targets, the best first. None yet is fine: there is space to write one down.
    pub targets: &'a [String],
    pub logins: &'a [credentials::KitLogin],
    /// The day it was made, as it shall be shown.
    pub date: &'a str,
}

/// The printable page: HTML without anything from outside. Wiped when dropped.
pub fn render_html(kit: &KitInput<'_>) -> Zeroizing<String> {
    let name = escape(&shown(kit.zone_name, NAME_CHARS_MAX));
    let words_qr = qr_svg(&kit.words.text());
    let address_qr = qr_svg(&address_text(kit));
    let words = words_html(kit.words);
    let sheets = either(kit.lang, include_str!("kit/sheets.en.html"), include_str!("kit/sheets.zh.html"));
    let mut html = fill(&PAGE.replacen("{{sheets}}", sheets, 1), |key| {
        Some(match key {
            "lang" => Zeroizing::new(kit.lang.tag().into()),
            // Backups recognise a kit by this title, so `kits` must know each translation of it.
            "title" => Zeroizing::new(escape(&translated(kit.lang, "Zoneward recovery kit"))),
            "zone_name" => Zeroizing::new(name.clone()),
            "zone" => Zeroizing::new(kit.zone.to_string()),
            "date" => Zeroizing::new(escape(&shown(kit.date, NAME_CHARS_MAX))),
            "words" => words.clone(),
            "words_qr" => words_qr.clone(),
            "address_qr" => address_qr.clone(),
            "targets" => Zeroizing::new(targets_html(kit)),
            "keys" => keys_html(kit.lang, kit.keys),
            "logins" => credentials::sheet(kit.lang, kit.logins),
            "fingerprint" => Zeroizing::new(grouped(&kit.fingerprint)),
            "recover" => Zeroizing::new(escape(RECOVER)),
            "with_zoneward" => Zeroizing::new(escape(&WITH_ZONEWARD.join("\n"))),
            "without_zoneward" => Zeroizing::new(escape(&WITHOUT_ZONEWARD.join("\n"))),
            "on_windows" => Zeroizing::new(escape(&ON_WINDOWS.join("\n"))),
            "version" => Zeroizing::new(VERSION.to_owned()),
            _ => return None,
        })
    });
    // By its length, a backup notices a copy under any name.
    for _ in 0..kits::padding_for(html.len() as u64) {
        html.push('\n');
    }
    html
}

/// The sheets are whole HTML files. A language without its own gets the English ones.
fn either<T>(lang: Lang, english: T, chinese: T) -> T {
    if lang == Lang::Zh { chinese } else { english }
}

/// Where everything is lost, and Zoneward can be installed anew.
const RECOVER: &str = "zoneward recover --target URL --in-place";

/// The rescue script on a Mac or Linux. The newest `cryptography` has no wheel for some computers, so an older one may
/// do.
const WITHOUT_ZONEWARD: [&str; 4] = [
    "python3 -m venv ~/rescue && . ~/rescue/bin/activate",
    "pip install --prefer-binary cryptography zstandard",
    "python3 rescue.py --target FOLDER --words --list",
    "python3 rescue.py --target FOLDER --words --to NEW-FOLDER",
];

/// The same on Windows. Without `-3`, the script's first line may choose another Python than the one with the
/// libraries.
const ON_WINDOWS: [&str; 3] = [
    "py -3 -m pip install --prefer-binary cryptography zstandard",
    "py -3 rescue.py --target FOLDER --words --list",
    "py -3 rescue.py --target FOLDER --words --to NEW-FOLDER",
];

/// The commands of a restore where a node still works.
const WITH_ZONEWARD: [&str; 2] = ["zoneward checkpoints", "zoneward restore latest --to NEW-FOLDER"];

/// The targets that fit, and how many do not.
fn listed(kit: &KitInput<'_>) -> (Vec<String>, usize) {
    let mut left = LISTED_BYTES_MAX;
    let mut out = Vec::new();
    for url in kit.targets.iter().take(LISTED_MAX) {
        let Some(rest) = left.checked_sub(url.len()) else { continue };
        left = rest;
        out.push(shown(url, LISTED_BYTES_MAX));
    }
    let more = kit.targets.len() - out.len();
    (out, more)
}

fn targets_html(kit: &KitInput<'_>) -> String {
    let (listed, more) = listed(kit);
    let mut out: String = listed.iter().map(|url| format!("<li>{}</li>", escape(url))).collect();
    if kit.targets.is_empty() {
        let none = escape(&translated(kit.lang, "none yet. Add one, and print again or write it here"));
        out.push_str(&format!("<li>{none}: ______________________________</li>"));
    } else if more > 0 {
        let more = escape(&translated(kit.lang, t!("and {targets} more", targets = more)));
        out.push_str(&format!("<li>{more}{MORE}"));
    }
    out
}

fn words_html(words: &Words) -> Zeroizing<String> {
    let mut out = Zeroizing::new(String::with_capacity(2_048));
    for (i, word) in words.iter().enumerate() {
        for piece in ["<li><span>", &(i + 1).to_string(), "</span>", word, "</li>"] {
            out.push_str(piece);
        }
    }
    out
}

/// The word with this number in the HTML of a kit.
pub fn word_in(html: &str, number: usize) -> Option<&str> {
    html.split_once(&format!("<li><span>{number}</span>"))?.1.split_once("</li>").map(|(word, _)| word)
}

/// Whether the HTML of a kit lists a target, or has too many to list them all.
fn covers(html: &str, url: &str) -> bool {
    html.contains(&format!("<li>{}</li>", escape(&shown(url, LISTED_BYTES_MAX)))) || html.contains(MORE)
}

/// Each key as a code, and in lines for typing.
fn keys_html(lang: Lang, keys: &[Zeroizing<String>]) -> Zeroizing<String> {
    let mut out = Zeroizing::new(String::with_capacity(keys.len() * 262_144));
    for (i, text) in keys.iter().enumerate() {
        out.push_str("<div class=\"key\"><h2>");
        let title = if i == 0 { t!("owner key") } else { t!("retired owner key, for older checkpoints") };
        out.push_str(&escape(&translated(lang, title)));
        out.push_str("</h2><div role=\"img\" aria-label=\"QR code of the owner key\">");
        out.push_str(&qr_svg(text));
        out.push_str("</div><pre>ZWK1\n");
        for line in printed::lines(text) {
            out.push_str(&line);
            out.push('\n');
        }
        out.push_str("</pre></div>");
    }
    out
}

/// The text of the second QR code, in lines that a person can read too.
fn address_text(kit: &KitInput<'_>) -> String {
    let mut text = format!("zoneward recovery 1\nzone {}\nowner-key {}\n", kit.zone, kit.fingerprint);
    let mut left = QR_BYTES_MAX;
    for url in kit.targets {
        // A URL with a line break or the like would read as something else: it is left out.
        if let Some(rest) = left.checked_sub(url.len())
            && shown(url, QR_BYTES_MAX) == *url
        {
            left = rest;
            text.push_str(&format!("target {url}\n"));
        }
    }
    text
}

/// A QR code as an SVG element, with a fifth of it allowed to be illegible.
fn qr_svg(text: &str) -> Zeroizing<String> {
    // Fails above 2,331 bytes. Only credentials can be so long.
    let Ok(code) = QrCode::with_error_correction_level(text, EcLevel::M) else { return Zeroizing::default() };
    let svg = Zeroizing::new(code.render::<svg::Color>().module_dimensions(1, 1).build());
    // Inside HTML there is no XML declaration.
    Zeroizing::new(svg.find("<svg").and_then(|at| svg.get(at..)).unwrap_or_default().to_owned())
}

/// The fingerprint in groups of four digits.
pub fn grouped(fingerprint: &Digest) -> String {
    let mut out = String::with_capacity(80);
    for (i, digit) in fingerprint.to_string().chars().enumerate() {
        if i > 0 && i % 4 == 0 {
            out.push(' ');
        }
        out.push(digit);
    }
    out
}

/// Untrusted text as one line: no control characters, no bidirectional or invisible ones, and at most `chars` of it.
fn shown(text: &str, chars: usize) -> String {
    let odd = |c: char| {
        c.is_control()
            || matches!(c, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
            || matches!(c, '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{e0000}'..='\u{e007f}')
    };
    let mut out: String = text.chars().take(chars).map(|c| if odd(c) { '\u{fffd}' } else { c }).collect();
    if text.chars().nth(chars).is_some() {
        out.push('…');
    }
    out
}

fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            c => out.push(c),
        }
    }
    out
}

/// Fills the placeholders `{{key}}` of a template, in one pass: a value that looks like one stays as it is. So do
/// placeholders without a value.
fn fill(template: &str, value: impl Fn(&str) -> Option<Zeroizing<String>>) -> Zeroizing<String> {
    // Allocated at once: a string that grows leaves copies behind.
    let mut out = Zeroizing::new(String::with_capacity(template.len() + 131_072));
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        out.push_str(before);
        match after.split_once("}}").and_then(|(key, tail)| Some((value(key)?, tail))) {
            Some((text, tail)) => {
                out.push_str(&text);
                rest = tail;
            }
            None => {
                out.push_str("{{");
                rest = after;
            }
        }
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests;
