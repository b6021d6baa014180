//! The locale of a database, which defines its collation and letter case. It belongs to the operating system.

use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;

use super::{
    BUILT_IN, DatabaseAbout, DatabaseInfo, DatabaseLoad, DatabaseServer, LoadErrors, Result, ToolSite, ask, psql,
    quoted, unexpected,
};

/// In the options of a database, these begin the encoding and the locale.
const ENCODING: &str = r" encoding '";
const LOCALE: &str = r" lc_collate '";
/// The first knows letter case in all scripts. The second fits any encoding.
const STAND_INS: [&str; 2] = ["C.UTF-8", "C"];

/// The names that the operating system must know.
fn names(options: &str) -> impl Iterator<Item = &str> {
    [LOCALE, r" lc_ctype '"].into_iter().filter_map(|key| options.rsplit_once(key)?.1.split('\'').next())
}

pub(super) fn lack(database: &str, locale: &str) -> Text {
    t!(
        "the server lacks the locale {locale} of the database {database}: add it with dpkg-reconfigure locales or localedef"
    )
}

/// Makes a database, and returns the options that it got.
pub(super) fn create(load: &mut DatabaseLoad<'_>, beside: &str, name: &str, options: &str) -> Result<String> {
    let server = load.server;
    let mut create = |options: &str| {
        psql(server, beside, "", &format!(r"create database {} {options}", quoted(name, "\"")))?;
        if name != BUILT_IN {
            load.done.made.push(name.into());
        }
        Ok(())
    };
    let refusal = match create(options) {
        Err(refusal @ WorkloadError::Failed(_)) => refusal,
        made => return made.map(|()| options.into()),
    };
    // The locale is the cause if another one works.
    let Some((common, _)) = options.rsplit_once(LOCALE) else { return Err(refusal) };
    let with = |locale| (locale, format!(r"{common}{LOCALE}{locale}' lc_ctype '{locale}'"));
    let Some((stand_in, taken)) = STAND_INS.map(with).into_iter().find(|(_, options)| create(options).is_ok()) else {
        return Err(refusal);
    };
    let lack = lack(name, names(options).next().unwrap_or_default());
    if load.errors == LoadErrors::Fail {
        return Err(WorkloadError::Missing(t!("{lack}; {refusal}")));
    }
    load.done.warnings.push(t!("{lack}; this copy uses {stand_in} instead, so the sort order may differ"));
    Ok(taken)
}

/// The warning about an existing database whose locale differs from the stored one's.
pub(super) fn difference(server: &DatabaseServer, name: &str, stored: &str) -> Result<Option<Text>> {
    let there: DatabaseInfo = ask(server, name, include_str!("database.sql"))?;
    let [old, new] = [stored, &there.options].map(|options| options.rsplit_once(ENCODING).map(|(_, rest)| rest));
    let locale = names(stored).last().unwrap_or_default();
    Ok((old != new).then(|| {
        t!("the database {name} has a different encoding or locale than the backed-up one, which used {locale}")
    }))
}

/// The databases whose locale this node lacks, each with that locale.
pub(super) fn missing<'a>(site: &ToolSite, about: &'a DatabaseAbout) -> Result<Vec<(&'a String, &'a str)>> {
    // With musl there is no such program, and any name is taken.
    let Ok(program) = site.find(&["locale"]) else { return Ok(Vec::new()) };
    let known = program.arg("-a").text()?;
    // The program spells `UTF-8` as `utf8`.
    let plain = |name: &str| name.to_lowercase().replace('-', "");
    let is_missing = |name: &&str| !known.lines().any(|line| plain(line) == plain(name));
    let all = about.databases.iter();
    Ok(all.filter_map(|(name, database)| Some((name, names(&database.options).find(is_missing)?))).collect())
}

/// The databases of a test instance whose indexes were sorted by another version of their locale. Unknown on servers
/// before 15.
pub(super) fn outdated(copy: &DatabaseServer, skipped: &[(&String, &str)]) -> Result<Vec<String>> {
    let query = r"select coalesce(json_agg(datname), '[]') from pg_database where case when datname in
        (select json_array_elements_text(:'name')) then false
        else datcollversion <> pg_database_collation_actual_version(oid) end";
    let skipped = Vec::from_iter(skipped.iter().map(|(name, _)| name.as_str()).chain(["template0", "template1"]));
    let answer = psql(copy, BUILT_IN, &serde_json::json!(skipped).to_string(), query)?;
    serde_json::from_str(&answer).map_err(|_| unexpected("psql"))
}
