//! Expands the variables in the text of a Compose file, as far as the project's own files tell their values.
//!
//! Compose also takes variables from the shell that started it, which nothing records. Those stay as they are.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use zoneward_sectors::fsx;

pub(super) const FILE_LEN_MAX: u64 = 4 << 20;
/// Bytes of a value that can be a path. Values that repeat each other could grow without end.
const VALUE_LEN_MAX: usize = 4096;

#[derive(Clone, Default)]
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Those of a project in `dir`. The files of `--env-file` take the place of its `.env`.
    pub fn of(dir: &Path, env_files: &[PathBuf]) -> Self {
        let mut all = Self::default();
        all.0.insert("PWD".into(), dir.to_string_lossy().into_owned());
        let usual = [dir.join(".env")];
        // The backup reports a file that cannot be read.
        for file in if env_files.is_empty() { &usual } else { env_files }.iter().filter(|file| file.is_file()) {
            all.read(&String::from_utf8_lossy(&fsx::read_limited(file, FILE_LEN_MAX).unwrap_or_default()));
        }
        all
    }

    /// Takes over the variables that have no value here.
    pub fn add_defaults(&mut self, other: Self) {
        for (name, value) in other.0 {
            self.0.entry(name).or_insert(value);
        }
    }

    fn read(&mut self, text: &str) {
        for line in text.lines().map(|line| line.trim().trim_start_matches(r"export ")) {
            let Some((name, value)) = line.split_once('=') else { continue };
            let value = value.split(" #").next().unwrap_or_default().trim().trim_matches(['"', '\'']);
            let value = self.expand(value);
            if value.len() <= VALUE_LEN_MAX {
                self.0.insert(name.trim().into(), value);
            }
        }
    }

    /// Knows `$NAME`, `${NAME}`, and the forms with `-`, `?` and `+`, with or without a colon.
    pub fn expand(&self, text: &str) -> String {
        let mut done = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            done += before;
            let len = match after.strip_prefix('{') {
                Some(inside) => closing_brace(inside).map_or(0, |at| at + 2),
                None => name_len(after),
            };
            let (reference, later) = after.split_at(len);
            match self.value_of(reference.strip_prefix('{').and_then(|it| it.strip_suffix('}')).unwrap_or(reference)) {
                Some(value) => done += &value,
                None => done += &["$", reference].concat(),
            }
            rest = later;
        }
        done + rest
    }

    fn value_of(&self, reference: &str) -> Option<String> {
        // Each default is expanded in turn, so this bounds the depth.
        if reference.len() > VALUE_LEN_MAX {
            return None;
        }
        let (name, rule) = reference.split_at(name_len(reference));
        let mut value = self.0.get(name);
        let rule = match rule.strip_prefix(':') {
            Some(rule) => {
                value.take_if(|value| value.is_empty());
                rule
            }
            None => rule,
        };
        match (rule.split_at_checked(1), value) {
            (Some(("-", default)), None) => Some(self.expand(default)),
            (Some(("+", other)), Some(_)) => Some(self.expand(other)),
            (Some(("+", _)), None) => Some(String::new()),
            _ => value.cloned(),
        }
    }
}

fn name_len(text: &str) -> usize {
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// The index of the brace that ends a reference, whose default may hold further ones.
fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => return Some(at),
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_is_expanded_and_an_unknown_variable_stays() {
        let mut variables = Variables::default();
        variables.read("# a comment\nexport CONF=\"conf\" # ours\nEMPTY=\nDEEP=${CONF}/deep");
        for (text, expanded) in [
            ("$CONF/a ${DEEP}.env", "conf/a conf/deep.env"),
            ("${NONE:-${CONF}/b} ${EMPTY:-c} ${EMPTY-c}.", "conf/b c ."),
            ("${CONF:?needed} ${CONF:+d} ${NONE+d}.", "conf d ."),
            ("${NONE}/e $NONE ${NONE:?needed} $ ${", "${NONE}/e $NONE ${NONE:?needed} $ ${"),
        ] {
            assert_eq!(variables.expand(text), expanded);
        }
    }
}
