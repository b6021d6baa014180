//! Keeps the modules of a crate free of import cycles, which the compiler allows within one crate.
//!
//! The crate's `lib.rs` begins with a table whose first column names every module. A module may use only those that are
//! named before it. Modules that are joined by `+` share a rung, and may use each other. Code that only tests compile is
//! free of these rules.
//!
//! A module that only groups others is not named itself. Its children are, as `group::child`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Fails unless the crate in this folder follows the table of its `lib.rs`.
pub fn check(crate_folder: &str) {
    let faults = faults(&Path::new(crate_folder).join("src"));
    assert!(faults.is_empty(), "the table in lib.rs does not hold:\n{}", faults.join("\n"));
}

fn faults(src: &Path) -> Vec<String> {
    let root = fs::read_to_string(src.join("lib.rs")).unwrap();
    let rungs = rungs(&root);
    let root = product_code(&root);
    let mut modules = Vec::new();
    let mut groups = Vec::new();
    for module in declared_modules(&root) {
        if rungs.keys().any(|name| name.starts_with(&format!("{module}::"))) {
            let children = declared_modules(&code_of(src, &module));
            modules.extend(children.iter().map(|child| format!("{module}::{child}")));
            groups.push(module);
        } else {
            modules.push(module);
        }
    }
    let reexports = reexports(&root);
    let mut faults = Vec::new();
    for name in rungs.keys() {
        if !modules.contains(name) {
            faults.push(format!("{name} is in the table, but is no module"));
        }
    }
    for module in &modules {
        let Some(rung) = rungs.get(module) else {
            faults.push(format!("{module} is not in the table"));
            continue;
        };
        for (file, path) in paths_used(src, module) {
            let path = path.first().and_then(|name| reexports.get(name)).unwrap_or(&path);
            let len = if path.first().is_some_and(|name| groups.contains(name)) { 2 } else { 1 };
            let used = path[..len.min(path.len())].join("::");
            if rungs.get(&used) > Some(rung) {
                faults.push(format!("{file} uses {used}, which comes after {module}"));
            }
        }
    }
    faults.dedup();
    faults
}

fn file_of(module: &str) -> String {
    module.replace("::", "/") + ".rs"
}

fn code_of(src: &Path, module: &str) -> String {
    let file = file_of(module);
    product_code(&fs::read_to_string(src.join(&file)).unwrap_or_else(|e| panic!("{file}: {e}")))
}

/// The rung of each name that stands in backticks in the first column of the table.
fn rungs(root: &str) -> BTreeMap<String, usize> {
    let rows = root.lines().filter_map(|line| line.strip_prefix("//! | "));
    let first_cells = rows.map(|row| row.split('|').next().unwrap());
    let mut rungs = BTreeMap::new();
    for (rung, names) in first_cells.flat_map(|cell| cell.split(',')).enumerate() {
        for name in names.split('`').skip(1).step_by(2) {
            rungs.insert(name.to_owned(), rung);
        }
    }
    rungs
}

/// A file without its comments, and without the modules and imports that only tests compile.
fn product_code(text: &str) -> String {
    let mut code = String::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line.starts_with("#[cfg(test)]") || line.starts_with("#[cfg(any(test,") {
            let item = lines.find(|line| !line.starts_with("#[") && !line.starts_with("//")).unwrap();
            if !item.ends_with(';') && !item.ends_with('}') {
                // rustfmt ends an item in the first column.
                lines.find(|line| matches!(*line, "}" | "};" | "];" | ");"));
            }
        } else if !line.trim_start().starts_with("//") {
            code += line;
            code += "\n";
        }
    }
    code
}

/// The modules that have files of their own.
fn declared_modules(code: &str) -> Vec<String> {
    let mut modules = Vec::new();
    for line in code.lines() {
        if let [.., "mod", name] = line.split(' ').collect::<Vec<_>>()[..]
            && let Some(name) = name.strip_suffix(';')
        {
            modules.push(name.to_owned());
        }
    }
    modules
}

/// The path behind each name that the crate's root imports.
fn reexports(root: &str) -> BTreeMap<String, Vec<String>> {
    let paths = root.split("use ").skip(1).flat_map(paths_at);
    let from_root = |mut path: Vec<String>| {
        path.retain(|name| name != "self" && name != "crate");
        Some((path.last()?.clone(), path))
    };
    paths.filter_map(from_root).collect()
}

