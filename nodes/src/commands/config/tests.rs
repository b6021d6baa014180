//! No setting can be forgotten in the file, and each mistake has its line. `tests/it/config.rs` checks that an export
//! has each key.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory};
use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};
use zoneward_http::console_auth::people::Profile;
use zoneward_model::health::{audits, quotas};
use zoneward_model::records::{self, bucket_store, policy};
use zoneward_model::retention::retention_policy;
use zoneward_model::sources::{consistency, mirrors, names};
use zoneward_ops::notifications::channels::{Channel, Chat, Mail, WebEndpoint};
use zoneward_zone::home::mirrors::MirrorSettings;

use super::file::SettingsFile;
use super::{keys, tables};
use crate::cli::Cli;

/// The keys of a table, of all its kinds.
fn keys_of(name: &str) -> BTreeSet<String> {
    let command = keys::command(tables::ALL.into_iter().find(|table| table.name == name).unwrap());
    let kinds = command.get_subcommands().chain([&command]);
    let all = kinds.flat_map(keys::keys).map(keys::key_of).chain(command.has_subcommands().then_some(keys::KIND));
    all.map(str::to_owned).collect()
}

/// The commands that set something: each with its table, and with those of its options that are no keys.
const COMMANDS: [(&str, &str, &str); 17] = [
    ("init", "zone", "target credentials-file retention passphrase-on-targets node-name"),
    ("target add", "target", ""),
    ("target set", "target", "target"),
    ("target credentials", "target", "target"),
    ("dfs map", "dfs", ""),
    ("store init", "store", ""),
    ("store disk add", "store-disk", ""),
    ("store bucket add", "bucket", "credentials-file"),
    ("source add", "source", "preset exclude-from also-exclude no-exclude zone-readable"),
    ("source set", "source", "exclude-from also-exclude no-exclude zone-readable"),
    ("schedule set", "schedule", "resume"),
    ("schedule conditions", "conditions", ""),
    ("schedule audits", "audits", "reset"),
    ("schedule limit", "limit", "clear"),
    ("retention set", "retention", "owner source inherit keep-all"),
    ("mirror add", "mirror", ""),
    ("mirror set", "mirror", ""),
];

/// The other commands of those groups. `notify add` is its table, with all its kinds.
const ACTIONS: &str = "ls show remove clear pause resume qr balance prove test evacuate serve token unmap check replace \
    key import allow disallow forget-keys update switch takeover rejoin history move";

#[test]
fn every_option_that_sets_something_is_a_key() {
    let tree = Cli::command();
    let find = |words: &str| words.split(' ').fold(&tree, |command, word| command.find_subcommand(word).unwrap());
    for (words, table, no_keys) in COMMANDS {
        let options = find(words).get_arguments().map(|arg| arg.get_long().unwrap_or(arg.get_id().as_str()));
        let keys = keys_of(table);
        let lacking = BTreeSet::from_iter(options.filter(|option| !keys.contains(*option)));
        assert_eq!(lacking, no_keys.split_whitespace().collect(), "options of {words} that [{table}] lacks");
    }
    for group in ["target", "dfs", "store", "store disk", "store bucket", "source", "schedule", "retention", "mirror"] {
        for name in find(group).get_subcommands().map(Command::get_name) {
            let words = format!("{group} {name}");
            let is_known = COMMANDS.iter().any(|(known, ..)| known.starts_with(&words))
                || ACTIONS.split_whitespace().any(|action| action == name)
                || words == "store set";
            assert!(is_known, "give `{words}` a table of the settings file, or list it as an action");
        }
    }
}

/// Answers any type with an error that lists the fields of its struct.
struct FieldNames;

