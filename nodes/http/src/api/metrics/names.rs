//! The labels of sources. They hold no path, and no two sources share one.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_model::records::{Source, State};
use zoneward_ops::text::units::show_path;
use zoneward_sectors::ids::SourceId;

/// A name for each source: the last part of its path, with a number where several have the same, by age.
pub fn source_names(state: &State) -> BTreeMap<SourceId, String> {
    let mut all: Vec<&Source> = state.sources.values().collect();
    all.sort_by_key(|s| (s.added_ms, s.id));
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    let mut names = Vec::new();
    for s in all {
        let last = s.path.rsplit(|b| *b == b'/').find(|p| !p.is_empty());
        let last = if s.workload().is_some() { Some(&s.path[..]) } else { last };
        let name = last.map_or_else(|| "root".to_owned(), show_path);
        let n = counts.entry(name.clone()).or_default();
        *n += 1;
        names.push((s.id, if *n == 1 { name } else { format!("{name}-{n}") }));
    }
    // A folder may itself be called `Documents-2`. The older source keeps the name, and no other source is renamed.
    let mut taken: BTreeSet<String> = names.iter().map(|(_, name)| name.clone()).collect();
    let mut seen = BTreeSet::new();
    for (_, name) in names.iter_mut().filter(|(_, name)| !seen.insert(name.clone())) {
        while !taken.insert(name.clone()) {
            name.push_str("-2");
        }
    }
    names.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use zoneward_ops::health::issues::fixtures::source;

    use super::*;

    /// The names of these paths, the oldest first. Ids are in the opposite order.
    fn names(paths: &[&str]) -> Vec<String> {
        let all = paths.iter().zip(0..).map(|(path, n)| Source { added_ms: u64::from(n), ..source(9 - n, path) });
        let state = State { sources: all.map(|s| (s.id, s)).collect(), ..State::default() };
        source_names(&state).into_values().rev().collect()
    }

    #[test]
    fn sources_are_told_apart_without_their_paths() {
        assert_eq!(names(&["/", "/home/bob/Documents", "/home/ann/Documents"]), ["root", "Documents", "Documents-2"]);
        assert_eq!(names(&["/a/D", "/b/D", "/c/D-2"]), ["D", "D-2", "D-2-2"]);
        assert_eq!(names(&["/a/D", "/b/D", "/c/D-2", "/D-2-2"]), ["D", "D-2", "D-2-2-2", "D-2-2"]);
    }

    #[test]
    fn no_order_of_similar_folders_gives_a_name_twice() {
        let folders = ["/D", "/D-2", "/D-3", "/D-2-2"];
        for n in 0..1024 {
            let paths = [0, 2, 4, 6, 8].map(|shift| folders[(n >> shift) & 3]);
            assert_eq!(BTreeSet::from_iter(names(&paths)).len(), 5, "{paths:?}");
        }
    }
}
