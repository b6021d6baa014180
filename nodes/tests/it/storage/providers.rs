//! The life of a zone at each hosted provider, with the answers that its documentation or its users report.
//!
//! The cloud drives are reached through rclone, and are in `workloads/reach/`.

use std::collections::BTreeSet;
use std::fs;

use super::hosted::{BUCKET, Hosted, Kind, Quirk, Request, Store, Times, always, never, once};
use crate::support::{Bench, assert_same, exits, noise};

struct Provider {
    /// As the console shows it.
    brand: &'static str,
    kind: Kind,
    /// The end of its URL.
    query: &'static str,
    quirks: &'static [Quirk],
}

macro_rules! providers {
    ($($test:ident: $provider:expr;)*) => {
        const ALL: &[(&str, Provider)] = &[$((stringify!($test), $provider)),*];
        $(
            #[test]
            fn $test() {
                lives_through_a_disaster(&ALL.iter().find(|(name, _)| *name == stringify!($test)).unwrap().1);
            }
        )*
    };
}

providers! {
    // docs.aws.amazon.com, "Conditional writes"; the key is that of `deploy/s3/node-policy.json`.
    amazon_s3: Provider {
        brand: "Amazon S3",
        kind: Kind::Bucket,
        query: "?region=eu-central-1",
        quirks: &[
            once(409, "ConditionalRequestConflict", |r, _| r.has("if-none-match")),
            once(503, "SlowDown", |r, _| r.asks("partNumber")),
            once(200, "InternalError", |r, _| r.method == "POST" && r.asks("uploadId")),
            never(400, "AuthorizationHeaderMalformed", |r, _| !is_signed_for(r, "eu-central-1")),
            never(403, "AccessDenied", |r, _| r.method == "DELETE" && r.asks("versionId")),
        ],
    };
    // Every bucket keeps versions. The key lacks `readBucketRetentions`. sathinduga/obsidian-s3-sync-and-backup#78.
    backblaze_b2: Provider {
        brand: "Backblaze B2",
        kind: Kind::VersionedBucket,
        query: "",
        quirks: &[
            always(501, "NotImplemented", |r, _| r.has("if-none-match")),
            always(403, "AccessDenied", |r, _| r.asks("object-lock")),
        ],
    };
    // A token of the kind "Object Read & Write". halo-dev/plugin-s3#49 has the rule for parts.
    cloudflare_r2: Provider {
        brand: "Cloudflare R2",
        kind: Kind::Bucket,
        query: "?region=auto",
        quirks: &[
            always(403, "AccessDenied", |r, _| r.asks("object-lock") || r.asks("versioning")),
            always(501, "NotImplemented", |r, _| r.asks("versions")),
            never(400, "InvalidPart", has_unequal_parts),
        ],
    };
    // risingwavelabs/risingwave#22590, goharbor/harbor#23005. docs.hetzner.com, "List of supported actions".
    hetzner: Provider {
        brand: "Hetzner Object Storage",
        kind: Kind::Bucket,
        query: "?region=fsn1",
        quirks: &[
            once(429, "<html><body><h1>429 Too Many Requests</h1></body></html>", |r, _| r.has("range")),
            once(503, "SlowDown", |r, _| r.asks("list-type")),
            never(501, "<html><body><h1>501 Not Implemented</h1></body></html>", |r, _| r.has("x-amz-copy-source")),
        ],
    };
    // docs.wasabi.com, "REST API introduction".
    wasabi: Provider {
        brand: "Wasabi",
        kind: Kind::Bucket,
        query: "?region=eu-central-1",
        quirks: &[
            once(410, "ConnectionClosed", |r, _| r.is("GET", ".zws")),
            once(410, "ConnectionClosed", |r, store| r.is("DELETE", ".zws") && store.used() > 1 << 20),
            once(503, "Unavailable", |r, _| r.asks("partNumber")),
            never(400, "AuthorizationHeaderMalformed", |r, _| !is_signed_for(r, "eu-central-1")),
        ],
    };
    // peak/s5cmd#518.
    aliyun_oss: Provider {
        brand: "Aliyun OSS",
        kind: Kind::Bucket,
        query: "",
        quirks: &[always(403, "SecondLevelDomainForbidden", |r, _| r.path.starts_with(BUCKET))],
    };
    aliyun_oss_with_a_custom_domain: Provider {
        brand: "Aliyun OSS",
        kind: Kind::Bucket,
        query: "?region=cn-hangzhou&addressing=domain",
        quirks: &[never(400, "PublicEndpointForbidden", names_the_bucket)],
    };
    // nextcloud/server#23519, nextcloud/end_to_end_encryption#41.
    nextcloud: Provider {
        brand: "Nextcloud",
        kind: Kind::WebDav("remote.php/dav/files/ann"),
        query: "",
        quirks: &[
            once(423, "OCA\\DAV\\Connector\\Sabre\\Exception\\FileLocked", |r, _| r.is("PUT", "pointer")),
            never(404, "Sabre\\DAV\\Exception\\NotFound", |r, store| r.method == "PUT" && store.lacks_parent(r)),
        ],
    };
    // laurent22/joplin#3714, qixing-jk/all-api-hub#633, remotely-save/remotely-save#932.
    jianguoyun: Provider {
        brand: "坚果云",
        kind: Kind::WebDav("dav"),
        query: "",
        quirks: &[
            always(409, "AncestorsNotFound", |r, store| store.lacks_parent(r)),
            once(503, "", |r, _| r.is("PROPFIND", "sectors")),
        ],
    };
}

