//! `explain`: the meaning of an error number, its likely cause, and what to do.

use std::io::{IsTerminal, stderr, stdout};

use zoneward_base::message::Text;
use zoneward_ops::errors::table::{self, ErrorRow, Explanation};
use zoneward_ops::errors::{Failure, exit};
use zoneward_ops::i18n::{Lang, translated};

use crate::columns::{left, page_width, wrap};
use crate::output::{Out, tell};

/// The columns of a label such as `exit code`, with the gap behind it.
const LABEL_WIDTH: usize = 14;

fn json(row: &ErrorRow) -> serde_json::Value {
    let Explanation { subject, meaning, cause, action } = row.explanation;
    serde_json::json!({
        "code": format!("ZW-{}", row.kind.number), "exits": row.kind.exits, "subject": subject,
        "meaning": meaning, "cause": cause, "action": action,
    })
}

pub fn explain(out: Out, lang: Lang, typed: Option<&str>) -> Result<i32, Failure> {
    let mut shown = table::ALL;
    if let Some(typed) = typed {
        let Some(row) = number(typed).and_then(table::row) else {
            return Err(Failure::new(table::NO_SUCH_ERROR, t!("{typed:?} is not an error number in this release"))
                .help("write it as ZW-1403 or 1403; zoneward explain lists all numbers"));
        };
        show(out, row, lang);
        shown = std::slice::from_ref(row);
    } else {
        list(out, lang);
    }
    out.json(&serde_json::json!({"schema": "zoneward.explain/1", "errors": Vec::from_iter(shown.iter().map(json))}));
    Ok(exit::OK)
}

/// Tells a person at a terminal where to find advice, if a failure brings none.
pub fn point_to(failure: &Failure) {
    if failure.help.is_none() && failure.exit != exit::INTERRUPTED && stderr().is_terminal() {
        let help = t!("zoneward explain ZW-{} shows what to do", failure.code);
        tell(t!("  help: {help}"));
    }
}

fn show(out: Out, row: &ErrorRow, lang: Lang) {
    let explanation = &row.explanation;
    let width = page_width(stdout());
    out.answer(wrap(&format!("ZW-{}  ", row.kind.number), &translated(lang, explanation.meaning), width));
    let exits = Text::plain(row.kind.exits.iter().map(i32::to_string).collect::<Vec<_>>().join(", "));
    let rows = [
        ("exit code", Some(exits)),
        ("likely cause", explanation.cause.map(Text::from)),
        ("what to do", Some(explanation.action.into())),
    ];
    for (label, text) in rows {
        let label = format!("  {}", left(&translated(lang, label), LABEL_WIDTH));
        if let Some(text) = text {
            out.answer(wrap(&label, &translated(lang, text), width));
        }
    }
}

fn list(out: Out, lang: Lang) {
    // In a pipe each number keeps one line, for grep.
    let width = if stdout().is_terminal() { page_width(stdout()) } else { usize::MAX };
    for group in table::ALL.chunk_by(|a, b| a.explanation.subject == b.explanation.subject) {
        if let Some(first) = group.first() {
            out.answer(translated(lang, first.explanation.subject));
        }
        for row in group {
            let meaning = translated(lang, row.explanation.meaning);
            out.answer(wrap(&format!("  ZW-{}  ", row.kind.number), &meaning, width));
        }
        out.answer("");
    }
    out.say(
        "zoneward explain NUMBER shows the exit code, the likely cause and what to do.
No error loses data that an earlier run acknowledged, unless its explanation says so.
An error has the same number in every language, in JSON, and as result_code in the REST API.",
    );
}

/// Reads `ZW-1403`, `zw-1403` and `1403`.
fn number(typed: &str) -> Option<u16> {
    let typed = typed.trim().to_ascii_lowercase();
    typed.strip_prefix("zw").map_or(&*typed, |rest| rest.strip_prefix('-').unwrap_or(rest)).parse().ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn texts(row: &ErrorRow, lang: Lang) -> String {
        let Explanation { meaning, cause, action, .. } = row.explanation;
        [meaning, cause.unwrap_or_default(), action].map(|text| translated(lang, text) + " ").concat()
    }

    #[test]
    fn a_translated_explanation_has_the_commands_of_the_english() {
        for row in table::ALL {
            let commands = |lang| BTreeSet::from_iter(texts(row, lang).split('`').skip(1).step_by(2).map(String::from));
            for &lang in Lang::ALL {
                assert_eq!(commands(lang), commands(Lang::En), "ZW-{}", row.kind.number);
            }
        }
    }

    #[test]
    fn explanations_name_pages_and_commands_that_exist() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let all: String = table::ALL.iter().flat_map(|row| Lang::ALL.iter().map(|lang| texts(row, *lang))).collect();
        let words = all.split(|c: char| !c.is_ascii_alphanumeric() && !"/.-".contains(c));
        for page in words.filter(|word| word.starts_with("docs/")) {
            assert!(root.join(page).is_file(), "{page}");
        }
        let tree = crate::command_tree();
        for command in all.split('`').filter_map(|text| text.strip_prefix("zoneward ")) {
            let mut at = &tree;
            for name in command.trim_start_matches("--home DIR ").split(' ') {
                if at.has_subcommands() {
                    at = at.find_subcommand(name).unwrap_or_else(|| panic!("zoneward {command}"));
                }
            }
        }
    }
}
