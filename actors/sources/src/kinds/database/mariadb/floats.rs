//! The server prints only six digits of a `FLOAT`, so its dump tool loses the rest. A session of ours reads such rows
//! as `DOUBLE` instead.
//!
//! For the base of a continuous source, that session and the dump see the same rows if their snapshots have the same
//! log position. `exact_dump` does without a log.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Cursor, Read};

use zoneward_base::message::Text;
use zoneward_sectors::ids::{hex, unhex};
use zoneward_zone::errors::WorkloadError;

use super::{DatabaseAbout, DatabaseServer, Result, client, quoted, rows, some};
use crate::kinds::database::log_archive::LogSession;
use crate::kinds::database::log_archive::mark::{FileName, LogPosition};
use crate::kinds::shared::joined::JoinedReader;
use crate::kinds::shared::tool::unexpected;

/// Bytes of rows in one statement, and of the longest row.
const BATCH_LEN: usize = 512 << 10;
/// Stands for a value that the server cannot give in hexadecimal.
const TOO_LONG: &str = "?";
const ROW_LEN_MAX: u64 = 1 << 30;
/// The session waits for the whole dump.
const SESSION: &str = r"set time_zone = '+00:00', sql_mode = '', wait_timeout = 2147483, net_write_timeout = 86400,
    sql_select_limit = 18446744073709551615, sql_big_selects = 1 /*!50708 , max_execution_time = 0 */
    /*M! , max_statement_time = 0, idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0 */;
    set session transaction isolation level repeatable read";
const HEAD: &str = r"
set names utf8mb4, time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = 0;
";

/// A database, and a table in it.
pub(super) type Table = [String; 2];

pub(super) fn tables(server: &DatabaseServer, about: &DatabaseAbout) -> Result<Vec<Table>> {
    let query = r"select distinct json_array(table_schema, table_name) from information_schema.columns
        join information_schema.tables using (table_schema, table_name)
        where table_type <> 'VIEW' and data_type = 'float' and numeric_scale is null
        and engine not in ('MRG_MyISAM', 'FEDERATED') order by 1";
    let mut all = rows::<Table>(server, query)?;
    all.retain(|[database, _]| about.databases.contains_key(database));
    Ok(all)
}

pub(super) fn warning(tables: &[Table]) -> Option<Text> {
    let names = Some(some(tables.iter().map(|table| table.join(".")))).filter(|names| !names.is_empty())?;
    Some(t!("the server returns only six digits of the FLOAT values in these tables: {names}"))
}

#[derive(Clone, Copy, PartialEq)]
enum Literal {
    Number,
    /// A date or an address, which has no character to escape.
    Quoted,
    /// These two arrive in hexadecimal, because the client's output has no escapes.
    Text,
    Bytes,
}

/// How a column is queried and written.
#[derive(Clone, PartialEq)]
pub(super) struct Column {
    name: String,
    /// The values of these expressions are joined.
    expressions: Vec<String>,
    literal: Literal,
}

impl Column {
    fn of(name: &str, kind: &str, charset: &str) -> Self {
        let name = quoted(name, "`");
        let (expression, literal) = match kind {
            "float" => (format!(r"{name} + 0e0"), Literal::Number),
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "double" => {
                (name.clone(), Literal::Number)
            }
            "bit" | "enum" | "set" | "year" => (format!(r"cast({name} as unsigned)"), Literal::Number),
            "date" | "time" | "datetime" | "timestamp" | "uuid" | "inet4" | "inet6" => (name.clone(), Literal::Quoted),
            _ => {
                let literal =
                    if kind == "json" || charset.starts_with("utf8") { Literal::Text } else { Literal::Bytes };
                return Self { expressions: hex_pieces(&name, kind), name, literal };
            }
        };
        Self { name, expressions: vec![expression], literal }
    }

    fn write(&self, value: &str, out: &mut String) {
        if value == "NULL" || self.literal == Literal::Number {
            out.push_str(value);
        } else if self.literal == Literal::Quoted {
            out.extend(["'", value, "'"]);
        } else if self.literal == Literal::Text
            && let Some(text) = unhex(&value.to_ascii_lowercase()).and_then(|bytes| String::from_utf8(bytes).ok())
        {
            out.push('\'');
            for c in text.chars() {
                match c {
                    '\\' | '\'' => out.extend(['\\', c]),
                    '\n' => out.push_str(r"\n"),
                    '\r' => out.push_str(r"\r"),
                    '\0' => out.push_str(r"\0"),
                    _ => out.push(c),
                }
            }
            out.push('\'');
        } else {
            out.extend([r"_binary x'", value, "'"]);
        }
    }
}

/// The expressions for the bytes of a column. `hex` gives NULL for a result above `max_allowed_packet`, so a value that
/// may be long is read in pieces.
fn hex_pieces(name: &str, kind: &str) -> Vec<String> {
    let guarded = |bytes: &str| format!(r"if({name} is null, null, coalesce(hex({bytes}), '{TOO_LONG}'))");
    if matches!(kind, "char" | "varchar" | "binary" | "varbinary" | "tinytext" | "tinyblob" | "text" | "blob") {
        return vec![guarded(name)];
    }
    let len = r"(@@max_allowed_packet div 2 - 8)";
    let ranges = [format!(r"1, {len}"), format!(r"{len} + 1, {len}"), format!(r"2 * {len} + 1")];
    ranges.map(|range| guarded(&format!(r"substr(cast({name} as binary), {range})"))).into()
}

pub(super) type Columns = BTreeMap<Table, Vec<Column>>;

