//! Exclude rules: which entries a scan leaves out, by the pattern rules of restic's `--exclude`.
//!
//! A pattern is a path in which some characters stand for others. It must fit the end of an entry's absolute path,
//! component by component:
//!
//! | pattern | fits |
//! | --- | --- |
//! | `*.tmp` | any entry with such a name, at any depth |
//! | `foo/bar` | `bar` in a directory `foo`, at any depth |
//! | `/home/*/cache` | from the root of the file system on, not from the source's |
//! | `foo/**/bar` | `**`, alone between slashes, is any number of components, also none |
//! | `foo/**` | everything below `foo`, but not `foo` itself |
//! | `target/` | directories only |
//!
//! In a component `*` is any run of bytes, `?` one character, `[a-z]` one of these, `[!a-z]` or `[^a-z]` one of all
//! others; `\` takes the next character as it is. No wildcard crosses a slash; case matters; a leading dot is like any
//! other character; braces mean themselves. Names are bytes: where they are UTF-8 a character is one of Unicode,
//! elsewhere one byte. A pattern without `[ ]` fits its accents composed and decomposed, as macOS writes them.
//!
//! Whoever walks the tree leaves out what fits with all that is below it. The source's own root is never left out:
//! an exclude rule must not turn a source into an empty one. For the same reason, `foo/**` excludes nothing from a
//! source that is somewhere below `foo`.
//!
//! In the list of a source, `!pattern` cancels the patterns before it for what it matches, and for all below that. As
//! in restic, it cannot bring back anything from an excluded directory, because the walker does not enter that.
//!
//! The usual glob crates do not fit: on bytes, they match `?` to one byte of a longer character, and get classes of
//! non-ASCII letters wrong.

mod index;
pub mod lists;
mod names;

use std::cell::LazyCell;
use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

use unicode_normalization::UnicodeNormalization;
use zoneward_base::message::messages;

use index::PatternIndex;

/// Patterns in one set.
pub const PATTERNS_MAX: usize = 10_000;
/// Bytes of one pattern: as long as any path the kernel takes.
pub const PATTERN_LEN_MAX: usize = 4096;

/// The characters that do not stand for themselves.
pub const SPECIAL: [char; 4] = ['*', '?', '[', '\\'];

/// The first bytes of a valid `CACHEDIR.TAG` file (<https://bford.info/cachedir/>).
const CACHEDIR_SIGNATURE: &[u8] = b"Signature: 8a477f597d28d172789f06886806bc55";

/// Whether the content of a file named `CACHEDIR.TAG` marks its directory as a cache. The first 43 bytes are enough.
pub fn is_cachedir_tag(content: &[u8]) -> bool {
    content.starts_with(CACHEDIR_SIGNATURE)
}

#[messages]
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternProblem {
    #[error("is empty")]
    Empty,
    #[error("is longer than {PATTERN_LEN_MAX} bytes")]
    TooLong,
    #[error("is one of more than {PATTERNS_MAX} patterns")]
    TooMany,
    #[error("begins with !, but only the exclude patterns of a source can be negated; write \\! for a name with !")]
    Negation,
    #[error("begins with ~, which is not expanded here: write the full path of the home directory")]
    Home,
    #[error("has an empty component: it has two slashes in a row, or only slashes")]
    EmptyComponent,
    #[error("has a component . or .., so it can never match a path")]
    DotComponent,
    #[error("has ** next to other characters: ** must stand alone between slashes")]
    StarStar,
    #[error("ends in a \\ with no character to escape")]
    DanglingEscape,
    #[error("has a [ without its ]; write \\[ for a name with [")]
    UnclosedClass,
    #[error("has a range in [ ] whose end comes before its start")]
    BackwardRange,
    #[error("contains a NUL byte")]
    ZeroByte,
    #[error("uses an environment variable that is not set; write \\$ for a name with $")]
    UnsetVariable,
    #[error("is a regular expression, which is not supported: rewrite it with wildcards")]
    Regex,
    #[error("has a * inside a name, where Borg also matches slashes: use the prefix sh: if it need not match any")]
    StarInName,
    #[error("is a rule of a Borg patterns file or an rsync filter: write one pattern on each line, with ! to include")]
    FilterRule,
    /// It parses, but a source cannot be backed up with it.
    #[error("excludes files that were backed up before, so that none is left")]
    Everything,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PatternError {
    /// The line of the patterns file, from 1.
    pub line: Option<usize>,
    /// The pattern, cut at 200 characters.
    pub pattern: String,
    pub problem: PatternProblem,
}

impl std::error::Error for PatternError {}

impl fmt::Display for PatternError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            t!("line {line}: ").fmt(f)?;
        }
        t!("the pattern {:?} {}", self.pattern, self.problem).fmt(f)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Excludes {
    patterns: Vec<Pattern>,
    index: PatternIndex,
    has_negation: bool,
}