/// The paths that a module and its children use, from the crate's root on, each with its file.
fn paths_used(src: &Path, module: &str) -> Vec<(String, Vec<String>)> {
    let code = code_of(src, module);
    let mut used = Vec::new();
    for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if code[..at].ends_with("::") {
            continue;
        }
        for path in paths_at(&code[at..]) {
            let mut resolved: Vec<String> = module.split("::").map(str::to_owned).collect();
            for name in path {
                match name.as_str() {
                    "crate" => resolved.clear(),
                    "super" => drop(resolved.pop()),
                    _ => resolved.push(name),
                }
            }
            used.push((file_of(module), resolved));
        }
    }
    for child in declared_modules(&code) {
        used.extend(paths_used(src, &format!("{module}::{child}")));
    }
    used
}

/// The paths with which a text begins: `a::b::c` and `a::d` for `a::{b::c, d}`.
fn paths_at(text: &str) -> Vec<Vec<String>> {
    let text = text.trim_start();
    let Some(list) = text.strip_prefix('{') else {
        let name = text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
        let tails = text[name.len()..].strip_prefix("::").map_or_else(|| vec![Vec::new()], paths_at);
        return tails.into_iter().map(|tail| [vec![name.to_owned()], tail].concat()).collect();
    };
    let mut paths = paths_at(list);
    let mut depth = 0;
    for (at, character) in list.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => paths.extend(paths_at(&list[at + 1..])),
            _ => {}
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "//! | `low` | a |\n//! | `high` | b |\nmod high;\npub mod low;\npub use high::{Tower, roof};\n";

    fn faults_with(root: &str, low: &str, child: &str) -> Vec<String> {
        let src = tempfile::tempdir().unwrap();
        fs::create_dir(src.path().join("low")).unwrap();
        let low = format!("mod child;\n{low}");
        for (file, text) in
            [("lib.rs", root), ("high.rs", "use crate::low::child;"), ("low.rs", &low), ("low/child.rs", child)]
        {
            fs::write(src.path().join(file), text).unwrap();
        }
        faults(src.path())
    }

    #[test]
    fn each_way_to_use_a_later_module_is_found() {
        for upward in ["crate::high::f();", "use super::high;", "use crate::{\n low::{a, b},\n high};", "crate::Tower"]
        {
            assert_eq!(faults_with(ROOT, upward, ""), ["low.rs uses high, which comes after low"], "{upward}");
        }
        assert_eq!(faults_with(ROOT, "", "super::super::roof()"), ["low/child.rs uses high, which comes after low"]);
    }

    #[test]
    fn tests_comments_and_names_that_only_look_alike_are_no_use() {
        let low = "// crate::high\nuse crate::{low::{a, high}};\n#[cfg(test)]\nmod tests {\n    use crate::high;\n}\n";
        assert_eq!(faults_with(ROOT, low, "use super::high;"), [""; 0]);
    }

    #[test]
    fn only_a_plus_lets_two_modules_use_each_other() {
        let in_one_row = |joint| faults_with(&ROOT.replace(" | a |\n//! | ", joint), "use crate::high;", "");
        assert_eq!(in_one_row(", "), ["low.rs uses high, which comes after low"]);
        assert_eq!(in_one_row(" + "), [""; 0]);
    }

    #[test]
    fn the_children_of_a_group_have_rungs_of_their_own() {
        let root = ROOT.replace("`low`", "`low::child`");
        let upward = ["low/child.rs uses high, which comes after low::child"];
        assert_eq!(faults_with(&root, "", "use crate::high;"), upward);
        let root = "//! | `high`, `low::child` | a |\nmod high;\nmod low;\n";
        assert_eq!(faults_with(root, "", "use crate::high;"), ["high.rs uses low::child, which comes after high"]);
    }

    #[test]
    fn the_table_names_all_modules_and_no_others() {
        let faults = faults_with(&ROOT.replace("`high`", "`gone`"), "", "");
        assert_eq!(faults, ["gone is in the table, but is no module", "high is not in the table"]);
    }
}
