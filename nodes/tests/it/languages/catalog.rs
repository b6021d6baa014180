//! Each catalog in `nodes/ops/po` has every text of the program and no other, and each translation fits its English.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use polib::catalog::Catalog;
use polib::message::{Message, MessageFlags, MessageView};
use zoneward_base::message::Text;
use zoneward_ops::i18n::{Lang, translated};

use super::sources::{self, Kind, Literal, is_han, placeholders, with_empty_holes};

const WRITE: &str = "ZONEWARD_WRITE=1 cargo test --test it every_text_has_its_translation";
const ENGLISH: &str = "nodes/tests/it/languages/english.txt";
const ERRORS: &str = "nodes/ops/src/errors/table.txt";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn catalogs() -> Vec<(PathBuf, Catalog)> {
    let paths = fs::read_dir(root().join("nodes/ops/po")).unwrap().map(|entry| entry.unwrap().path());
    let paths: Vec<_> = paths.filter(|path| path.extension().is_some_and(|e| e == "po")).collect();
    assert_eq!(paths.len() + 1, Lang::ALL.len(), "each catalog needs a line in `languages!` of nodes/ops/src/i18n.rs");
    let read = |path: &Path| polib::po_file::parse(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    paths.iter().map(|path| (path.clone(), read(path))).collect()
}

/// The English by which the program finds an entry.
fn key(entry: &dyn MessageView) -> &str {
    entry.msgid_plural().unwrap_or(entry.msgid())
}

fn translations(entry: &dyn MessageView) -> Vec<String> {
    entry.msgstr_plural().cloned().unwrap_or_else(|_| vec![entry.msgstr().unwrap().to_owned()])
}

/// Strings that stay English.
fn english() -> BTreeSet<&'static str> {
    include_str!("english.txt").lines().filter(|line| !line.starts_with('#')).collect()
}

/// A string as `english.txt` lists it.
fn as_listed(text: &str) -> String {
    with_empty_holes(text.trim()).replace('\n', "\\n").replace('\r', "\\r")
}

/// Whether a text is nothing but commands of ours to type. A bare word after the command begins a sentence.
fn is_command_line(text: &str, tree: &clap::Command) -> bool {
    text.trim().split(" && ").all(|line| {
        let Some(line) = line.trim_start_matches("sudo ").strip_prefix("zoneward ") else { return false };
        let mut command = tree;
        let mut is_value = false;
        for word in line.split_whitespace() {
            let bare = word.trim_matches(['(', ')', ',', '.', ':', ';']);
            if let Some(inner) = command.find_subcommand(word) {
                command = inner;
            } else if !is_value && word != "latest" && !bare.is_empty() && bare.bytes().all(|b| b.is_ascii_lowercase())
            {
                return false;
            }
            is_value = word.starts_with("--") && word == bare;
        }
        true
    })
}

/// The strings of the code that people read.
fn for_people(code: &[Literal]) -> Vec<&Literal> {
    let tree = zoneward::command_tree();
    let english = english();
    let is_exempt = |text: &str| english.contains(as_listed(text).as_str()) || is_command_line(text, &tree);
    code.iter().filter(|literal| literal.has_words() && !is_exempt(&literal.text)).collect()
}

fn help_texts(command: &clap::Command) -> Vec<String> {
    let values: Vec<_> = command.get_arguments().flat_map(clap::Arg::get_possible_values).collect();
    let of_args = command.get_arguments().flat_map(|arg| [arg.get_help(), arg.get_long_help()]);
    let own = of_args.chain([command.get_about(), command.get_long_about()]).chain(values.iter().map(|v| v.get_help()));
    own.flatten().map(ToString::to_string).chain(command.get_subcommands().flat_map(help_texts)).collect()
}

/// The subjects and explanations in the table of errors.
fn error_cells() -> Vec<String> {
    let table = fs::read_to_string(root().join(ERRORS)).unwrap();
    let lines = table.lines().map(str::trim).filter(|line| !line.starts_with('#') && !line.contains(" | exit "));
    let cells = lines.flat_map(|line| line.trim_start_matches("== ").split('|')).map(str::trim);
    cells.filter(|cell| !cell.is_empty()).map(str::to_owned).collect()
}

fn os_reason(number: i32) -> String {
    std::io::Error::from_raw_os_error(number).to_string().replace(&format!(" (os error {number})"), "")
}

/// Where the program has a text.
#[derive(Default)]
struct Usage {
    files: BTreeSet<String>,
    /// A single word or a sign may have an entry, but needs none: most are names and keys.
    needs_entry: bool,
    /// The singular of a count.
    one: Option<String>,
}