impl Excludes {
    /// Compiles patterns that select files. None may be negated.
    pub fn new(patterns: &[String]) -> Result<Excludes, PatternError> {
        match patterns.iter().find(|pattern| pattern.starts_with('!')) {
            Some(pattern) => Err(named(None, pattern, PatternProblem::Negation)),
            None => Self::with_negation(patterns),
        }
    }

    /// Compiles an exclude list, whose order matters if it has patterns that begin with `!`.
    pub fn with_negation(patterns: &[String]) -> Result<Excludes, PatternError> {
        if let Some(extra) = patterns.get(PATTERNS_MAX) {
            return Err(named(None, extra, PatternProblem::TooMany));
        }
        let mut compiled = Vec::with_capacity(patterns.len());
        for pattern in patterns {
            compiled.push(Pattern::new(pattern).map_err(|problem| named(None, pattern, problem))?);
            // In a class, a decomposed accent would be two characters.
            if !pattern.is_ascii() && !pattern.contains('[') {
                let forms: [String; 2] = [pattern.nfc().collect(), pattern.nfd().collect()];
                let others = forms.iter().filter(|form| *form != pattern);
                compiled.extend(others.filter_map(|form| Pattern::new(form).ok()));
            }
        }
        let has_negation = compiled.iter().any(|pattern| pattern.is_negated);
        Ok(Excludes { index: PatternIndex::new(&compiled), patterns: compiled, has_negation })
    }

    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Whether an entry is excluded, with all below it. `rel_path` is its path inside the source (empty for the
    /// source's root, which is never excluded), `abs_path` the absolute path; both without trailing slash. The walker
    /// prunes: entries below an excluded directory are not checked, and would not always match on their own.
    pub fn matches(&self, rel_path: &[u8], abs_path: &[u8], is_dir: bool) -> bool {
        if rel_path.is_empty() || self.patterns.is_empty() {
            return false;
        }
        let Some(last) = self.matching(rel_path, abs_path, is_dir).max() else { return false };
        if self.patterns[last].is_negated {
            return false;
        }
        if !self.has_negation {
            return true;
        }
        let is_later_negation = |position: usize| position > last && self.patterns[position].is_negated;
        let mut folders = (1..abs_path.len()).filter(|end| abs_path[*end] == b'/').map(|end| &abs_path[..end]);
        !folders.any(|folder| self.matching(folder, folder, true).any(is_later_negation))
    }

    /// Whether the last pattern that matches this very entry excludes it, as in a `.gitignore`. `None` if none matches.
    /// The patterns are anchored at the start of `path`.
    pub fn last_match(&self, path: &[u8], is_dir: bool) -> Option<bool> {
        self.matching(path, path, is_dir).max().map(|last| !self.patterns[last].is_negated)
    }

    /// The positions of the patterns that match an entry, in no particular order.
    fn matching(&self, rel_path: &[u8], abs_path: &[u8], is_dir: bool) -> impl Iterator<Item = usize> {
        // Most entries have no candidate, so the path is split only when one comes.
        let split = LazyCell::new(move || {
            let path: Vec<&[u8]> = components(abs_path).collect();
            let root_depth = path.len().saturating_sub(components(rel_path).count());
            (path, root_depth)
        });
        self.index.candidates(abs_path).filter(move |position| {
            let pattern = &self.patterns[*position];
            let (path, root_depth) = &*split;
            (is_dir || !pattern.dirs_only) && pattern.fits(path, *root_depth)
        })
    }
}

fn components(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    path.split(|b| *b == b'/').filter(|name| !name.is_empty())
}

/// A pattern without the `!` that negates it.
pub fn without_negation(pattern: &str) -> &str {
    pattern.strip_prefix('!').unwrap_or(pattern)
}

/// The pattern for exactly this name or path.
pub fn escaped(name: &str) -> String {
    name.chars().flat_map(|c| SPECIAL.contains(&c).then_some('\\').into_iter().chain([c])).collect()
}

fn named(line: Option<usize>, pattern: &str, problem: PatternProblem) -> PatternError {
    PatternError { line, pattern: pattern.chars().take(200).collect(), problem }
}

#[derive(Clone, Debug)]
struct Pattern {
    /// Never empty; an unanchored one begins with [`GlobComponent::Any`].
    components: Vec<GlobComponent>,
    dirs_only: bool,
    is_negated: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum GlobComponent {
    /// `**`: any number of components.
    Any,
    /// A name without wildcards.
    Name(Vec<u8>),
    Glob(Vec<GlobToken>),
}

#[derive(Clone, Debug, PartialEq)]
enum GlobToken {
    Char(char),
    /// `?`: one character.
    One,
    /// `*`: any run of bytes.
    Star,
    Class {
        negated: bool,
        ranges: Vec<(char, char)>,
    },
}

impl Pattern {
    fn new(text: &str) -> Result<Pattern, PatternProblem> {
        let is_negated = text.starts_with('!');
        let text = without_negation(text);
        if text.is_empty() {
            return Err(PatternProblem::Empty);
        }
        if text.len() > PATTERN_LEN_MAX {
            return Err(PatternProblem::TooLong);
        }
        if text == "~" || text.starts_with("~/") {
            return Err(PatternProblem::Home);
        }
        if text.contains('\0') {
            return Err(PatternProblem::ZeroByte);
        }
        let (body, dirs_only) = match text.strip_suffix('/') {
            Some(body) => (body, true),
            None => (text, false),
        };
        let (body, anchored) = match body.strip_prefix('/') {
            Some(body) => (body, true),
            None => (body, false),
        };
        let mut components = if anchored { Vec::new() } else { vec![GlobComponent::Any] };
        for part in body.split('/') {
            let component = GlobComponent::new(part)?;
            // `**/**` is `**`, but at the end it asks for one component more: see below.
            if component != GlobComponent::Any || components.last() != Some(&GlobComponent::Any) {
                components.push(component);
            }
        }
        if components.last() == Some(&GlobComponent::Any) {
            // `foo/**` is what is below `foo`: at least one component.
            components.push(GlobComponent::Glob(vec![GlobToken::Star]));
        }
        Ok(Pattern { components, dirs_only, is_negated })
    }