pub(super) struct SnapshotSession {
    session: LogSession,
}

impl SnapshotSession {
    pub fn connect(server: &DatabaseServer) -> Result<Self> {
        let client = client(server)?.args(["--unbuffered", "--skip-reconnect", "--quick"]);
        let mut session = LogSession::new("mariadb", client, server)?;
        session.ask(SESSION).map(|_| Self { session })
    }

    /// Takes a new snapshot, and returns its log position.
    pub fn renew(&mut self) -> Result<LogPosition> {
        let answer =
            self.session.ask(r"start transaction with consistent snapshot; show status like 'binlog_snapshot_%'")?;
        let place = || match &Vec::from_iter(answer.iter().filter_map(|row| row.split('\t').nth(1)))[..] {
            [file, offset] => Some(FileName::new(file)?.at(offset.parse().ok()?)),
            _ => None,
        };
        place().ok_or_else(|| unexpected("mariadb"))
    }

    /// Begins a snapshot that needs no log.
    pub fn begin(&mut self) -> Result<()> {
        self.session.ask(r"start transaction with consistent snapshot").map(drop)
    }

    pub fn columns<'a>(&mut self, databases: impl Iterator<Item = &'a String>) -> Result<Columns> {
        let mut all = Columns::new();
        for database in databases {
            let name = hex(database.as_bytes());
            self.session.send(&format!(
                r"select json_array(table_name, column_name, data_type, coalesce(character_set_name, ''))
                from information_schema.columns
                where table_schema = _utf8mb4 x'{name}' and cast(table_schema as binary) = x'{name}'
                and coalesce(generation_expression, '') = '' order by ordinal_position"
            ))?;
            while let Some(row) = self.session.row(ROW_LEN_MAX)? {
                let [table, column, kind, charset]: [String; 4] =
                    serde_json::from_str(&row).map_err(|_| unexpected("mariadb"))?;
                all.entry([database.clone(), table]).or_default().push(Column::of(&column, &kind, &charset));
            }
        }
        Ok(all)
    }

    /// Asks for all rows of a table. Afterwards its lock is released, so that others can alter it.
    fn select(&mut self, table: &Table, columns: &[Column]) -> Result<()> {
        let expressions = columns.iter().flat_map(|column| &column.expressions).map(String::as_str);
        let expressions = Vec::from_iter(expressions.chain(["0"])).join(",");
        let [database, name] = table.each_ref().map(|name| quoted(name, "`"));
        self.session
            .send(&format!(r"savepoint s; select {expressions} from {database}.{name}; rollback to savepoint s"))
    }

    /// The next rows as the values of an `INSERT`, and whether more may follow.
    fn batch(&mut self, columns: &[Column]) -> Result<(String, bool)> {
        let mut values = String::new();
        while values.len() < BATCH_LEN {
            let Some(row) = self.session.row(ROW_LEN_MAX)? else { return Ok((values, false)) };
            values.push_str(if values.is_empty() { "(" } else { ",\n(" });
            let mut fields = row.split('\t');
            for (n, column) in columns.iter().enumerate() {
                if n > 0 {
                    values.push(',');
                }
                let pieces = Vec::from_iter(fields.by_ref().take(column.expressions.len()));
                if pieces.contains(&TOO_LONG) {
                    let why = t!("a value in column {} exceeds max_allowed_packet: increase that setting", column.name);
                    return Err(WorkloadError::Failed(why));
                }
                match pieces[..] {
                    [] => return Err(unexpected("mariadb")),
                    [value] | [value @ "NULL", ..] => column.write(value, &mut values),
                    _ => column.write(&pieces.concat(), &mut values),
                }
            }
            values.push(')');
        }
        Ok((values, true))
    }

    /// A script of these parts: each is a text, and then the rows of a table.
    pub fn script(mut self, parts: Vec<(Vec<u8>, Table)>, mut all_columns: Columns) -> impl Read + Send + use<> {
        let mut parts = parts.into_iter();
        let mut open: Option<(Table, Vec<Column>)> = None;
        let mut next = move || -> Result<Option<Vec<u8>>> {
            let Some((table, columns)) = open.take() else {
                let Some((text, table)) = parts.next() else { return Ok(None) };
                let columns = all_columns.remove(&table).ok_or_else(|| unexpected("mariadb"))?;
                self.select(&table, &columns)?;
                open = Some((table, columns));
                return Ok(Some(text));
            };
            let (values, has_more) = self.batch(&columns)?;
            let names = Vec::from_iter(columns.iter().map(|column| &*column.name)).join(",");
            let insert = format!(r"INSERT INTO {} ({names}) VALUES", quoted(&table[1], "`"));
            open = has_more.then_some((table, columns));
            Ok(Some(if values.is_empty() { values } else { [&insert, "\n", &values, ";\n"].concat() }.into_bytes()))
        };
        let statements = std::iter::from_fn(move || next().transpose());
        JoinedReader::new(statements.map(|text| text.map(Cursor::new)))
    }

    /// The statements that fill these tables after a dump.
    pub fn rows(mut self, tables: Vec<Table>) -> Result<impl Read + Send + use<>> {
        let columns = self.columns(BTreeSet::from_iter(tables.iter().map(|[database, _]| database)).into_iter())?;
        let part = |table: Table| ([&format!(r"USE {};", quoted(&table[0], "`")), "\n"].concat().into_bytes(), table);
        Ok(HEAD.as_bytes().chain(self.script(tables.into_iter().map(part).collect(), columns)))
    }
}
