//! Turns the names of a server into names that a file system takes. `docs/dev/format.md` has the rule.

use zoneward_sectors::crypto::sha256;

/// Bytes of a name that file systems take.
const NAME_LEN_MAX: usize = 255;
/// Bytes of a name that stay when it is escaped, and the digits of the hash behind them.
const KEPT_LEN: usize = 200;
const HASH_LEN: usize = 32;

fn is_sound(name: &[u8]) -> bool {
    let looks_escaped = String::from_utf8_lossy(name).rsplit_once("%%").is_some_and(|(_, hash)| hash.len() == HASH_LEN);
    !(looks_escaped
        || matches!(name, b"" | b"." | b"..")
        || name.len() > NAME_LEN_MAX
        || name.contains(&0)
        || name.contains(&b'/'))
}

fn replaced(name: &[u8], kind: u8) -> String {
    let text = String::from_utf8_lossy(name);
    let stays = |(at, c): &(usize, char)| at + c.len_utf8() <= KEPT_LEN && !matches!(c, '\0' | '/');
    let kept: String = text.char_indices().take_while(stays).map(|(_, c)| c).collect();
    format!("{kept}%%{:.HASH_LEN$}", sha256(&[&[kind], name]).to_string())
}

/// `kind` is `f` for a file and `d` for a folder.
pub fn escaped(name: &str, kind: u8, is_forced: bool) -> String {
    if is_forced || !is_sound(name.as_bytes()) { replaced(name.as_bytes(), kind) } else { name.to_owned() }
}

/// Like [`escaped`], for a name that need not be text.
pub fn escaped_bytes(name: &[u8], kind: u8, is_forced: bool) -> Vec<u8> {
    if is_forced || !is_sound(name) { replaced(name, kind).into() } else { name.to_vec() }
}
