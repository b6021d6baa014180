//! Picks from `globals.sql` the statements for roles that a server lacks. The others would change passwords and rights.

use std::collections::BTreeSet;

/// The words of each statement. Quoted text stays within its word. Comments and commands of `psql` are left out.
fn statements(mut script: &str) -> Vec<Vec<&str>> {
    let mut all = Vec::new();
    let mut words = Vec::new();
    loop {
        script = script.trim_ascii_start();
        if script.is_empty() {
            return all;
        } else if script.starts_with("--") || script.starts_with('\\') {
            script = script.split_once('\n').map_or("", |(_, rest)| rest);
        } else if let Some(rest) = script.strip_prefix(';') {
            all.push(std::mem::take(&mut words));
            script = rest;
        } else {
            let mut open = None;
            let ends_word = |c: char| {
                open = if open == Some(c) { None } else { open.or(Some(c).filter(|c| "'\"".contains(*c))) };
                open.is_none() && (c.is_ascii_whitespace() || c == ';')
            };
            let (word, rest) = script.split_at(script.find(ends_word).unwrap_or(script.len()));
            words.push(word);
            script = rest;
        }
    }
}

fn unquoted(word: &str) -> String {
    word.strip_prefix('"')
        .and_then(|word| word.strip_suffix('"'))
        .map_or_else(|| word.into(), |name| name.replace("\"\"", "\""))
}

/// One transaction that makes the wanted roles which are not `there`, and the names of those.
pub(super) fn missing(
    globals: &str,
    there: &BTreeSet<String>,
    is_wanted: impl Fn(&str) -> bool,
) -> (String, Vec<String>) {
    let mut script = String::from("begin;\n");
    let mut made = Vec::new();
    for words in statements(globals) {
        // Only the first superuser may be named as a grantor without being a member, and that may be another one now.
        let ([words @ .., "GRANTED", "BY", _] | words) = &words[..];
        let after = |key: &str| words.iter().skip_while(|word| **word != key).nth(1).map(|word| unquoted(word));
        let Some(role) = after(if words.first() == Some(&"GRANT") { "TO" } else { "ROLE" }) else { continue };
        match words {
            ["CREATE", ..] if !there.contains(&role) && is_wanted(&role) => made.push(role),
            ["GRANT", group, "TO", ..] if !there.contains(&unquoted(group)) && !made.contains(&unquoted(group)) => {
                continue;
            }
            _ if made.contains(&role) => {}
            _ => continue,
        }
        script.extend([&words.join(" "), ";\n"]);
    }
    (script + "commit;\n", made)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_and_wanted_roles_are_touched() {
        let globals = r#"-- it's a dump
\restrict abc
SET client_encoding = 'UTF8';
CREATE ROLE "a; ""TO"" b";
COMMENT ON ROLE "a; ""TO"" b" IS 'it''s;
-- ALTER ROLE  boss';
CREATE ROLE boss;
ALTER ROLE boss WITH PASSWORD 'old';
CREATE ROLE fired;
GRANT boss TO "a; ""TO"" b" WITH INHERIT TRUE GRANTED BY boss;
GRANT fired TO "a; ""TO"" b" GRANTED BY boss;
GRANT "a; ""TO"" b" TO boss GRANTED BY boss;
"#;
        let (script, made) = missing(globals, &["boss".to_owned()].into(), |role| role != "fired");
        let wanted = r#"begin;
CREATE ROLE "a; ""TO"" b";
COMMENT ON ROLE "a; ""TO"" b" IS 'it''s;
-- ALTER ROLE  boss';
GRANT boss TO "a; ""TO"" b" WITH INHERIT TRUE;
commit;
"#;
        assert_eq!((&*script, made), (wanted, vec![r#"a; "TO" b"#.to_owned()]));
    }
}
