//! Finds the texts in the source code: each string that can reach a person.

use std::fs;
use std::path::Path;

/// The folders of the program's code.
const CODE: &[&str] = &[
    "actors/backup/src",
    "actors/restore/src",
    "actors/sources/src",
    "actors/src",
    "actors/zone/src",
    "consensus/model/src",
    "consensus/src",
    "nodes/console/src",
    "nodes/http/src",
    "nodes/ops/src",
    "nodes/pictures/src",
    "nodes/src",
    "sectors/base/src",
    "sectors/src",
    "targets/src",
    "transport/src",
];

/// Files and folders of these names are for tests.
const FOR_TESTS: [&str; 8] = ["examples", "fixtures", "tests", "testing", "samples", "sim", "conformance", "served"];

/// Modules that speak to programs only. Just their templates and counts need a translation.
const FOR_PROGRAMS: &[&str] =
    &["nodes/http/src/api", "nodes/src/log/recent", "actors/zone/src/util/failure_log", "consensus/src/store/events"];

/// The parts of the API whose failures and reasons a page shows.
const API_FOR_PAGES: &[&str] = &[
    "nodes/http/src/api/actions",
    "nodes/http/src/api/changes",
    "nodes/http/src/api/download",
    "nodes/http/src/api/file_jobs",
    "nodes/http/src/api/pictures",
    "nodes/http/src/api/protocol/problem",
    "nodes/http/src/api/queries",
    "nodes/http/src/api/registry",
    "nodes/http/src/api/share",
    "nodes/http/src/api/waits",
];

/// Plain strings in these calls are never translated: logs, JSON, listings, and messages for developers.
const SILENT: &[&str] = &[
    "trace!",
    "debug!",
    "info!",
    "warn!",
    "error!",
    "event!",
    "info_span!",
    "debug_span!",
    "error_span!",
    "json!",
    "assert!",
    "assert_eq!",
    "debug_assert!",
    "debug_assert_eq!",
    "unreachable!",
    "expect",
    "expecting",
    "answer",
    "advise",
];

#[derive(Debug, PartialEq)]
pub enum Kind {
    /// Of `t!`, `say!`, `#[error]`, or the table of issues.
    Template,
    /// The words of `plural` or `count`. The text is the plural.
    Count {
        one: String,
    },
    /// The template of `format!` or `write!`.
    Format,
    Plain,
    /// A plain string that no person reads.
    Silent,
}

/// A string in the code.
pub struct Literal {
    /// As the program looks it up in a catalog.
    pub text: String,
    pub kind: Kind,
    /// Whether it stands anywhere inside a `t!` or `say!`.
    pub is_in_message: bool,
    pub file: String,
    pub line: usize,
}

impl Literal {
    /// Whether it has words for people. A name or a key has none.
    pub fn has_words(&self) -> bool {
        let text = with_empty_holes(&self.text);
        match self.kind {
            Kind::Template => text.split(|c: char| !c.is_ascii_alphabetic()).any(is_word),
            Kind::Count { .. } => true,
            Kind::Format | Kind::Plain => text.lines().any(is_prose),
            Kind::Silent => false,
        }
    }
}

fn is_word(letters: &str) -> bool {
    letters.len() > 1
        && letters.bytes().all(|b| b.is_ascii_alphabetic())
        && letters.bytes().any(|b| b.is_ascii_lowercase())
}

fn is_prose(line: &str) -> bool {
    let words: Vec<_> = line.trim().split(' ').collect();
    // As in `MergedEntries({} layers)`.
    let is_debug = words[0].starts_with(char::is_uppercase) && words[0].contains('(');
    let mut bare = words.iter().map(|w| w.trim_matches(|c| "(),.:;?".contains(c)));
    let has_word = bare.any(|w| is_word(w.trim_start_matches("{}").trim_end_matches("{}")));
    words.len() > 1 && !is_debug && has_word && !line.contains(is_han)
}

pub fn is_han(c: char) -> bool {
    ('\u{4e00}'..='\u{9fff}').contains(&c)
}