    /// Whether it matches the whole path, whose first `root_depth` components name the source.
    fn fits(&self, path: &[&[u8]], root_depth: usize) -> bool {
        // The last component rules out most paths, and is all that the commonest patterns have.
        if let (Some(last), Some(name)) = (self.components.last(), path.last()) {
            if !last.fits(name) {
                return false;
            }
            if let [GlobComponent::Any, _] = self.components.as_slice() {
                return true;
            }
        }
        if !fits_path(&self.components, path) {
            return false;
        }
        match self.components.as_slice() {
            // `foo/**` selects the whole content of a folder, which must be the source or a folder in it.
            [folder @ .., GlobComponent::Any, GlobComponent::Glob(last)] if *last == [GlobToken::Star] => {
                let is_that_folder = |depth: usize| fits_path(folder, &path[..depth]);
                folder.is_empty() || (root_depth..path.len()).any(is_that_folder)
            }
            _ => true,
        }
    }
}

fn fits_path(components: &[GlobComponent], path: &[&[u8]]) -> bool {
    spread(
        components,
        path,
        |c| *c == GlobComponent::Any,
        |path| path.split_first().map(|(_, rest)| rest),
        |c, path| path.split_first().filter(|(name, _)| c.fits(name)).map(|(_, rest)| rest),
    )
}

impl GlobComponent {
    fn new(text: &str) -> Result<GlobComponent, PatternProblem> {
        match text {
            "" => return Err(PatternProblem::EmptyComponent),
            "." | ".." => return Err(PatternProblem::DotComponent),
            "**" => return Ok(GlobComponent::Any),
            _ => {}
        }
        let tokens = tokens(text)?;
        let plain: Option<String> =
            tokens.iter().map(|t| if let GlobToken::Char(c) = t { Some(*c) } else { None }).collect();
        Ok(plain.map_or(GlobComponent::Glob(tokens), |name| GlobComponent::Name(name.into_bytes())))
    }

    fn fits(&self, name: &[u8]) -> bool {
        match self {
            GlobComponent::Any => true,
            GlobComponent::Name(bytes) => bytes == name,
            // An ASCII name needs no decoding.
            GlobComponent::Glob(tokens) if name.is_ascii() => {
                spread(tokens, name, |t| matches!(t, GlobToken::Star), |text| text.get(1..), GlobToken::eat_ascii)
            }
            GlobComponent::Glob(tokens) => spread(
                tokens,
                name,
                |t| *t == GlobToken::Star,
                |text| first_char(text).map(|(_, rest)| rest),
                GlobToken::eat,
            ),
        }
    }
}

impl GlobToken {
    fn eat_ascii<'a>(&self, text: &'a [u8]) -> Option<&'a [u8]> {
        let (first, rest) = text.split_first()?;
        match self {
            GlobToken::Char(want) => (*want == char::from(*first)).then_some(rest),
            _ => self.eat(text),
        }
    }

