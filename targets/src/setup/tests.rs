//! Races and leftovers, with a directory. The command tests cover the other kinds of stores.

use std::fs;
use std::path::{Path, PathBuf};

use super::*;
use crate::marker::ExistingTargetPolicy;
use crate::target::Target;
use crate::url::Url;

const ID: TargetId = TargetId([1; 16]);
const ALIAS: ZoneAlias = ZoneAlias([2; 16]);
const OTHER: ZoneAlias = ZoneAlias([3; 16]);

fn all_below(folder: &Path) -> BTreeSet<PathBuf> {
    let mut all = BTreeSet::new();
    for path in fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path()) {
        all.extend(all_below(&path));
        all.insert(path);
    }
    all
}

fn survey(path: &Path) -> LocationSurvey {
    crate::survey(&Url::File(path.to_owned()), None).unwrap().unwrap()
}

fn set_up(path: &Path, id: TargetId, alias: ZoneAlias) -> Box<dyn Target> {
    let target = crate::create(&Url::File(path.to_owned()), id, ExistingTargetPolicy::Refuse, None).unwrap();
    for name in ObjectName::KEYS {
        target.put_object(alias, name, b"key").unwrap();
    }
    target
}

#[test]
fn a_location_is_put_back_as_it_was() {
    let preparations: [fn(&Path); 5] = [
        |_| {},
        |path| fs::create_dir_all(path.join("zones")).unwrap(),
        |path| drop(set_up(path, ID, OTHER)),
        |path| drop(set_up(path, ID, ALIAS)),
        |path| {
            set_up(path, ID, OTHER);
            fs::remove_file(path.join(object_names::MARKER)).unwrap();
        },
    ];
    for (n, prepare) in preparations.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        prepare(&path);
        let before = all_below(dir.path());
        let survey = survey(&path);
        set_up(&path, ID, ALIAS);
        survey.undo(ID, ALIAS, false).unwrap();
        assert_eq!(all_below(dir.path()), before, "preparation {n}");
    }
}

#[test]
fn what_others_have_written_since_the_survey_stays() {
    let races: [fn(&Path); 3] = [
        |path| drop(crate::DirectoryTarget::create(path, TargetId([9; 16]), ExistingTargetPolicy::Refuse).unwrap()),
        |path| drop(set_up(path, ID, OTHER)),
        |path| set_up(path, ID, ALIAS).put_object(ALIAS, ObjectName::Pointer, b"head").unwrap(),
    ];
    for (n, race) in races.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let survey = survey(&path);
        race(&path);
        let before = all_below(dir.path());
        survey.undo(ID, ALIAS, true).unwrap();
        assert_eq!(all_below(dir.path()), before, "race {n}");
    }
}
