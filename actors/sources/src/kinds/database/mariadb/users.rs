//! Writes and loads `users.sql`. It makes all users and roles first, and then gives them their rights. A comment names
//! the user of each section, so that a load can leave out those that a server has.

use std::collections::BTreeSet;

use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;

use super::{DatabaseLoad, DatabaseServer, Result, client, quoted, rows, some, sql};
use crate::kinds::shared::tool::unexpected;

/// These begin a section. The name and the host follow as JSON.
const USER: &str = r"-- user ";
const RIGHTS: &str = r"-- rights ";
/// The error for a user that the server does not know.
const NO_SUCH_GRANT: &str = r"ERROR 1141";
/// Users that each server makes for itself.
const BUILT_IN: [&str; 4] = ["mariadb.sys", "mysql.sys", "mysql.session", "mysql.infoschema"];

pub(super) fn are_readable(server: &DatabaseServer) -> Result<bool> {
    let query = r"select 1 from information_schema.tables where table_schema = 'mysql' and table_name = 'user'";
    Ok(!sql(server, query)?.is_empty())
}

/// A role of MariaDB has no host.
fn account([name, host]: &[String; 2]) -> String {
    if host.is_empty() { quoted(name, "`") } else { [quoted(name, "`"), quoted(host, "`")].join("@") }
}

fn grants_role(line: &str, role: &[String; 2]) -> bool {
    let roles = line.strip_prefix(r"GRANT ").and_then(|rest| rest.split_once(r" TO "));
    roles.is_some_and(|(roles, _)| roles.split(',').any(|name| name == account(role)))
}

/// The lines of a script, or of an answer. A line break in a quoted name ends no line: the rest would run as a
/// statement.
pub(super) fn lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let is_comment = rest.starts_with("-- ");
        let mut open = None;
        let mut is_escaped = false;
        let ends = |c: char| {
            match open {
                _ if is_comment || std::mem::take(&mut is_escaped) => {}
                Some('\'') if c == '\\' => is_escaped = true,
                Some(mark) if mark == c => open = None,
                None if "`'".contains(c) => open = Some(c),
                _ => {}
            }
            // MariaDB does not escape the quotes in each string, so one that seems open ends with its line.
            c == '\n' && open != Some('`')
        };
        let (line, later) = Some(rest).filter(|rest| !rest.is_empty())?.split_once(ends).unwrap_or((rest, ""));
        rest = later;
        Some(line)
    })
}

fn listed(server: &DatabaseServer, is_mariadb: bool) -> Result<Vec<[String; 2]>> {
    // Roles come first, because users name them.
    let is_role = if is_mariadb { "is_role" } else { "account_locked" };
    let mut users: Vec<[String; 2]> =
        rows(server, &format!(r"select json_array(user, host) from mysql.user order by {is_role} desc, user, host"))?;
    users.retain(|[name, _]| !BUILT_IN.contains(&&**name));
    Ok(users)
}

/// Those users that the server lists, but does not know. With `skip_name_resolve`, it ignores all whose host is a name.
fn ignored(server: &DatabaseServer, users: &[[String; 2]]) -> Result<Vec<[String; 2]>> {
    let questions = String::from_iter(users.iter().map(|user| format!(r"show grants for {};", account(user))));
    match sql(server, &questions) {
        Err(WorkloadError::Failed(why)) if why.english().contains(NO_SUCH_GRANT) => {}
        answer => return answer.map(|_| Vec::new()),
    }
    if users.len() == 1 {
        return Ok(users.to_vec());
    }
    let (first, second) = users.split_at(users.len() / 2);
    Ok([ignored(server, first)?, ignored(server, second)?].concat())
}

pub(super) fn warning_of_ignored(server: &DatabaseServer, is_mariadb: bool) -> Result<Option<Text>> {
    let ignored = ignored(server, &listed(server, is_mariadb)?)?;
    if ignored.is_empty() {
        return Ok(None);
    }
    let names = some(ignored.iter().map(|user| user.join("@")));
    Ok(Some(t!("these users are not backed up, because the server ignores them with skip-name-resolve: {names}")))
}

pub(super) fn script(server: &DatabaseServer, is_mariadb: bool) -> Result<String> {
    let mut users = listed(server, is_mariadb)?;
    match script_of(server, is_mariadb, &users) {
        Err(WorkloadError::Failed(_)) => {
            let ignored = ignored(server, &users)?;
            users.retain(|user| !ignored.contains(user));
            script_of(server, is_mariadb, &users)
        }
        script => script,
    }
}

