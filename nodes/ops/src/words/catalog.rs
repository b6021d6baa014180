//! The catalog: each English template of the program, with its Chinese. `docs/dev/architecture.md` describes the files.

use std::collections::HashMap;
use std::sync::LazyLock;

/// The files of the catalog, by name.
pub const FILES: [(&str, &str); 24] = [
    ("actors.txt", include_str!("catalog/actors.txt")),
    ("clap.txt", include_str!("catalog/clap.txt")),
    ("commands.txt", include_str!("catalog/commands.txt")),
    ("consensus.txt", include_str!("catalog/consensus.txt")),
    ("console.txt", include_str!("catalog/console.txt")),
    ("drills.txt", include_str!("catalog/drills.txt")),
    ("fixed.txt", include_str!("catalog/fixed.txt")),
    ("guards.txt", include_str!("catalog/guards.txt")),
    ("help.txt", include_str!("catalog/help.txt")),
    ("history.txt", include_str!("catalog/history.txt")),
    ("images.txt", include_str!("catalog/images.txt")),
    ("journals.txt", include_str!("catalog/journals.txt")),
    ("kept_data.txt", include_str!("catalog/kept_data.txt")),
    ("mirrors.txt", include_str!("catalog/mirrors.txt")),
    ("moments.txt", include_str!("catalog/moments.txt")),
    ("nodes.txt", include_str!("catalog/nodes.txt")),
    ("places.txt", include_str!("catalog/places.txt")),
    ("ruin.txt", include_str!("catalog/ruin.txt")),
    ("sectors.txt", include_str!("catalog/sectors.txt")),
    ("store.txt", include_str!("catalog/store.txt")),
    ("tables.txt", include_str!("catalog/tables.txt")),
    ("targets.txt", include_str!("catalog/targets.txt")),
    ("transport.txt", include_str!("catalog/transport.txt")),
    ("usage.txt", include_str!("catalog/usage.txt")),
];

/// What may stand in the place of a `{}`, and how it is translated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placeholder<'a> {
    /// `{1}`: anything, such as a path. It stays as it is.
    Any,
    /// `{1:word}`: something without a space. It stays as it is.
    Word,
    /// `{1:names}`: words with commas, "and" or "or" between them.
    Names,
    /// `{1:amount}`: a number, or a number of something.
    Amount,
    /// `{1:text}`: another text, which is translated in its turn.
    Text,
    /// `{1:known}`: a text that is in the catalog. For templates that say little themselves.
    Known,
    /// `{1:new=新建|same=相同}`: one of these.
    OneOf(Vec<(&'a str, &'a str)>),
}

impl<'a> Placeholder<'a> {
    fn parse(kind: &'a str) -> Result<Self, String> {
        Ok(match kind {
            "" => Self::Any,
            "word" => Self::Word,
            "names" => Self::Names,
            "amount" => Self::Amount,
            "text" => Self::Text,
            "known" => Self::Known,
            _ => {
                let pairs = kind.split('|').map(|pair| pair.split_once('=')).collect::<Option<_>>();
                Self::OneOf(
                    pairs.ok_or_else(|| format!("{kind:?} is not word, names, amount, text, known or a=甲|b=乙"))?,
                )
            }
        })
    }
}

/// A piece of the Chinese text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TemplatePiece<'a> {
    Fixed(&'a str),
    /// The hole with this index.
    Hole(usize),
}

/// An English template with its translation.
#[derive(Debug)]
pub struct Translation<'a> {
    pub english: &'a str,
    /// The English around the holes: one more than there are holes.
    pub fixed: Vec<&'a str>,
    pub holes: Vec<Placeholder<'a>>,
    pub chinese: Vec<TemplatePiece<'a>>,
}

impl<'a> Translation<'a> {
    fn parse(english: &'a str, mut rest: &'a str) -> Result<Self, String> {
        let fixed: Vec<_> = english.split("{}").collect();
        let mut holes = vec![None; fixed.len() - 1];
        let mut chinese = Vec::new();
        let opens = |(at, _): &(usize, &str), text: &str| text[at + 1..].starts_with(|c: char| c.is_ascii_digit());
        while let Some((at, _)) = rest.match_indices('{').find(|brace| opens(brace, rest)) {
            let (inner, after) = rest[at + 1..].split_once('}').ok_or("a { is not closed")?;
            let (number, kind) = inner.split_once(':').unwrap_or((inner, ""));
            let index = number.parse::<usize>().ok().and_then(|n| n.checked_sub(1)).filter(|i| *i < holes.len());
            let index = index.ok_or_else(|| format!("the English has no hole {number}"))?;
            holes[index].get_or_insert(Placeholder::parse(kind)?);
            chinese.extend([TemplatePiece::Fixed(&rest[..at]), TemplatePiece::Hole(index)]);
            rest = after;
        }
        chinese.push(TemplatePiece::Fixed(rest));
        let used = |(i, hole): (usize, Option<_>)| hole.ok_or_else(|| format!("the Chinese lacks {{{}}}", i + 1));
        let holes = holes.into_iter().enumerate().map(used).collect::<Result<_, _>>()?;
        Ok(Self { english, fixed, holes, chinese })
    }

