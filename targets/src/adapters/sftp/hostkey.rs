//! The keys that a server may have, in whatever form a person has them: as `ssh-keyscan` prints them, as `known_hosts`
//! or a `.pub` file holds them, one or several.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The content of `known_hosts` for `ssh`; `None` if the text holds no key.
pub(super) fn known(text: &str) -> Option<String> {
    let lines: Vec<KnownHostsLine<'_>> = text.lines().filter_map(KnownHostsLine::read).collect();
    let hosts: BTreeSet<&str> = lines.iter().filter_map(|l| l.hosts).collect();
    // Somebody's whole file: only what it says of this host counts, and `ssh` finds that.
    let several = hosts.len() > 1;
    let show = |l: &KnownHostsLine<'_>| {
        let hosts = if several { l.hosts.unwrap_or("*") } else { "*" };
        let mark = l.mark.map(|m| format!("{m} ")).unwrap_or_default();
        format!("{mark}{hosts} {} {}\n", l.kind, l.key)
    };
    let all: String = lines.iter().map(show).collect();
    (!all.is_empty()).then_some(all)
}

struct KnownHostsLine<'t> {
    /// `@revoked` or `@cert-authority`.
    mark: Option<&'t str>,
    hosts: Option<&'t str>,
    kind: &'t str,
    key: &'t str,
}

impl<'t> KnownHostsLine<'t> {
    fn read(line: &'t str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().take(5).collect();
        let at = words.windows(2).position(|pair| matches!(pair, [kind, key] if is_key(kind, key)))?;
        let (before, rest) = words.split_at(at);
        let (mark, hosts) = match before {
            [] => (None, None),
            [hosts] if !hosts.starts_with(['@', '#']) => (None, Some(*hosts)),
            [mark, hosts] if mark.starts_with('@') => (Some(*mark), Some(*hosts)),
            _ => return None,
        };
        Some(Self { mark, hosts, kind: rest.first()?, key: rest.get(1)? })
    }
}

/// Whether it is a key of this kind: its bytes begin with the kind's name.
fn is_key(kind: &str, key: &str) -> bool {
    let Ok(bytes) = STANDARD.decode(key) else { return false };
    let Some((len, rest)) = bytes.split_first_chunk::<4>() else { return false };
    rest.get(..u32::from_be_bytes(*len) as usize) == Some(kind.as_bytes()) && !kind.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(kind: &str, rest: &[u8]) -> String {
        let bytes = [&(kind.len() as u32).to_be_bytes()[..], kind.as_bytes(), rest].concat();
        format!("{kind} {}", STANDARD.encode(bytes))
    }

    #[test]
    fn host_keys_are_accepted_in_every_common_form() {
        let (ed, rsa) = (key("ssh-ed25519", &[7; 36]), key("ssh-rsa", &[9; 300]));
        let plain = Some(format!("* {ed}\n"));
        for text in [
            ed.clone(),
            format!("  {ed} ann@nas\r\n"),
            format!("nas.home {ed}"),
            format!("[nas.home]:2222,10.0.0.2 {ed} a comment"),
            format!("|1|c2FsdA==|aGFzaA== {ed}"),
            format!("# nas.home:22 SSH-2.0-OpenSSH_9.6\nnas.home {ed}\n\n"),
        ] {
            assert_eq!(known(&text), plain, "{text}");
        }
        assert_eq!(known(&format!("nas {rsa}\nnas {ed}\n")), Some(format!("* {rsa}\n* {ed}\n")));
        let marked = format!("@cert-authority *.home {ed}");
        assert_eq!(known(&marked), Some(format!("@cert-authority * {ed}\n")));
        // A whole file of known hosts trusts each of them for its own name alone.
        let file = format!("nas {ed}\nother {rsa}\n");
        assert_eq!(known(&file), Some(file));
    }

    #[test]
    fn text_that_is_not_a_host_key_is_refused() {
        let ed = key("ssh-ed25519", &[7; 36]);
        let (cut, other) = (&ed[..ed.len() - 40], ed.replace("ssh-ed25519", "ssh-rsa"));
        for text in ["", "hunter2", "nas", "SHA256:abc", "ssh-ed25519", &other, &format!("#nas {ed}"), "a b c d e f g"]
        {
            assert_eq!(known(text), None, "{text}");
        }
        assert!(known(cut).is_none_or(|k| k.len() < ed.len()));
    }
}
