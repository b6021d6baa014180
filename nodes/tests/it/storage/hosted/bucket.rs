//! The requests of S3 that a target uses. Signatures are not checked here, but by the tests with real servers.

use std::collections::{BTreeMap, BTreeSet};

use super::{BUCKET, Kind, Request, Response, Store};

const MODIFIED: &str = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
/// Few enough that listings have several pages.
const PAGE_LEN: usize = 3;

fn xml(root: &str, inner: impl IntoIterator<Item = String>) -> Response {
    Response::new(200, format!("<{root}>{}</{root}>", inner.into_iter().collect::<String>()))
}

pub(super) fn answer(store: &mut Store, request: &Request) -> Response {
    // The bucket's name may be in the host instead.
    let key = request.path.strip_prefix(BUCKET).unwrap_or(&request.path).trim_start_matches('/');
    let response = if key.is_empty() {
        of_bucket(store, request)
    } else if request.asks("uploads") || request.asks("uploadId") {
        of_upload(store, request, key)
    } else {
        of_object(store, request, key)
    };
    response.with("ETag", "\"e\"").with("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
}

fn of_bucket(store: &Store, request: &Request) -> Response {
    let prefix = request.query.get("prefix").map_or("", String::as_str);
    if request.asks("versioning") {
        let is_on = store.kind == Kind::VersionedBucket;
        return xml("VersioningConfiguration", is_on.then(|| "<Status>Enabled</Status>".to_owned()));
    }
    if request.asks("object-lock") {
        return store.error(404, "ObjectLockConfigurationNotFoundError");
    }
    if request.asks("versions") {
        let mut rows = Vec::new();
        for (key, versions) in store.files.iter().filter(|(key, _)| key.starts_with(prefix)) {
            for (age, version) in versions.iter().enumerate() {
                let about =
                    format!("<Key>{key}</Key><VersionId>{}</VersionId><IsLatest>{}</IsLatest>", version.id, age == 0);
                rows.push(match &version.bytes {
                    Some(bytes) => format!("<Version>{about}{MODIFIED}<Size>{}</Size></Version>", bytes.len()),
                    None => format!("<DeleteMarker>{about}{MODIFIED}</DeleteMarker>"),
                });
            }
        }
        return xml("ListVersionsResult", rows);
    }
    let mut rows = BTreeSet::new();
    for key in store.visible_names() {
        let Some(rest) = key.strip_prefix(prefix) else { continue };
        rows.insert(match rest.split_once('/') {
            Some((folder, _)) if request.asks("delimiter") => {
                format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            }
            _ => format!(
                "<Contents><Key>{key}</Key><Size>{}</Size>{MODIFIED}</Contents>",
                store.visible(&key).unwrap().len()
            ),
        });
    }
    let first = request.query.get("continuation-token").map_or(0, |token| token.parse().unwrap());
    let next = first + PAGE_LEN;
    let end = if next < rows.len() {
        format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{next}</NextContinuationToken>")
    } else {
        "<IsTruncated>false</IsTruncated>".to_owned()
    };
    xml("ListBucketResult", rows.into_iter().skip(first).take(PAGE_LEN).chain([end]))
}

fn of_upload(store: &mut Store, request: &Request, key: &str) -> Response {
    let Some(id) = request.query.get("uploadId") else {
        store.last_id += 1;
        store.uploads.insert(store.last_id.to_string(), BTreeMap::new());
        return xml("InitiateMultipartUploadResult", [format!("<UploadId>{}</UploadId>", store.last_id)]);
    };
    let Some(parts) = store.uploads.get_mut(id) else { return store.error(404, "NoSuchUpload") };
    match request.method.as_str() {
        "PUT" => {
            parts.insert(request.query["partNumber"].parse().unwrap(), request.body.clone());
            Response::new(200, "")
        }
        "GET" => {
            let row = |(number, bytes): (&u32, &Vec<u8>)| {
                format!("<Part><PartNumber>{number}</PartNumber><Size>{}</Size><ETag>e</ETag></Part>", bytes.len())
            };
            xml("ListPartsResult", parts.iter().map(row))
        }
        "POST" => {
            let parts: Vec<Vec<u8>> = store.uploads.remove(id).unwrap().into_values().collect();
            store.put(key, Some(parts.concat()));
            xml("CompleteMultipartUploadResult", ["<ETag>e</ETag>".to_owned()])
        }
        _ => {
            store.uploads.remove(id);
            Response::new(204, "")
        }
    }
}

fn of_object(store: &mut Store, request: &Request, key: &str) -> Response {
    let id: Option<u64> = request.query.get("versionId").map(|id| id.parse().unwrap());
    match (request.method.as_str(), id) {
        ("PUT", _) if request.has("if-none-match") && store.visible(key).is_some() => {
            store.error(412, "PreconditionFailed")
        }
        ("PUT", _) => {
            store.put(key, Some(request.body.clone()));
            Response::new(200, "")
        }
        ("DELETE", None) => {
            store.put(key, None);
            Response::new(204, "")
        }
        ("DELETE", Some(id)) => {
            store.files.entry(key.to_owned()).or_default().retain(|version| version.id != id);
            Response::new(204, "")
        }
        _ => {
            let version =
                store.files.get(key).into_iter().flatten().find(|version| id.is_none_or(|id| version.id == id));
            match version.and_then(|version| version.bytes.as_deref()) {
                Some(bytes) => Response::file(request, bytes),
                None => store.error(404, "NoSuchKey"),
            }
        }
    }
}
