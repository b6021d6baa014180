//! Finds the files and folders that the words of Compose files name: variables, secrets, other Compose files, the
//! context of a build. Docker does not know them, and Compose may not be installed. A word that only looks like one
//! stores a little more.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use serde_json::Value;
use zoneward_sectors::fsx;

use super::variables::{FILE_LEN_MAX, Variables};

/// Compose files that are read for one project, and bytes of each.
const FILES_MAX: usize = 256;
/// The keys whose values are paths that a project cannot do without.
const PATH_KEYS: [&str; 5] = ["env_file", "file", "include", "label_file", "path"];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mention {
    pub path: PathBuf,
    /// It is in the project's folder, or whoever can change the Compose file can read it anyway.
    pub may_be_stored: bool,
}

/// All that `files` name, and the Compose files that they extend or include. Outside `dir`, only files are stored. A
/// folder to build from that is there is not, nor is a path whose variable is unknown.
pub(super) fn all(files: &BTreeSet<PathBuf>, dir: &Path, variables: &Variables) -> BTreeSet<Mention> {
    let mut unread = Vec::from_iter(files.iter().map(|file| (file.clone(), dir.to_owned())));
    let mut seen = files.clone();
    let mut found = BTreeSet::new();
    while let Some((file, base)) = unread.pop() {
        // The backup reports a file that cannot be read.
        let Some(status) = file.metadata().ok().filter(|status| status.is_file()) else { continue };
        let bytes = fsx::read_limited(&file, FILE_LEN_MAX).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let needs = ReferencedPaths::of(&text);
        let mut needed = BTreeSet::new();
        let mut variables = variables.clone();
        // An included project has variables of its own.
        if base != dir {
            variables.add_defaults(Variables::of(&base, &[]));
            needed.insert(base.join(".env"));
        }
        for context in needs.contexts.iter().map(|context| variables.expand(context)) {
            // Another repository or image.
            if !context.contains("://") && !context.starts_with("git@") && !context.starts_with("service:") {
                let path = plain(&base.join(context));
                found.insert(Mention { may_be_stored: path.starts_with(dir) && path.exists(), path });
            }
        }
        for typed in &needs.paths {
            let path = plain(&base.join(variables.expand(typed)));
            if path.exists() {
                needed.insert(path);
            } else if typed.contains('$') || typed.starts_with('~') {
                found.insert(Mention { path: typed.into(), may_be_stored: false });
            }
            for path in alternatives(&base, typed).into_iter().filter(|path| path.starts_with(dir)) {
                found.insert(Mention { path, may_be_stored: true });
            }
        }
        for [context, dockerfile] in &needs.dockerfiles {
            needed.insert(plain(&base.join(variables.expand(context)).join(variables.expand(dockerfile))));
        }
        let text = String::from_iter(text.lines().map(|line| variables.expand(line) + "\n"));
        for word in words(&text) {
            let path = plain(&base.join(word));
            // Most absolute paths are those of a container, or of the system.
            if !word.starts_with('/') || is_config(&path) || word.contains(".env") || path.starts_with(dir) {
                needed.insert(path);
            }
        }
        for path in needed {
            let is_inside = path.starts_with(dir) && path != dir;
            let is_folder = is_inside && path.symlink_metadata().is_ok_and(|it| it.is_dir());
            if !is_folder && !path.is_file() {
                continue;
            }
            let is_theirs = status.uid() == 0 || path.metadata().is_ok_and(|it| it.uid() == status.uid());
            let may_be_stored = is_inside || (is_theirs && status.mode() & 0o002 == 0);
            if may_be_stored && is_config(&path) && seen.len() < FILES_MAX && seen.insert(path.clone()) {
                unread.extend(path.parent().map(|folder| (path.clone(), folder.to_owned())));
            }
            found.insert(Mention { path, may_be_stored });
        }
    }
    found
}

fn is_config(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "yml" || end == "yaml")
}

/// The small files that a path such as `conf/${STAGE:-dev}.cfg` could mean. The shell may have given the variable
/// another value.
fn alternatives(base: &Path, typed: &str) -> Vec<PathBuf> {
    let Some((before, rest)) = typed.split_once("${") else { return Vec::new() };
    let Some((_, after)) = rest.rsplit_once('}') else { return Vec::new() };
    let (folder, start) = before.rsplit_once('/').unwrap_or(("", before));
    let (end, below) = after.split_once('/').unwrap_or((after, ""));
    let mut all = Vec::new();
    for entry in base.join(folder).read_dir().into_iter().flatten().flatten() {
        let fits = entry.file_name().to_str().is_some_and(|name| name.starts_with(start) && name.ends_with(end));
        let path = plain(&entry.path().join(below));
        if fits && path.symlink_metadata().is_ok_and(|it| it.is_file() && it.len() <= FILE_LEN_MAX) {
            all.push(path);
        }
        if all.len() == FILES_MAX {
            break;
        }
    }
    all
}

/// The paths in a Compose file, as they are written.
#[derive(Default)]
struct ReferencedPaths {
    /// The folders that images are built from.
    contexts: Vec<String>,
    /// Each with its context first, to which its path is relative.
    dockerfiles: Vec<[String; 2]>,
    paths: Vec<String>,
}

impl ReferencedPaths {
    fn of(text: &str) -> Self {
        let mut needs = Self::default();
        let Ok(file) = serde_saphyr::from_str::<Value>(text) else {
            // It may have tags of Compose's own. Its words still find all other folders.
            if words(text).any(|word| word == "build") {
                needs.contexts.push(".".into());
            }
            return needs;
        };
        let parts = ["services", "secrets", "configs"].into_iter().filter_map(|part| file[part].as_object());
        for part in parts.flat_map(|all| all.values()) {
            match &part["build"] {
                Value::String(context) => needs.contexts.push(context.clone()),
                build @ Value::Object(_) => needs.add_build(build),
                _ => {}
            }
            for within in [part, &part["extends"]] {
                needs.add_paths(within);
            }
        }
        needs.add_paths(&file);
        needs
    }

