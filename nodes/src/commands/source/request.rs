//! Turns the options of `source add` and `source set` into requests.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::sources::names::SourceName;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::sources::{
    AddSource, ChangeSource, FilterChange, IfKnown, PatternChange, ReadChange, SharedPath, SourceReaders,
    SourceSettings,
};
use zoneward_sectors::ids::{NodeId, SourceId, TargetId};
use zoneward_targets::input_file;
use zoneward_zone::Zone;

use super::find_source;
use zoneward_sectors::scan::glob::lists::parse_exclude_list;

use crate::cli::{RuleArgs, SourceArgs};
use crate::commands::node_by_name;
use crate::commands::storage::target_place::read_credentials;

/// Bytes of an `--exclude-from` file: the most patterns of the greatest length, plus comments.
const PATTERN_FILE_LEN_MAX: u64 = 64 << 20;

pub(super) fn add(zone: &Zone, path: &Path, a: &SourceArgs, dry_run: bool) -> Result<AddSource, Failure> {
    let (device, plain) = zoneward_ops::paths::stored_names::typed(zone, path)?;
    if device.is_some() && (a.shared || !a.node.is_empty()) {
        return Err(Failure::new(table::BAD_COMMAND_LINE, "NODE:PATH cannot be combined with --node or --shared")
            .help("zoneward source set NODE:PATH --node NAME assigns a source to another node"));
    }
    let nodes = readers(zone, a)?;
    // In a local path, `..` may follow a link, so only the disk can resolve it.
    let is_here = device.is_none() && nodes.as_ref().is_none_or(|all| all.is_empty() || all.contains(&zone.node()));
    let is_dfs = SourceName::parse(path.as_os_str().as_bytes()).has_scheme();
    Ok(AddSource {
        id: SourceId::random(),
        path: if is_here || is_dfs { path.to_owned() } else { OsStr::from_bytes(&plain).into() },
        readers: device
            .map(SourceReaders::Device)
            .or(nodes.map(SourceReaders::These))
            .unwrap_or(SourceReaders::Default),
        settings: settings(zone, a)?,
        if_known: IfKnown::Change,
        shared_path: SharedPath::Resolve,
        dry_run,
    })
}

pub(super) fn change(zone: &Zone, path: &Path, a: &SourceArgs) -> Result<ChangeSource, Failure> {
    let id = find_source(zone, path.as_os_str())?;
    Ok(ChangeSource { id, readers: readers(zone, a)?, settings: settings(zone, a)?, seen: None })
}

/// The nodes of `--node`, or none for `--shared`. `None` without either option.
fn readers(zone: &Zone, a: &SourceArgs) -> Result<Option<Vec<NodeId>>, Failure> {
    let named = || a.node.iter().map(|name| node_by_name(zone.state(), name)).collect();
    (a.shared || !a.node.is_empty()).then(named).transpose()
}

/// The targets of `--target`; none for `all`. `None` without the option.
fn targets(zone: &Zone, names: &[String]) -> Result<Option<Vec<TargetId>>, Failure> {
    // A target that is called `ALL` is still found by its name.
    let is_target = |name: &str| zoneward_ops::targets::by_name(zone.state(), name).is_ok();
    let is_all = |name: &str| name == "all" || (name.eq_ignore_ascii_case("all") && !is_target(name));
    match names {
        [] => Ok(None),
        [one] if is_all(one) => Ok(Some(Vec::new())),
        _ => names
            .iter()
            .map(|name| zoneward_ops::targets::by_name(zone.state(), name))
            .collect::<Result<_, _>>()
            .map(Some),
    }
}

pub(crate) fn settings(zone: &Zone, a: &SourceArgs) -> Result<SourceSettings, Failure> {
    if a.reading.password_file.as_ref().is_some_and(|path| input_file::pipe_of(Path::new(path)).is_some()) {
        let what = "the database password is needed for every backup, so it cannot be read from a pipe";
        return Err(Failure::new(table::WORKLOAD_UNFIT, what)
            .help("specify a permanent file, such as a Docker secret or a systemd credential"));
    }
    Ok(SourceSettings {
        priority: a.priority,
        copies: a.copies.map(Some),
        targets: targets(zone, &a.target)?,
        patterns: {
            let mut rules = with_pattern_files(&a.rules)?;
            // A file without patterns replaces the list too.
            rules.exclude.extend(a.rules.exclude_from.first().map(|_| String::new()));
            patterns(&rules)
        },
        exclude_caches: a.rules.exclude_caches,
        filters: FilterChange {
            larger_than: a.rules.exclude_larger_than.map(|limit| limit.0),
            if_present: replacement(&a.rules.exclude_if_present),
            ignore_file_name: a.rules.ignore_file_name.clone().map(|name| Some(name).filter(|name| !name.is_empty())),
        },
        one_file_system: a.rules.one_file_system,
        write_only: (a.write_only || a.zone_readable).then_some(a.write_only),
        continuous: a.continuous,
        auto_drill: a.auto_drill,
        expect_every_s: a.expect_every,
        taken_ms: None,
        reading: ReadChange {
            before: a.reading.before.clone(),
            after: a.reading.after.clone(),
            command: a.reading.command.clone(),
            from: a.reading.from.clone(),
            // An empty path, which removes the file, has no absolute form.
            password_file: a
                .reading
                .password_file
                .clone()
                .map(|path| std::path::absolute(&path).map_or(path, |p| p.display().to_string())),
            credentials: a.reading.credentials_file.as_deref().map(read_credentials).transpose()?,
            drill: a.reading.drill.clone(),
            is_found: false,
            limit_s: a.reading.hook_limit,
            snapshot: a.reading.snapshot,
            snapshot_command: a.reading.snapshot_command.clone(),
        },
    })
}

/// The same options, with the `--exclude-from` patterns added to `--exclude`.
pub(crate) fn with_pattern_files(a: &RuleArgs) -> Result<RuleArgs, Failure> {
    let mut all = RuleArgs { exclude_from: Vec::new(), ..a.clone() };
    for path in &a.exclude_from {
        let fail = |why: Text| {
            Failure::new(zoneward_ops::errors::table::PATTERN_FILE_UNUSABLE, t!("{} cannot be used", path.display()))
                .why(why)
                .help("write one pattern on each line, as for --exclude; nothing was stored")
        };
        let bytes = input_file::read(path, PATTERN_FILE_LEN_MAX).map_err(|e| fail(Text::of(&e)))?;
        let text = zoneward_sectors::text::decode(&bytes).map_err(|e| fail(Text::of(e)))?;
        all.exclude
            .extend(parse_exclude_list(&text, &|name| std::env::var(name).ok()).map_err(|e| fail(Text::of(&e)))?);
    }
    Ok(all)
}

pub(crate) fn patterns(a: &RuleArgs) -> PatternChange {
    PatternChange {
        replace: replacement(&a.exclude),
        add: replacement(&a.also_exclude).unwrap_or_default(),
        remove: a.no_exclude.clone(),
    }
}

/// The list that a repeatable option gives, if it was used. An empty value stands for none.
fn replacement(values: &[String]) -> Option<Vec<String>> {
    (!values.is_empty()).then(|| values.iter().filter(|value| !value.is_empty()).cloned().collect())
}
