//! Reads files of patterns: the exclude lists that people share for restic and Borg, and ignore files.
//!
//! Their syntax is translated when the file is read. The matcher knows only its own, so a stored pattern never depends
//! on the environment, and one that begins with `$` or `sh:` means just that.

use super::{PATTERNS_MAX, Pattern, PatternError, PatternProblem, escaped, named, without_negation};

/// Looks up an environment variable.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Reads an exclude list. `\#` begins a pattern with `#`, and `[ ]` stands for a space at either end.
pub fn parse_exclude_list(text: &str, variables: Variables<'_>) -> Result<Vec<String>, PatternError> {
    parse(text, str::trim, |line| {
        if is_filter_rule(line) {
            return Err(PatternProblem::FilterRule);
        }
        let pattern = without_negation(line);
        let Some((style @ ("fm" | "sh" | "pp" | "pf" | "re"), body)) = pattern.split_once(':') else {
            return Ok(with_single_stars(&expand(pattern, variables)?));
        };
        match style {
            "re" => Err(PatternProblem::Regex),
            "pp" | "pf" => Ok(from_root(expand(&escaped(body), variables)?.trim_end_matches('/'))),
            _ => {
                // Borg has no escapes, and only `!` negates a class.
                let mut glob = expand(&body.replace('\\', r"\\").replace("[^", r"[\^"), variables)?;
                if glob.ends_with('/') {
                    glob.push('*');
                }
                let glob = from_root(&glob);
                if style == "fm" { from_fnmatch(&glob) } else { Ok(glob) }
            }
        }
    })
}

/// Reads an ignore file, which has the syntax of a `.gitignore`. The root of its patterns is the folder that holds it.
pub fn parse_ignore_file(text: &str) -> Result<Vec<String>, PatternError> {
    parse(text, without_trailing_spaces, |line| {
        let pattern = with_single_stars(without_negation(line));
        let is_anchored = pattern.trim_end_matches('/').contains('/');
        Ok(if is_anchored { from_root(&pattern) } else { pattern })
    })
}

/// Git keeps all other white space, and a space that is escaped.
fn without_trailing_spaces(line: &str) -> &str {
    let trimmed = line.trim_end_matches(' ');
    if trimmed.ends_with('\\') { &line[..line.len().min(trimmed.len() + 1)] } else { trimmed }
}

/// Skips empty lines and comments, and checks each pattern, so that an error can name its line. `translate` returns the
/// pattern of a line without its `!`.
fn parse(
    text: &str,
    trim: fn(&str) -> &str,
    translate: impl Fn(&str) -> Result<String, PatternProblem>,
) -> Result<Vec<String>, PatternError> {
    let mut patterns = Vec::new();
    for (number, line) in (1..).zip(text.strip_prefix('\u{feff}').unwrap_or(text).lines()) {
        let line = trim(line);
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let refusal = |problem| named(Some(number), line, problem);
        if patterns.len() == PATTERNS_MAX {
            return Err(refusal(PatternProblem::TooMany));
        }
        let mut pattern = translate(line).map_err(refusal)?;
        if line.starts_with('!') {
            pattern.insert(0, '!');
        }
        Pattern::new(&pattern).map_err(refusal)?;
        patterns.push(pattern);
    }
    Ok(patterns)
}

/// In Borg's `--patterns-from` and in rsync's filters the first match wins, and Borg's `!` excludes.
fn is_filter_rule(line: &str) -> bool {
    ["+ ", "- ", "! ", "R /"].iter().any(|start| line.starts_with(start))
        || matches!(line.strip_prefix("P "), Some("fm" | "sh" | "pp" | "pf" | "re"))
}

fn from_root(pattern: &str) -> String {
    format!("/{}", pattern.trim_start_matches('/'))
}

/// For restic and Git, `**` is the same as `*` unless it stands alone between slashes.
fn with_single_stars(pattern: &str) -> String {
    let mut names = Vec::from_iter(pattern.split('/').map(str::to_owned));
    for name in names.iter_mut().filter(|name| *name != "**" && !name.contains('\\')) {
        while name.contains("**") {
            *name = name.replace("**", "*");
        }
    }
    names.join("/")
}

/// Translates an absolute pattern in which `*` also matches slashes.
fn from_fnmatch(pattern: &str) -> Result<String, PatternProblem> {
    let mut names = Vec::new();
    for name in pattern.split('/').skip(1) {
        let text = name.trim_matches('*');
        if text.contains('*') {
            return Err(PatternProblem::StarInName);
        }
        let before = if name.starts_with('*') && !text.is_empty() { "**/*" } else { "" };
        let after = if name.ends_with('*') { "*/**" } else { "" };
        names.push(format!("{before}{text}{after}"));
    }
    let pattern = names.join("/");
    // What is below a match is excluded with it.
    Ok(from_root(pattern.strip_suffix("/**").unwrap_or(&pattern)))
}