fn script_of(server: &DatabaseServer, is_mariadb: bool, users: &[[String; 2]]) -> Result<String> {
    let mut script = String::new();
    for (section, question) in [(USER, r"show create user"), (RIGHTS, r"show grants for")] {
        let is_asked = |user: &[String; 2]| section == RIGHTS || !user[1].is_empty();
        let mut questions = String::from(r"set session sql_mode = '', sql_quote_show_create = 1;");
        questions += if is_mariadb { "" } else { r"/*!80017 set print_identified_with_as_hex = on */;" };
        for user in users.iter().filter(|user| is_asked(user)) {
            questions += &format!(r"{question} {}; select '';", account(user));
        }
        let answers = sql(server, &questions)?;
        let mut answers = lines(&answers);
        for user in users {
            script += &format!("{section}{}\n", serde_json::json!(user));
            if is_asked(user) {
                script.extend(answers.by_ref().take_while(|line| !line.is_empty()).flat_map(|line| [line, ";\n"]));
            } else if user[0] != "PUBLIC" {
                script += &format!("CREATE ROLE {};\n", account(user));
            }
        }
    }
    Ok(script)
}

/// Makes the missing users before the data is loaded, because views need their definers. Their rights come afterwards,
/// because those need the tables.
pub(super) fn around(
    load: &mut DatabaseLoad<'_>,
    script: &str,
    load_data: impl FnOnce(&DatabaseLoad<'_>) -> Result<()>,
) -> Result<()> {
    let server = load.server;
    if script.is_empty() {
        return load_data(load);
    }
    let there = BTreeSet::from_iter(rows::<[String; 2]>(server, r"select json_array(user, host) from mysql.user")?);
    let mut users = Vec::new();
    let mut rights = Vec::new();
    let mut section = None;
    for line in lines(script) {
        if let Some((kind, user)) = [USER, RIGHTS].iter().find_map(|kind| Some((*kind, line.strip_prefix(kind)?))) {
            let user: [String; 2] = serde_json::from_str(user).map_err(|_| unexpected("mariadb"))?;
            section = Some((kind, user));
        } else if let Some((kind, user)) = &section {
            (if *kind == USER { &mut users } else { &mut rights }).push((user.clone(), line));
        }
    }
    let all = users.iter().chain(&rights).map(|(user, _)| user.clone());
    let mut needed: BTreeSet<_> = all.filter(|user| load.needs_user(&user.join("@"))).collect();
    // The members of a role have its rights.
    while let Some((member, _)) =
        rights.iter().find(|(user, line)| !needed.contains(user) && needed.iter().any(|role| grants_role(line, role)))
    {
        needed.insert(member.clone());
    }
    if load.stored.is_of_copy() {
        // A test instance has removed this user's password.
        needed.remove(&["root", "localhost"].map(String::from));
    }
    for statements in [&mut users, &mut rights] {
        statements.retain(|(user, _)| needed.contains(user) && !there.contains(user));
    }
    // A user's authentication plugin may not be installed, and a grant may name a table that is gone.
    let client = client(server)?;
    let mut made = Vec::new();
    let mut warnings = Vec::new();
    let mut attempt = |user: &[String; 2], line: &str| match client.clone().feed(line.as_bytes()) {
        Err(WorkloadError::Failed(why)) => {
            warnings.push(t!("the user {} was not restored completely: {why}", user.join("@")));
            Ok(false)
        }
        done => done.map(|_| true),
    };
    let done = users
        .into_iter()
        .try_for_each(|(user, line)| -> Result<()> {
            if attempt(&user, line)? {
                made.push(user);
            }
            Ok(())
        })
        .and_then(|()| load_data(load))
        .and_then(|()| {
            // A grant could recreate its user, without a password.
            let mut rights = rights.iter().filter(|(user, _)| made.contains(user) || user[1].is_empty());
            rights.try_for_each(|(user, line)| attempt(user, line).map(drop))
        });
    if done.is_err() && !made.is_empty() {
        // The next try would take them for the server's own, and give them no rights.
        let remove = |user: &[String; 2]| {
            format!(r"drop {} {};", if user[1].is_empty() { "role" } else { "user" }, account(user))
        };
        zoneward_zone::util::log::dropped(
            "remove the users created by a failed load",
            sql(&server.to_clean_up(), &String::from_iter(made.iter().map(remove))),
        );
    }
    (load.done.users, load.done.warnings) = (made.iter().map(|user| user.join("@")).collect(), warnings);
    done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_break_in_a_name_ends_no_statement() {
        let all = [
            r#"-- user ["o`dd","%"]"#,
            "CREATE USER `o``dd`@`%` IDENTIFIED VIA pam USING 'a\\'`b' REQUIRE SUBJECT 'O'Brien';",
            "",
            "GRANT SELECT ON `shop`.`a\\``'\n\n-- rights [\"root\",\"%\"]\r\ncreate database marker;\nb` TO `app`@`%`;",
            "GRANT SELECT ON `cut\noff",
        ];
        assert_eq!(Vec::from_iter(lines(&all.join("\n"))), all);
    }
}
