//! The plugins, loadable functions and named time zones of a server. A dump has none of them, and its statements may
//! need all.

use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;

use super::{DatabaseAbout, DatabaseServer, Result, StoredDump, client, is_mariadb, quoted, rows, sql};
use crate::kinds::shared::tool::unexpected;

/// The fact with `NAME=LIBRARY` for each plugin, with spaces between.
const PLUGINS: &str = "plugins";
/// The fact with a JSON list of [`Function`]s.
const FUNCTIONS: &str = "loadable-functions";
/// The fact that is `yes` or `no`. Release 0.4.0 and older wrote none.
const NAMED_ZONES: &str = "named-time-zones";
/// The log does not show when a plugin was installed, so a replay always gets these authentication plugins.
const USUAL: [(&str, &str); 2] = [("ed25519", "auth_ed25519.so"), ("parsec", "auth_parsec.so")];
const ZONE_FILES: &str = "/usr/share/zoneinfo";

/// The plugins that data or users can need. Others would open ports, call servers or refuse the test instance's root.
const PLUGINS_QUERY: &str = r"select json_array(plugin_name, plugin_library) from information_schema.plugins
    where plugin_status = 'ACTIVE' and plugin_library is not null
    and (plugin_type in ('AUTHENTICATION', 'STORAGE ENGINE', 'DATA TYPE', 'FUNCTION', 'FTPARSER') or plugin_name like 'provider\_%')
    order by plugin_name";
/// It needs no right on the time zone tables.
const ZONES_QUERY: &str = r"select convert_tz('2020-01-01', '+00:00', 'UTC') is not null
    or @@global.time_zone not regexp '^(SYSTEM|[-+])'
    or exists (select 1 from information_schema.events where time_zone not regexp '^(SYSTEM|[-+])')";
/// A server may have some zones, and not `UTC`.
const ZONE_NAMES_QUERY: &str = r"select exists (select 1 from mysql.time_zone_name)";
const FUNCTIONS_QUERY: &str = r"select json_array(name, ret + 0, dl, concat(type)) from mysql.func order by name";

/// The server's errors for a missing right on a database, a table and a column, and for a table that it does not have.
const DENIED: [&str; 4] = [r"ERROR 1044 ", r"ERROR 1142 ", r"ERROR 1143 ", r"ERROR 1146 "];

/// A row of `mysql.func`: the name, the type of the result, the library, and `function` or `aggregate`.
type Function = (String, u8, String, String);

pub(super) fn describe(server: &DatabaseServer, about: &mut DatabaseAbout) -> Result<()> {
    let plugins = Vec::from_iter(rows::<[String; 2]>(server, PLUGINS_QUERY)?.iter().map(|plugin| plugin.join("=")));
    about.facts.insert(PLUGINS.into(), plugins.join(" "));
    let functions = if_permitted(rows::<Function>(server, FUNCTIONS_QUERY))?;
    if !functions.is_empty() {
        about.facts.insert(FUNCTIONS.into(), serde_json::json!(functions).to_string());
    }
    let has_zones =
        sql(server, ZONES_QUERY)?.trim() == "1" || if_permitted(sql(server, ZONE_NAMES_QUERY))?.trim() == "1";
    about.facts.insert(NAMED_ZONES.into(), if has_zones { "yes" } else { "no" }.into());
    Ok(())
}

/// A backup needs no right on the database `mysql`. A drill fails if the data needs what was not seen.
fn if_permitted<T: Default>(answer: Result<T>) -> Result<T> {
    match answer {
        Err(WorkloadError::Failed(why)) if DENIED.iter().any(|code| why.english().contains(code)) => Ok(T::default()),
        answer => answer,
    }
}

/// Returns a warning for each thing that this node lacks. A statement that needs it fails later, with its own error.
pub(super) fn give(copy: &DatabaseServer, stored: &StoredDump) -> Result<Vec<Text>> {
    let facts = &stored.about.facts;
    let is_replay = !stored.layout.bases.is_empty();
    let mut warnings = Vec::new();
    let wanted = facts.get(PLUGINS).into_iter().flat_map(|all| all.split(' ')).filter_map(|one| one.split_once('='));
    let wanted = Vec::from_iter(wanted);
    for (name, library) in wanted.iter().copied() {
        if let Some(why) = failure(install(copy, name, library))? {
            warnings.push(t!("the server had the plugin {name}, but the test instance does not: {why}"));
        }
    }
    if is_replay && is_mariadb(&stored.about.version) {
        for (name, library) in USUAL.into_iter().filter(|usual| !wanted.contains(usual)) {
            failure(install(copy, name, library))?;
        }
    }
    let functions = facts.get(FUNCTIONS).map_or("[]", String::as_str);
    for function in serde_json::from_str::<Vec<Function>>(functions).map_err(|_| unexpected("mariadb"))? {
        if let Some(why) = failure(create(copy, &function))? {
            let name = function.0;
            warnings.push(t!("the server had the function {name}, but the test instance does not: {why}"));
        }
    }
    // The base of a replay has the server's own time zone tables.
    let named_zones = facts.get(NAMED_ZONES).map(String::as_str);
    if !is_replay
        && named_zones != Some("no")
        && let Some(why) = failure(load_zones(copy))?
        && named_zones.is_some()
    {
        warnings.push(t!("the server supported named time zones, but the test instance does not: {why}"));
    }
    Ok(warnings)
}

/// Why a step has failed, unless that ends the test instance.
fn failure(done: Result<()>) -> Result<Option<Text>> {
    match done {
        Err(WorkloadError::Failed(why) | WorkloadError::Missing(why)) => Ok(Some(why)),
        done => done.map(|()| None),
    }
}

/// The server takes a library only from its own folder of plugins.
fn install(copy: &DatabaseServer, name: &str, library: &str) -> Result<()> {
    let library = quoted(&library.replace('\\', ""), "'");
    sql(copy, &format!(r"install plugin {} soname {library}", quoted(name, "`"))).map(drop)
}

fn create(copy: &DatabaseServer, (name, result, library, kind): &Function) -> Result<()> {
    let result = match result {
        1 => "real",
        2 => "integer",
        4 => "decimal",
        _ => "string",
    };
    let kind = if kind == "aggregate" { "aggregate" } else { "" };
    let library = quoted(&library.replace('\\', ""), "'");
    sql(copy, &format!(r"create {kind} function {} returns {result} soname {library}", quoted(name, "`"))).map(drop)
}

fn load_zones(copy: &DatabaseServer) -> Result<()> {
    let zones = copy.site.find(&["mariadb-tzinfo-to-sql", "mysql_tzinfo_to_sql"])?.arg(ZONE_FILES).output()?;
    client(copy)?.arg("--database=mysql").feed(zones).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_right_is_passed_over() {
        let answer = |said: &'static str| if_permitted::<String>(Err(WorkloadError::Failed(said.into())));
        assert_eq!(answer("mariadb: ERROR 1142 (42000) at line 1: SELECT command denied").unwrap(), "");
        assert!(answer("mariadb: ERROR 2013 (HY000) at line 1: Lost connection to server").is_err());
        assert!(answer("mariadb: no output for 60 s").is_err());
    }
}