    /// The rest of the text after this token; `None` if the token does not match.
    fn eat<'a>(&self, text: &'a [u8]) -> Option<&'a [u8]> {
        match self {
            GlobToken::Char(want) => first_char(text).filter(|(c, _)| *c == Some(*want)).map(|(_, rest)| rest),
            GlobToken::One => first_char(text).map(|(_, rest)| rest),
            GlobToken::Class { negated, ranges } => {
                let (c, rest) = first_char(text)?;
                // An invalid UTF-8 byte is in no range, so only a negated class matches it.
                let within = c.is_some_and(|c| ranges.iter().any(|(a, b)| (*a..=*b).contains(&c)));
                (within != *negated).then_some(rest)
            }
            GlobToken::Star => None,
        }
    }
}

/// The first character of a text, or its first byte where it is not UTF-8 (then `None` for the character).
fn first_char(text: &[u8]) -> Option<(Option<char>, &[u8])> {
    let head = text.get(..4).unwrap_or(text);
    let valid = match std::str::from_utf8(head) {
        Ok(s) => s,
        Err(e) => std::str::from_utf8(head.get(..e.valid_up_to())?).ok()?,
    };
    match valid.chars().next() {
        Some(c) => Some((Some(c), text.get(c.len_utf8()..)?)),
        None => Some((None, text.split_first()?.1)),
    }
}

/// Matches items against a whole text. A `wild` item matches any run, and every other item exactly one unit (`skip`
/// passes over one). Only the last wild item backtracks, one unit at a time: that finds a match if there is one, in
/// O(items × text) for any pattern.
fn spread<I, T>(
    mut items: &[I],
    mut text: &[T],
    wild: impl Fn(&I) -> bool,
    skip: impl for<'a> Fn(&'a [T]) -> Option<&'a [T]>,
    eat: impl for<'a> Fn(&I, &'a [T]) -> Option<&'a [T]>,
) -> bool {
    let mut last_wild = None;
    loop {
        match items.split_first() {
            None if text.is_empty() => return true,
            None => {}
            Some((item, rest)) if wild(item) => {
                last_wild = Some((rest, text));
                items = rest;
                continue;
            }
            Some((item, rest)) => {
                if let Some(left) = eat(item, text) {
                    items = rest;
                    text = left;
                    continue;
                }
            }
        }
        let Some((after, longer)) = last_wild.and_then(|(after, from)| Some((after, skip(from)?))) else {
            return false;
        };
        last_wild = Some((after, longer));
        items = after;
        text = longer;
    }
}

fn tokens(text: &str) -> Result<Vec<GlobToken>, PatternProblem> {
    let mut out = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        out.push(match c {
            '*' if out.last() == Some(&GlobToken::Star) => return Err(PatternProblem::StarStar),
            '*' => GlobToken::Star,
            '?' => GlobToken::One,
            '[' => class(&mut chars)?,
            '\\' => GlobToken::Char(chars.next().ok_or(PatternProblem::DanglingEscape)?),
            c => GlobToken::Char(c),
        });
    }
    Ok(out)
}

/// The rest of a class, after its `[`. A `]` that comes first stands for itself, as does a `-` at either end.
fn class(chars: &mut Peekable<Chars<'_>>) -> Result<GlobToken, PatternProblem> {
    const UNCLOSED: PatternProblem = PatternProblem::UnclosedClass;
    let escaped = |c: char, chars: &mut Peekable<Chars<'_>>| if c == '\\' { chars.next() } else { Some(c) };
    let negated = chars.next_if(|c| matches!(c, '!' | '^')).is_some();
    let mut ranges = Vec::new();
    loop {
        let c = chars.next().ok_or(UNCLOSED)?;
        if c == ']' && !ranges.is_empty() {
            return Ok(GlobToken::Class { negated, ranges });
        }
        let from = escaped(c, chars).ok_or(UNCLOSED)?;
        let mut ahead = chars.clone();
        let to = match (ahead.next(), ahead.next()) {
            (Some('-'), Some(end)) if end != ']' => {
                *chars = ahead;
                escaped(end, chars).ok_or(UNCLOSED)?
            }
            _ => from,
        };
        if to < from {
            return Err(PatternProblem::BackwardRange);
        }
        ranges.push((from, to));
    }
}

#[cfg(test)]
mod tests;