impl<'de> Deserializer<'de> for FieldNames {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("no-struct"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Error> {
        Err(Error::custom(fields.join(" ")))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct
        seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// `settings` has `field=key`, or one word if both are alike. `others` are the fields that no table sets by a key.
#[track_caller]
fn has_fields<T: DeserializeOwned>(table: &str, settings: &str, others: &str) {
    let fields = T::deserialize(FieldNames).err().unwrap().to_string();
    let keys = keys_of(table);
    let mut listed = BTreeSet::from_iter(others.split_whitespace());
    for setting in settings.split_whitespace() {
        let (field, key) = setting.split_once('=').unwrap_or((setting, setting));
        assert!(keys.contains(&key.replace('_', "-")), "[{table}] has no key {key}");
        listed.insert(field);
    }
    let fields = BTreeSet::from_iter(fields.split(' '));
    assert!(
        fields == listed,
        "{}: {:?}. If a person sets it, give it a key in nodes/src/commands/config/tables/. List it here in any case",
        std::any::type_name::<T>(),
        Vec::from_iter(fields.symmetric_difference(&listed))
    );
}

#[test]
fn every_stored_field_is_a_key_or_known_as_none() {
    // Devices, tokens and users are made by commands that hand out secrets. docs/reference/config.md names them.
    has_fields::<records::State>(
        "zone",
        "",
        "zone nodes targets sources former checkpoints layers sectors copies head invites tokens users leases policy \
         revision next_seq last_time_ms changes",
    );
    has_fields::<records::ZoneRecord>(
        "zone",
        "name sector_min_log2=sector-min zstd_level=compression",
        "id created_ms owner_fingerprint owner_public owner_sign_public sector_max_log2 secret_epoch secret_check \
         secret_stale secret_next owner_files owner_file_by generation vouched credit_ms owner_words last_word \
         former_nodes parallel separate roster cut_off mandates awaited overtaken departure reunion journals alarms \
         parts_due given_up feature_level awaits_upgrade erasures",
    );
    has_fields::<records::TargetRecord>(
        "target",
        "name url domain paused=pause credentials=credentials-file swap_s=swap-every",
        "id alias added_ms leaving owner_key_hash pointer shown misshown reached_by terms audit_ledger unreferenced",
    );
    has_fields::<quotas::TargetTerms>(
        "target",
        "price paid_until_ms=paid-until quota_bytes=quota in_return audit_bytes=audit-budget",
        "",
    );
    has_fields::<records::Source>(
        "source",
        "path priority copies targets=target excludes=exclude exclude_caches one_file_system nodes=node write_only \
         continuous drills=auto-drill expect_every_s=expect-every",
        "id added_ms grounds last_entries reading drill mirrors fed_ms taken_ms filters",
    );
    has_fields::<zoneward_model::sources::exclude_filters::ExcludeFilters>(
        "source",
        "larger_than=exclude-larger-than if_present=exclude-if-present ignore_file_name",
        "",
    );
    has_fields::<consistency::ReadOptions>(
        "source",
        "before after limit_s=hook-limit snapshot snapshot_command command from password_file drill \
         credentials=credentials-file",
        "",
    );
    has_fields::<policy::Policy>(
        "retention",
        "auto_prune=prune keep_moments_s=keep-moments grace_s=grace",
        "schedules conditions pause limits audits names retention source_retention keeps_whole_checkpoints former \
         assigned_targets third_copies_from_ms maintenance store",
    );
    has_fields::<retention_policy::RetentionPolicy>(
        "retention",
        "last=keep-last hourly=keep-hourly daily=keep-daily weekly=keep-weekly monthly=keep-monthly yearly=keep-yearly \
         within_s=keep-within tags=keep-tag",
        "",
    );
    has_fields::<policy::Schedule>(
        "schedule",
        "cron time_zone window sources=source checkpoint_kind=kind idle_wait_min=idle-wait paused=pause drill=node \
         together=important-first",
        "since_ms begun_ms",
    );
    has_fields::<policy::Conditions>(
        "conditions",
        "on_battery=battery on_metered=metered idle_load_percent=idle-load idle_io_percent=idle-io",
        "",
    );
    has_fields::<audits::AuditPolicy>(
        "audits",
        "every_s=every read_s=read-all paid_read_s=read-all-s3 silence_s=silence",
        "pinned",
    );
    has_fields::<policy::WorkLimit>(
        "limit",
        "window upload_bytes_s=upload download_bytes_s=download cpu_percent=cpu",
        "",
    );
    has_fields::<names::NameMapping>("dfs", "everywhere=path nodes=node bucket=credentials-file", "");
    has_fields::<bucket_store::BucketStore>("store", "copies", "turn engines buckets emptied");
    has_fields::<bucket_store::StoreDisk>("store-disk", "path size reserve", "mark is_leaving");
    has_fields::<mirrors::MirrorFolder>("mirror", "path=to auto_s=auto", "is_apart verify_request report");
    has_fields::<MirrorSettings>(
        "mirror",
        "keep start stop check auto_s=auto as_stored owners_by_name numeric_owners",
        "",
    );
    has_fields::<Profile>("person", "name role sources=source days=password-days", "");
    has_fields::<Channel>("notify", "name language device=node way=kind", "added_ms");
    has_fields::<Mail>("notify", "to from host=server port=server tls login=user ca=ca-file", "");
    has_fields::<WebEndpoint>("notify", "url secret=secret-file ca=ca-file", "");
    has_fields::<Chat>("notify", "service=kind chat keyword", "web");
}

#[test]
fn a_mistake_is_named_with_its_line() {
    for (text, line, cause) in [
        ("[zone]\nname = home", 2, "this is not valid TOML"),
        ("[zone]\nname = “home”", 2, "this is not valid TOML"),
        ("[zone]\nname = 'a'\nname = 'b'", 3, "duplicate key"),
        ("\n[[sources]]\npath = '/a'", 2, "unknown table \"sources\""),
        ("\n\n[source]\npath = '/a'", 3, "write this table as [[source]]"),
        ("[[retention]]\nkeep-last = 1", 1, "write this table as [retention]"),
        ("[[source]]\npath = '/a'\n[[source]]\npath = '/b'\nPriority = 1", 5, "unknown key \"Priority\""),
        ("[[source]]\npath = '/a'\npriority = 51", 3, "51 is not in"),
        ("[[source]]\npath = ['/a', '/b']", 2, "path takes a single value"),
        ("[[source]]\npath = '/a'\nshared = 'perhaps'", 3, "shared takes true or false"),
        ("[[source]]\npath = '/a'\nbefore = { run = 'x' }", 3, "cannot be a table"),
        ("[[source]]\npath = '/a'\nalso-exclude = 'x'", 3, "unknown key"),
        ("[retention]\n\ngrace = '30m'", 3, "m is ambiguous"),
        ("[[notify]]\nname = 'a'", 1, "needs the key kind"),
        ("[[notify]]\nname = 'a'\nkind = 'fax'", 3, "unknown kind"),
        ("[[notify]]\nkind = 'slack'\nurl = 'https://chat.example/hunter2'", 3, "url-file"),
        ("[[target]]\nname = 'a'\npassword = hunter2", 3, "this is not valid TOML"),
    ] {
        let said = SettingsFile::parse("zone.toml".into(), "/".into(), text).err().unwrap().to_string();
        assert!(said.contains(&format!("zone.toml, line {line}: ")) && said.contains(cause), "{text}: {said}");
        assert!(!said.contains("hunter2"), "{said}");
    }
}

#[test]
fn the_schema_describes_each_key() {
    let schema = keys::schema();
    let source = &schema["properties"]["source"]["items"];
    assert_eq!(source["required"], serde_json::json!(["path"]));
    assert_eq!(source["properties"]["continuous"]["type"], "boolean");
    assert_eq!(source["properties"]["exclude"]["anyOf"][1]["type"], "array");
    assert_eq!(schema["properties"]["retention"]["properties"]["prune"]["enum"], serde_json::json!(["auto", "off"]));
    assert!(!schema.to_string().contains("\"description\":\"\""));
}