fn is_signed_for(request: &Request, region: &str) -> bool {
    request.headers["authorization"].contains(&format!("/{region}/s3/"))
}

fn names_the_bucket(request: &Request, _: &Store) -> bool {
    request.path.starts_with(BUCKET) || request.headers["host"].starts_with(BUCKET)
}

/// Whether a request completes an upload whose parts differ in length, except for the last.
fn has_unequal_parts(request: &Request, store: &Store) -> bool {
    let Some(parts) = request.query.get("uploadId").and_then(|id| store.uploads.get(id)) else { return false };
    request.method == "POST" && BTreeSet::from_iter(parts.values().rev().skip(1).map(Vec::len)).len() > 1
}

fn lives_through_a_disaster(provider: &Provider) {
    /// Long enough for three parts.
    const FILM: usize = 17 << 20;
    const SMALL: usize = 1 << 20;
    let server = Hosted::start(provider.kind, provider.quirks);
    let mut b = Bench::new();
    server.give_key(&mut b);
    let url = server.url() + provider.query;
    b.expect(0, &["init", "--target", &url, "--credentials-file", "key"]);
    b.write("src/film", noise(1, FILM));
    b.expect(0, &["backup", "src"]);
    b.write("src/old", noise(2, SMALL));
    b.write("src/secret", noise(4, SMALL));
    b.write("src/letter", "letter");
    b.expect(0, &["backup"]);
    fs::remove_file(b.path("src/old")).unwrap();
    b.expect(0, &["backup"]);
    b.says(0, &["target", "test", "first", "--size", "1MiB"], "a recovery can read it");

    b.expect(0, &["forget", "2", "--apply", "--now"]);
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    let visible = {
        let store = server.store();
        store.visible_names().iter().map(|name| store.visible(name).unwrap().len()).sum::<usize>()
    };
    assert!((FILM + SMALL..FILM + 2 * SMALL).contains(&visible), "{visible} bytes after the prune");
    b.says(0, &["erase", &b.arg("src/secret"), "--apply", "--now"], "erased from all backups and all targets");
    let used = server.store().used();
    assert!((FILM..FILM + SMALL).contains(&used), "{used} bytes after the erasure");

    let words = b.words();
    fs::remove_dir_all(b.path("zone")).unwrap();
    fs::remove_file(b.path("src/secret")).unwrap();
    let recover = ["recover", "--target", &url, "--credentials-file", "key", "--to", "back"];
    exits(0, b.command(&recover).env("ZONEWARD_PASSPHRASE", words));
    for name in ["film", "letter"] {
        assert!(fs::read(b.restored("back").join(name)).unwrap() == fs::read(b.path("src").join(name)).unwrap());
    }
    assert_eq!(fs::read_dir(b.restored("back")).unwrap().count(), 2);
    for (n, (quirk, uses)) in server.store().quirks.iter().enumerate() {
        assert_eq!(*uses == 0, quirk.times == Times::Never, "quirk {n} answered {uses} times");
    }
}