/// The names in the placeholders of a template or its translation. Other braces are ordinary characters.
pub fn placeholders(text: &str) -> Vec<&str> {
    let inner = text.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    inner.filter(|name| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')).collect()
}

/// A template with `{}` for each placeholder.
pub fn with_empty_holes(text: &str) -> String {
    placeholders(text).iter().fold(text.to_owned(), |text, name| text.replace(&["{", name, "}"].concat(), "{}"))
}

/// All strings of the program in the repository at `root`.
pub fn literals(root: &Path) -> Vec<Literal> {
    CODE.iter().flat_map(|folder| walk(root, Path::new(folder))).collect()
}

fn walk(root: &Path, path: &Path) -> Vec<Literal> {
    let stem = path.file_stem().unwrap().to_str().unwrap();
    if FOR_TESTS.contains(&stem) || stem.ends_with("_tests") {
        Vec::new()
    } else if root.join(path).is_dir() {
        let mut names: Vec<_> = fs::read_dir(root.join(path)).unwrap().map(|e| e.unwrap().file_name()).collect();
        names.sort();
        names.iter().flat_map(|name| walk(root, &path.join(name))).collect()
    } else if path.extension().is_some_and(|e| e == "rs") {
        scan(path, &fs::read_to_string(root.join(path)).unwrap())
    } else {
        Vec::new()
    }
}

/// An open bracket.
struct Call<'a> {
    /// What stands before it. `#[error(` has the name `#error`.
    name: &'a str,
    is_silent: bool,
    /// The strings so far that stand directly in it.
    strings: usize,
}

fn scan(path: &Path, code: &str) -> Vec<Literal> {
    let is_in = |modules: &[&str]| modules.iter().any(|module| path.with_extension("").starts_with(module));
    let is_for_programs = is_in(FOR_PROGRAMS) && !is_in(API_FOR_PAGES);
    let mut open = vec![Call { name: "", is_silent: is_for_programs, strings: 0 }];
    // The depth of an item that is for tests only, until it ends.
    let mut test_item = None;
    let mut found: Vec<Literal> = Vec::new();
    // The last two tokens, without spaces and comments.
    let mut before = ["", ""];
    let mut rest = code;
    let mut line = 1;
    while let Some(c) = rest.chars().next() {
        let token = &rest[..token_len(rest)];
        let is_raw = c == 'r' && token.ends_with(['"', '#']);
        match c {
            '#' if ["#[cfg(test)]", "#[cfg(any(test", "#[cfg(all(test"].iter().any(|a| rest.starts_with(a)) => {
                test_item.get_or_insert(open.len());
            }
            '(' | '[' | '{' => {
                let outer = open.last().unwrap();
                let name = if outer.name == "#" && before[1] == "error" { "#error" } else { before[1] };
                let is_attribute = name == "#" && !rest.starts_with("[error(");
                let is_silent = outer.is_silent || is_attribute || SILENT.contains(&name);
                open.push(Call { name, is_silent, strings: 0 });
            }
            ')' | ']' | '}' => drop(open.pop()),
            _ if (c == '"' || is_raw) && test_item.is_none() => {
                let quoted = token.trim_start_matches('r').trim_matches('#');
                let inner = &quoted[1..quoted.len() - 1];
                let string = if is_raw { inner.to_owned() } else { unescaped(inner) };
                let is_in_message = open.iter().any(|call| ["t!", "say!"].contains(&call.name));
                let is_of_issue = before == ["text", ":"] && open.iter().any(|call| call.name == "table!");
                let call = open.last_mut().unwrap();
                let is_silent = call.is_silent || is_raw;
                let kind = match (call.name, call.strings) {
                    ("t!" | "say!" | "#error", 0) => Kind::Template,
                    _ if is_of_issue => Kind::Template,
                    ("plural" | "count" | "many", 1) => {
                        Kind::Count { one: format!("{{0}} {}", found.pop().unwrap().text) }
                    }
                    _ if is_silent => Kind::Silent,
                    ("format!" | "write!" | "writeln!", 0) => Kind::Format,
                    _ => Kind::Plain,
                };
                call.strings += 1;
                let text = match kind {
                    Kind::Template | Kind::Format => template(&string),
                    Kind::Count { .. } => format!("{{0}} {string}"),
                    Kind::Plain | Kind::Silent => string,
                };
                found.push(Literal { text, kind, is_in_message, file: path.display().to_string(), line });
            }
            _ => {}
        }
        if test_item.is_some_and(|depth| open.len() < depth || open.len() == depth && "};".contains(c)) {
            test_item = None;
        }
        if !c.is_whitespace() && !token.starts_with("//") && !token.starts_with("/*") {
            before = [before[1], token];
        }
        line += token.matches('\n').count();
        rest = &rest[token.len()..];
    }
    found
}