    fn add_build(&mut self, build: &Value) {
        let context = build["context"].as_str().unwrap_or(".");
        self.contexts.push(context.into());
        if let Some(dockerfile) = build["dockerfile"].as_str() {
            self.dockerfiles.push([context.into(), dockerfile.into()]);
        }
        match &build["additional_contexts"] {
            Value::Object(named) => self.contexts.extend(named.values().filter_map(Value::as_str).map(String::from)),
            Value::Array(pairs) => {
                for (_, path) in pairs.iter().filter_map(|pair| pair.as_str()?.split_once('=')) {
                    self.contexts.push(path.into());
                }
            }
            _ => {}
        }
    }

    /// Adds the paths among the fields of an object. Each may be a text, a further such object, or a list of these.
    fn add_paths(&mut self, object: &Value) {
        for value in PATH_KEYS.iter().map(|key| &object[*key]) {
            for one in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
                match one {
                    Value::String(path) => self.paths.push(path.clone()),
                    Value::Object(_) => self.add_paths(one),
                    _ => {}
                }
            }
        }
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    let all = lines.flat_map(|line| line.split(|c| "\"'[]{},:=".contains(c)));
    all.map(|word| word.trim().trim_start_matches("- ")).filter(|word| !word.is_empty())
}

/// A path without `.` and `..`. Compose does not look at links for that either.
fn plain(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(plain.pop()),
            part => plain.push(part),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn builds_and_variables_are_stored_or_named() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        ["app/conf", "app/src", "app/sub", "code"].iter().for_each(|name| fs::create_dir_all(at(name)).unwrap());
        for name in ["app/conf/live.env", "app/conf/a.cfg", "app/conf/b.cfg", "app/conf/Dockerfile", "password"] {
            fs::write(at(name), "").unwrap();
        }
        fs::write(at("app/sub/part.yml"), "services: {db: {env_file: $OWN}}").unwrap();
        fs::write(at("app/sub/.env"), "OWN=../conf/a.cfg").unwrap();
        fs::write(at("app/.env"), format!("STAGE=live\nCODE=../code\nTOP={}", top.path().display())).unwrap();
        for (service, stored, named) in [
            ("build: .", "app", ""),
            ("build: {dockerfile: Other}", "app", ""),
            ("build: {context: '${CODE}'}", "", "code"),
            ("build: 'https://example.org/app.git'", "", ""),
            ("build: {context: src, dockerfile: ../conf/Dockerfile}", "app/conf/Dockerfile app/src", ""),
            ("build: {context: src, additional_contexts: [a=../code, 'b=service:db']}", "app/src", "code"),
            ("image: x\nsecrets: {a: {file: '${TOP}/password'}}", "password", ""),
            ("image: x\ninclude: [sub/part.yml]", "app/conf/a.cfg app/sub/.env app/sub/part.yml", ""),
            ("env_file: 'conf/${FROM_SHELL:-a}.cfg'", "app/conf/a.cfg app/conf/b.cfg", ""),
            ("env_file: ['conf/${STAGE}.env']", "app/conf/live.env", ""),
            ("env_file: [{path: '${FROM_SHELL}/a.env'}]", "", "${FROM_SHELL}/a.env"),
        ] {
            fs::write(at("app/compose.yml"), format!("services:\n  web:\n    {service}\n")).unwrap();
            let found = all(&[at("app/compose.yml")].into(), &at("app"), &Variables::of(&at("app"), &[]));
            let list = |is_stored| {
                let paths = found.iter().filter(|it| it.may_be_stored == is_stored).map(|it| &it.path);
                Vec::from_iter(paths.map(|path| path.strip_prefix(top.path()).unwrap_or(path).display().to_string()))
                    .join(" ")
            };
            assert_eq!([list(true), list(false)], [stored, named], "{service}");
        }
    }

    #[test]
    fn files_above_and_those_of_extended_files_are_found() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        ["app/parts", "base"].iter().for_each(|name| fs::create_dir_all(at(name)).unwrap());
        ["common.env", "app/parts/secrets.env", "base/own.env", "unnamed"]
            .iter()
            .for_each(|f| fs::write(at(f), "").unwrap());
        let absolute = at("common.env");
        let main = format!(
            "include: [../base/all.yaml]\nextends: {{file: parts/db.yml}}\nx: {}\ny: /bin/sh\nbuild: ..",
            absolute.display()
        );
        fs::write(at("app/compose.yml"), main).unwrap();
        fs::write(at("app/parts/db.yml"), "env_file:\n  - secrets.env # ../../unnamed\nextends: ../compose.yml")
            .unwrap();
        fs::write(at("base/all.yaml"), "env_file: own.env").unwrap();
        let found = |is_stored| {
            let all = all(&[at("app/compose.yml")].into(), &at("app"), &Variables::default())
                .into_iter()
                .filter(|it| it.may_be_stored == is_stored);
            Vec::from_iter(all.map(|it| it.path.strip_prefix(top.path()).unwrap().display().to_string())).join(" ")
        };
        assert_eq!(
            found(true),
            "app/compose.yml app/parts/db.yml app/parts/secrets.env base/all.yaml base/own.env common.env"
        );

        // Any user could have it name root's files.
        fs::set_permissions(at("app/compose.yml"), fs::Permissions::from_mode(0o666)).unwrap();
        assert_eq!(found(false), "base/all.yaml common.env");
    }
}