#[test]
fn each_provider_of_the_console_is_in_the_table() {
    let source = include_str!("../../../console/src/setup/providers.rs");
    let brands = source.split("brand: \"").skip(1).filter_map(|rest| rest.split('"').next());
    let named = Vec::from_iter(brands.filter(|brand| !brand.is_empty()));
    assert!(!named.is_empty());
    for brand in named {
        assert!(ALL.iter().any(|(_, provider)| provider.brand == brand), "{brand}");
    }
}

#[test]
fn a_bucket_that_needs_a_custom_domain_says_which_url_to_use() {
    let server = Hosted::start(Kind::Bucket, &[always(400, "PublicEndpointForbidden", names_the_bucket)]);
    let mut b = Bench::at_level("6");
    server.give_key(&mut b);
    b.init();
    b.says(7, &["target", "add", &server.url(), "--credentials-file", "key"], "?addressing=domain");
    // Nodes of the previous release cannot parse the URL.
    let url = server.url() + "?addressing=domain";
    b.says(4, &["target", "add", &url, "--credentials-file", "key"], "feature level 7");
}

#[test]
fn a_conflict_is_not_taken_for_an_object_that_exists() {
    let server = Hosted::start(Kind::Bucket, &[always(409, "Conflict", |r, _| r.has("if-none-match"))]);
    let mut b = Bench::new();
    server.give_key(&mut b);
    b.says(7, &["init", "--target", &server.url(), "--credentials-file", "key"], "409");
}

#[test]
fn a_failing_search_for_old_versions_keeps_no_backup_from_being_recovered() {
    let lists: fn(&Request, &Store) -> bool = |r, _| r.asks("versions");
    let quirks = [
        always(500, "InternalError", lists),
        always(501, "NotImplemented", lists),
        always(400, "InvalidArgument", lists),
        always(200, "<html></html>", lists),
        always(403, "AccessDenied", |r, _| r.asks("versionId")),
    ];
    let server = Hosted::start(Kind::VersionedBucket, &[]);
    let mut b = Bench::new();
    server.give_key(&mut b);
    b.write("src/letter", "letter");
    b.expect(0, &["init", "--target", &server.url(), "--credentials-file", "key"]);
    b.expect(0, &["backup", "src"]);
    let words = b.words();
    let deleted = format!("home/zones/{}/owner-key.json", "ab".repeat(16));
    server.store().put(&deleted, Some(b"the key of a deleted zone".to_vec()));
    server.store().put(&deleted, None);
    for quirk in quirks {
        server.set_quirks(&[quirk]);
        fs::remove_dir_all(b.path("zone")).unwrap();
        let to = format!("back-{}", quirk.status);
        let recover = ["recover", "--target", &server.url(), "--credentials-file", "key", "--to", &to];
        exits(0, b.command(&recover).env("ZONEWARD_PASSPHRASE", &words));
        assert_same(&b.path("src"), &b.restored(&to));
    }
}

#[test]
fn a_server_on_this_computer_needs_neither_the_proxy_nor_certificates() {
    let proxy = Hosted::start(Kind::Bucket, &[never(403, "", |_, _| true)]);
    for kind in [Kind::Bucket, Kind::WebDav("dav")] {
        let server = Hosted::start(kind, &[]);
        let mut b = Bench::new();
        server.give_key(&mut b);
        b.write("no-certificates", "");
        let mut init = b.command(&["init", "--target", &server.url(), "--credentials-file", "key"]);
        for name in ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"] {
            init.env(name, format!("http://127.0.0.1:{}", proxy.port));
        }
        init.env_remove("no_proxy").env_remove("NO_PROXY");
        exits(0, init.env("SSL_CERT_FILE", b.path("no-certificates")).env("SSL_CERT_DIR", b.path("src")));
    }
    assert_eq!(proxy.store().quirks[0].1, 0);
}