/// The length of the comment, string, character, name or sign that `code` begins with.
fn token_len(code: &str) -> usize {
    let up_to = |end: &str, from: usize| code[from..].find(end).map_or(code.len(), |at| from + at + end.len());
    let quoted = |quote: u8, from: usize| {
        let mut at = from;
        while code.as_bytes()[at] != quote {
            at += if code.as_bytes()[at] == b'\\' { 2 } else { 1 };
        }
        at + 1
    };
    let name = code.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(code.len());
    let hashes = code[name..].bytes().take_while(|b| *b == b'#').count();
    match (&code[..name], code[name + hashes..].chars().next()) {
        ("r" | "br", Some('"')) => up_to(&format!("\"{}", "#".repeat(hashes)), name + hashes + 1),
        ("" | "b" | "c", Some('"')) if hashes == 0 => quoted(b'"', name + 1),
        ("", Some('\'')) if code.starts_with("'\\") || code.chars().nth(2) == Some('\'') => quoted(b'\'', 1),
        ("", _) if code.starts_with("//") => up_to("\n", 0),
        ("", _) if code.starts_with("/*") => up_to("*/", 2),
        ("", _) => code.chars().next().map_or(0, char::len_utf8),
        (_, next) => name + usize::from(next == Some('!') && hashes == 0),
    }
}

fn unescaped(mut rest: &str) -> String {
    let mut plain = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        plain.push_str(before);
        rest = &after[1..];
        match &after[..1] {
            "\n" => rest = rest.trim_start_matches([' ', '\t', '\n']),
            "n" => plain.push('\n'),
            "r" => plain.push('\r'),
            "t" => plain.push('\t'),
            "0" => plain.push('\0'),
            form @ ("x" | "u") => {
                let (digits, after) = if form == "x" { rest.split_at(2) } else { rest[1..].split_once('}').unwrap() };
                plain.extend(char::from_u32(u32::from_str_radix(digits, 16).unwrap()));
                rest = after;
            }
            sign => plain.push_str(sign),
        }
    }
    plain + rest
}

/// A template as `t!` passes it on: `{}` is numbered, formats are dropped, and `{{` is `{`.
fn template(mut rest: &str) -> String {
    let mut plain = String::new();
    let mut positions = 0..;
    while let Some(at) = rest.find(['{', '}']) {
        plain.push_str(&rest[..=at]);
        let (brace, after) = rest[at..].split_at(1);
        rest = after.strip_prefix(brace).unwrap_or(after);
        if brace == "{"
            && !after.starts_with('{')
            && let Some((inner, after)) = after.split_once('}')
        {
            match inner.split(':').next().unwrap() {
                "" => plain += &positions.next().unwrap().to_string(),
                name => plain += name,
            }
            plain.push('}');
            rest = after;
        }
    }
    plain + rest
}

#[test]
fn strings_are_found_in_code_but_not_in_logs_comments_or_tests() {
    let code = r##"
        // "a comment"
        #[error("one {0}")]
        #[serde(rename = "an attribute")]
        fn f<'a>(c: char) { if c == '"' { warn!(x = g("a log"), "too"); plural(n, "file", "files") } }
        #[cfg(test)]
        mod tests { fn t() { t!("a test") } }
        fn g() { t!("{:t} of {n:.1} {{{}}}", "key", format!("a {x}")); say!(v, r#"word "{}""#); t!("{}: {}") }
        table! { kinds { A {} = ("a") { text: "{} left", b; } } }
        const LAST: [&str; 2] = [r#"raw " text"#, "two \
            \"lines\"\u{21}\n"];
    "##;
    let all = scan(Path::new("a.rs"), code);
    let found: Vec<_> = all.iter().filter(|it| it.has_words()).map(|it| (it.line, &*it.text, &it.kind)).collect();
    let count = Kind::Count { one: "{0} file".into() };
    let wanted = [
        (3, "one {0}", &Kind::Template),
        (5, "{0} files", &count),
        (8, "{0} of {n} {{1}}", &Kind::Template),
        (8, "word \"{0}\"", &Kind::Template),
        (9, "{0} left", &Kind::Template),
        (10, "two \"lines\"!\n", &Kind::Plain),
    ];
    assert_eq!(found, wanted);
}