/// Every text that may have an entry, by its key.
fn texts() -> BTreeMap<String, Usage> {
    let code = sources::literals(&root());
    let mut tree = zoneward::command_tree();
    tree.build();
    let translatable = for_people(&code).into_iter().filter(|literal| literal.kind != Kind::Format);
    let needed = translatable
        .map(|literal| (literal.text.clone(), literal.file.as_str()))
        .chain(help_texts(&tree).into_iter().map(|text| (text, "nodes/src/cli.rs")))
        .chain(error_cells().into_iter().map(|text| (text, ERRORS)));
    let mut all = BTreeMap::<String, Usage>::new();
    for (text, file) in needed {
        let usage = all.entry(text).or_default();
        usage.needs_entry = true;
        usage.files.insert(file.to_owned());
    }
    let only_in = |file: &str| Usage { files: [file.to_owned()].into(), ..Usage::default() };
    for literal in &code {
        let usage = all.entry(literal.text.clone()).or_insert_with(|| only_in(&literal.file));
        if let Kind::Count { one } = &literal.kind {
            usage.one = Some(one.clone());
        }
    }
    for number in 1..=133 {
        all.entry(os_reason(number)).or_insert_with(|| only_in("nodes/ops/src/i18n/render.rs"));
    }
    all
}

/// The entry for a text, with the translation and the comments that it has so far.
fn entry(text: &str, usage: &Usage, old: Option<&dyn MessageView>, plural_forms: usize) -> Message {
    let mut forms = old.map(translations).unwrap_or_default();
    forms.resize(plural_forms, String::new());
    let mut flags = MessageFlags::new();
    if old.is_some_and(|old| old.is_fuzzy()) {
        flags.add_flag("fuzzy");
    }
    let holes = placeholders(text).len();
    if holes > 0 && text.matches(['{', '}']).count() == 2 * holes {
        flags.add_flag("python-brace-format");
    }
    let mut builder = if usage.one.is_some() { Message::build_plural() } else { Message::build_singular() };
    match &usage.one {
        Some(one) => builder.with_msgid(one.clone()).with_msgid_plural(text.to_owned()).with_msgstr_plural(forms),
        None => builder.with_msgid(text.to_owned()).with_msgstr(forms.remove(0)),
    };
    builder.with_translator_comments(old.map_or("", |old| old.translator_comments()).to_owned());
    builder.with_source(Vec::from_iter(usage.files.iter().cloned()).join("\n")).with_flags(flags).done()
}

/// The catalog with the entries that it should have, ordered by their first file.
fn updated(catalog: &Catalog, texts: &BTreeMap<String, Usage>) -> Catalog {
    let general = catalog.messages().filter(|entry| entry.msgctxt().is_none());
    let old: BTreeMap<_, _> = general.map(|entry| (key(entry), entry)).collect();
    let mut kept = Vec::from_iter(texts.iter().filter(|(text, u)| u.needs_entry || old.contains_key(text.as_str())));
    kept.sort_by_key(|(_, usage)| usage.files.first().cloned());
    let mut new = Catalog::new(catalog.metadata.clone());
    new.preheader.clone_from(&catalog.preheader);
    for (text, usage) in kept {
        let plural_forms = catalog.metadata.plural_rules.nplurals;
        new.append_or_update(entry(text, usage, old.get(text.as_str()).copied(), plural_forms));
        for word in catalog.messages().filter(|word| word.msgctxt() == Some(text) && texts.contains_key(word.msgid())) {
            let mut builder = Message::build_singular();
            builder.with_msgctxt(text.clone()).with_msgid(word.msgid().to_owned());
            new.append_or_update(builder.with_msgstr(translations(word).remove(0)).done());
        }
    }
    new
}

#[track_caller]
fn assert_none(faults: &[String], advice: &str) {
    assert!(faults.is_empty(), "{}\n\n{} in all. {advice}", faults.join("\n"), faults.len());
}

#[test]
fn every_text_has_its_translation() {
    let texts = texts();
    let mut faults = Vec::new();
    for (path, catalog) in catalogs() {
        let new = updated(&catalog, &texts);
        if std::env::var_os("ZONEWARD_WRITE").is_some_and(|value| value == "1") {
            polib::po_file::write_to_file(&new, &path).unwrap();
            continue;
        }
        for entry in new.messages() {
            let is_there = catalog.find_message(entry.msgctxt(), entry.msgid(), entry.msgid_plural().ok()).is_some();
            if !is_there || entry.is_fuzzy() || translations(entry).iter().any(String::is_empty) {
                let file = entry.source().lines().next().unwrap_or_default();
                faults.push(format!("{}: {file}: {:?}", path.file_name().unwrap().display(), key(entry)));
            }
        }
    }
    let advice = format!(
        "These texts have no translation, or a fuzzy one. Run `{WRITE}`, then fill in each empty msgstr in \
         nodes/ops/po and remove each `fuzzy`. If a text never reaches a person, add it to {ENGLISH} instead."
    );
    assert_none(&faults, &advice);
}