    /// The longest word that every text of this template has. A word that touches a hole may be part of a longer one.
    fn anchor(&self) -> Option<&'a str> {
        let whole = |word: &&str| !word.is_empty() && !word.contains(['{', '}']);
        self.english.split(|c| ends_word(c) && c != '{' && c != '}').filter(whole).max_by_key(|word| word.len())
    }
}

fn ends_word(c: char) -> bool {
    !c.is_ascii_alphabetic()
}

/// The entries of a file: a line `en …`, then a line `zh …`. Empty lines and lines with `#` in front are skipped.
pub fn entries(file: &str) -> impl Iterator<Item = Result<Translation<'_>, String>> {
    let mut lines = file.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
    std::iter::from_fn(move || {
        let first = lines.next()?;
        let chinese = lines.next_if(|line| line.starts_with("zh ")).and_then(|line| line.strip_prefix("zh "));
        let entry = match first.strip_prefix("en ").zip(chinese) {
            Some((english, chinese)) => Translation::parse(english, chinese),
            None => Err("an entry is a line `en …` and a line `zh …`".to_owned()),
        };
        Some(entry.map_err(|why| format!("{first}: {why}")))
    })
}

/// Entries, found by a word of theirs.
pub(super) struct TranslationCatalog<'a>(HashMap<Option<&'a str>, Vec<Translation<'a>>>);

/// Read when the first text is translated. A test sees to it that no entry is faulty.
pub(super) static CHINESE: LazyLock<TranslationCatalog<'static>> =
    LazyLock::new(|| TranslationCatalog::new(FILES.iter().flat_map(|(_, file)| entries(file).flatten())));

impl<'a> TranslationCatalog<'a> {
    pub fn new(entries: impl Iterator<Item = Translation<'a>>) -> Self {
        let mut by_word: HashMap<_, Vec<_>> = HashMap::new();
        for entry in entries {
            by_word.entry(entry.anchor()).or_default().push(entry);
        }
        Self(by_word)
    }

    /// The entries whose English occurs in a line.
    pub fn within(&'a self, line: &'a str) -> Vec<&'a Translation<'a>> {
        let mut words: Vec<_> = line.split(ends_word).filter(|word| !word.is_empty()).map(Some).chain([None]).collect();
        words.sort_unstable();
        words.dedup();
        let anchored = words.iter().filter_map(|word| self.0.get(word)).flatten();
        anchored.filter(|entry| entry.fixed.iter().all(|fixed| line.contains(fixed))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines on standard output whose English stays, because scripts read a number, an id or an address from them.
    const READ_BY_SCRIPTS: [&str; 8] = [
        "checkpoint {} ({}){} {} in {}: {}{} in {} on the target",
        "last checkpoint {} ({}), {} ago",
        "last checkpoint: none",
        "newest checkpoint {} of {}; {}, {}",
        "node {} of zone {} is up; other nodes reach it at {} (UDP)",
        "node {} ({}) belongs to the zone now",
        // Two cells of `node ls`.
        "this node",
        "NOT HEARD since this node started {} ago",
    ];

    /// Whether a text has a word of the code where a person expects device, backup or place. Commands and options
    /// keep their names.
    fn has_word_of_code(english: &str) -> bool {
        let words: Vec<_> = english.split(|c: char| !c.is_ascii_alphabetic() && !"-`".contains(c)).collect();
        let is_command =
            |at: usize| at > 0 && words[at - 1].ends_with("zoneward") || words.get(at + 1) == Some(&"replace");
        let is_of_code = |word: &str| {
            ["node", "Node", "checkpoint", "Checkpoint", "domain", "Domain"].contains(&word.trim_end_matches('s'))
        };
        words.iter().enumerate().any(|(at, word)| is_of_code(word) && !is_command(at))
    }

    #[test]
    fn sentences_say_device_backup_and_place() {
        assert!(has_word_of_code("two nodes") && !has_word_of_code("zoneward node ls --node NODE, `node invite`"));
        let mut faults = Vec::new();
        for (name, file) in FILES {
            let is_fixed = |english| name == "fixed.txt" || READ_BY_SCRIPTS.contains(&english);
            let english = entries(file).flatten().map(|entry| entry.english);
            faults.extend(english.filter(|english| has_word_of_code(english) && !is_fixed(english)));
            faults.extend(
                file.lines().filter(|line| ["节点", "检查点", "故障域"].iter().any(|word| line.contains(word))),
            );
        }
        assert!(faults.is_empty(), "say device (设备), backup (备份) and place (位置):\n{}", faults.join("\n"));
    }
}