/// Expands `$NAME`, `${NAME}` and a leading `~`. `$$` is one `$`.
///
/// restic drops a variable that is not set, which turns `$CACHE/*` into `/*`. Here that is an error. But names such as
/// `$RECYCLE.BIN` only look like variables, so an unset one is kept unless it has braces, or is in capitals before a
/// slash.
fn expand(pattern: &str, variables: Variables<'_>) -> Result<String, PatternProblem> {
    let mut rest = match pattern.strip_prefix('~') {
        Some(below) if below.is_empty() || below.starts_with('/') => {
            return expand(&format!("${{HOME}}{below}"), variables);
        }
        _ => pattern,
    };
    let mut out = String::new();
    while let Some(at) = rest.find(['$', '\\']) {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        let dollars = rest.len() - rest.trim_start_matches('$').len();
        let len = match dollars {
            0 => {
                let escape = String::from_iter(rest.chars().take(2));
                out.push_str(&escape);
                escape.len()
            }
            1 => expand_variable(rest, variables, &mut out)?,
            2 => {
                out.push('$');
                dollars
            }
            // Temporary files of Windows end in `.$$$`.
            _ => {
                out.push_str(&rest[..dollars]);
                dollars
            }
        };
        rest = &rest[len..];
    }
    Ok(out + rest)
}

/// Appends the value of the variable with which `text` begins. Returns the bytes that it takes in `text`.
fn expand_variable(text: &str, variables: Variables<'_>, out: &mut String) -> Result<usize, PatternProblem> {
    let braced = text.strip_prefix("${").and_then(|rest| rest.split_once('}'));
    let name = match braced {
        Some((name, _)) => name,
        None => text[1..].split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default(),
    };
    let len = name.len() + if braced.is_some() { 3 } else { 1 };
    let is_before_slash = text[len..].starts_with('/');
    let is_in_capitals = !name.is_empty() && !name.contains(char::is_lowercase);
    match variables(name).filter(|value| !value.is_empty()) {
        Some(value) if is_before_slash => out.push_str(&escaped(value.trim_end_matches('/'))),
        Some(value) => out.push_str(&escaped(&value)),
        None if braced.is_some() || (is_in_capitals && is_before_slash) => return Err(PatternProblem::UnsetVariable),
        None => out.push_str(&text[..len]),
    }
    Ok(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<String>, PatternError> {
        parse_exclude_list(text, &|name| match name {
            "HOME" => Some("/home/ann [1]/".to_owned()),
            "USER" => Some("ann".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        })
    }

    #[test]
    fn comments_blank_lines_and_line_ends_do_not_count() {
        let text = "\u{feff}# caches\r\n\r\n  *.tmp \t\r\n/home/ann/a b\n   # indented\n\\#x\n!y";
        assert_eq!(read(text).unwrap(), ["*.tmp", "/home/ann/a b", "\\#x", "!y"]);
        assert_eq!(read(""), Ok(vec![]));
        assert_eq!(read(&"x\n".repeat(PATTERNS_MAX + 1)).unwrap_err().line, Some(PATTERNS_MAX + 1));
    }

    #[test]
    fn the_syntax_of_restic_and_borg_is_translated() {
        for (line, pattern) in [
            ("$HOME/.cache", r"/home/ann \[1]/.cache"),
            ("!~/code", r"!/home/ann \[1]/code"),
            ("/home/${USER}2/$USER", "/home/ann2/ann"),
            ("$$USER", "$USER"),
            ("**.tmp", "*.tmp"),
            ("sh:**/node_modules", "/**/node_modules"),
            ("sh:home/*/.cache/", "/home/*/.cache/*"),
            (r"sh:a\b[^c]", r"/a\\b[\^c]"),
            ("fm:*.o", "/**/*.o"),
            ("fm:/home/*/junk", "/home/*/**/junk"),
            ("fm:*/.cache/*", "/*/**/.cache/*"),
            ("fm:*cache*", "/**/*cache*"),
            ("fm:aa:something/", "/aa:something/*"),
            ("pp:var/[tmp]/", r"/var/\[tmp]"),
            ("pf:$HOME/*", r"/home/ann \[1]/\*"),
        ] {
            assert_eq!(read(line).unwrap(), [pattern], "{line}");
        }
        for plain in ["$RECYCLE.BIN", "$Extend/", "~$*", "*.$$$", r"\$HOME/x", r"\!x", "a$", "C:/x", "R scripts"] {
            assert_eq!(read(plain).unwrap(), [plain]);
        }
    }

    #[test]
    fn a_line_that_cannot_be_translated_is_named() {
        for (line, problem) in [
            ("$UNSET/*", PatternProblem::UnsetVariable),
            ("$EMPTY/*", PatternProblem::UnsetVariable),
            ("a${unset}", PatternProblem::UnsetVariable),
            (r"re:^home/[^/]+\.tmp/", PatternProblem::Regex),
            ("fm:a*b", PatternProblem::StarInName),
            ("- home/*/junk", PatternProblem::FilterRule),
            ("! proc", PatternProblem::FilterRule),
            ("sh:", PatternProblem::EmptyComponent),
            ("!", PatternProblem::Empty),
            ("[old", PatternProblem::UnclosedClass),
        ] {
            let error = read(&format!("# one\n\n*.tmp\n  {line}\n")).unwrap_err();
            assert_eq!(error, PatternError { line: Some(4), pattern: line.to_owned(), problem });
        }
    }

    #[test]
    fn an_ignore_file_loses_only_spaces_at_the_end_of_a_line() {
        assert_eq!(parse_ignore_file(" a\r\nb  \n\t\nc\\  \n").unwrap(), [" a", "b", "c\\ "]);
    }

    #[test]
    fn a_slash_anchors_a_pattern_of_an_ignore_file() {
        let patterns = parse_ignore_file("build/\ndocs/out\n/target\n!keep/a.o\n$HOME\n").unwrap();
        assert_eq!(patterns, ["build/", "/docs/out", "/target", "!/keep/a.o", "$HOME"]);
    }
}