#[test]
fn every_entry_is_a_text_of_the_program() {
    let texts = texts();
    let mut faults = Vec::new();
    for (path, catalog) in catalogs() {
        let unused = catalog.messages().flat_map(|entry| entry.msgctxt().into_iter().chain([key(entry)]));
        let unused = unused.filter(|key| !texts.contains_key(*key));
        faults.extend(unused.map(|key| format!("{}: {key:?}", path.file_name().unwrap().display())));
    }
    let advice = format!(
        "The program no longer has these texts. If one was reworded, change its msgid. `{WRITE}` removes the others."
    );
    assert_none(&faults, &advice);
}

#[test]
fn every_string_that_stays_english_is_in_the_code() {
    let code: BTreeSet<_> = sources::literals(&root()).iter().map(|literal| as_listed(&literal.text)).collect();
    let unused: Vec<_> = english().into_iter().filter(|line| !code.contains(*line)).map(str::to_owned).collect();
    assert_none(&unused, &format!("The code no longer has these strings. Remove them from {ENGLISH}."));
}

#[test]
fn no_sentence_is_made_as_a_string() {
    let code = sources::literals(&root());
    let formatted = for_people(&code).into_iter().filter(|literal| literal.kind == Kind::Format);
    let faults: Vec<_> = formatted.map(|it| format!("{}:{}: {}", it.file, it.line, as_listed(&it.text))).collect();
    let advice = format!(
        "What `format!` or `write!` makes cannot be translated. Use `t!`. If a text never reaches a person, add it to \
         {ENGLISH} instead."
    );
    assert_none(&faults, &advice);
}

#[test]
fn no_message_in_the_code_is_chinese() {
    let chinese = sources::literals(&root()).into_iter().filter(|it| it.is_in_message && it.text.contains(is_han));
    let faults: Vec<_> = chinese.map(|it| format!("{}:{}: {}", it.file, it.line, it.text)).collect();
    assert_none(&faults, "Write these messages in English, and put their Chinese into nodes/ops/po/zh.po.");
}

#[test]
fn every_translation_has_the_placeholders_options_and_commands_of_its_english() {
    let tree = zoneward::command_tree();
    let mut faults = Vec::new();
    for (path, catalog) in catalogs() {
        for entry in catalog.messages() {
            let english = key(entry);
            let words: Vec<_> = english.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').collect();
            let options = words.iter().filter(|w| w.starts_with("--")).map(|w| (*w).to_owned());
            let commands = words.windows(2).filter(|w| w[0] == "zoneward" && tree.find_subcommand(w[1]).is_some());
            let needed: Vec<_> = options.chain(commands.map(|w| w.join(" "))).collect();
            let place = format!("{}: {english:?}", path.file_name().unwrap().display());
            for translation in translations(entry).iter().filter(|translation| !translation.is_empty()) {
                if BTreeSet::from_iter(placeholders(translation)) != BTreeSet::from_iter(placeholders(english)) {
                    faults.push(format!("{place} has other placeholders than {translation:?}"));
                }
                let lacking = needed.iter().filter(|needed| !translation.contains(needed.as_str()));
                faults.extend(lacking.map(|needed| format!("{place}: the translation lacks {needed}")));
            }
        }
    }
    assert_none(&faults, "Correct these translations in nodes/ops/po.");
}

#[test]
fn common_errors_of_the_system_are_translated_and_keep_their_number() {
    for number in [2, 5, 13, 28, 30, 110, 111, 113] {
        let told = translated(Lang::Zh, Text::of(std::io::Error::from_raw_os_error(number)));
        assert!(told.ends_with(&format!("（系统错误 {number}）")), "{told}");
        assert!(!told.contains(|c: char| c.is_ascii_alphabetic()), "{told}");
    }
}

#[test]
fn a_command_line_is_told_from_a_sentence() {
    let tree = zoneward::command_tree();
    for line in ["zoneward target ls", "sudo zoneward restore latest --to {0}", "zoneward retention set --prune auto"] {
        assert!(is_command_line(line, &tree), "{line}");
    }
    for sentence in ["zoneward checkpoints lists them", "run zoneward backup", "zoneward prune --apply, then wait"] {
        assert!(!is_command_line(sentence, &tree), "{sentence}");
    }
}
