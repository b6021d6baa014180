//! The complete listing of a bucket, in catalog order.
//!
//! S3 sorts differently, and a listing may not fit into memory. So it is in an anonymous SQLite file.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::{Connection, params};
use zoneward_model::records::Source;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::system::free_space::DiskSpace;
use zoneward_targets::objects::{Object, Objects};
use zoneward_zone::Zone;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::paths::absolute;

use super::members::path_of;
use super::{excludes, failed, overlap};

/// Pages in a row that may bring no new key. S3 sends empty ones where many objects were deleted.
const IDLE_PAGES_MAX: u32 = 10_000;

/// `path` has NUL for each slash, which gives the order of a catalog. The file has at most 16 GiB.
const SCHEMA: &str = "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA max_page_count = 4194304; BEGIN EXCLUSIVE;
    CREATE TABLE rows(path BLOB, is_folder, key TEXT, size, etag TEXT, ms, is_excluded, PRIMARY KEY(path, is_folder)) WITHOUT ROWID;";
const PUT: &str = "INSERT INTO rows VALUES(?1, ?2, ?3, ?4, ?5, ?6, ?7)
    ON CONFLICT DO UPDATE SET key = ?3, etag = ?5, ms = ?6 WHERE key IS NULL AND ?3 IS NOT NULL";
const NEXT: &str = "SELECT * FROM rows WHERE path >= ?1 AND NOT is_excluded ORDER BY path LIMIT 1000";
const DISPLACED: &str = "SELECT * FROM rows f WHERE path >= ?1 AND NOT is_folder
    AND EXISTS(SELECT 1 FROM rows WHERE path = f.path AND is_folder = 1) ORDER BY path LIMIT 1000";
const DISPLACE: &str = "UPDATE rows SET path = ?2 WHERE path = ?1 AND is_folder = 0";

#[derive(Debug)]
pub struct ListingRow {
    pub path: Vec<u8>,
    pub is_folder: bool,
    /// `None` for a folder that only keys imply.
    pub object: Option<Object>,
}

#[derive(Clone)]
pub struct BucketListing {
    table: Arc<Mutex<Connection>>,
    /// The objects that the source's patterns exclude.
    pub excluded: u64,
}

fn swapped(path: &[u8], from: u8, to: u8) -> Vec<u8> {
    path.iter().map(|b| if *b == from { to } else { *b }).collect()
}

fn order(path: impl AsRef<[u8]>) -> Vec<u8> {
    swapped(path.as_ref(), b'/', 0)
}

impl BucketListing {
    /// Fails unless the server has listed all.
    pub fn of(objects: &Objects, source: &Source, zone: &Zone) -> Result<Self, WorkloadError> {
        let dir = &zone.home.index();
        let unkept = |e: rusqlite::Error| WorkloadError::at(dir)(io::Error::other(e));
        let file = dir.join(format!("{}.tmp", LayerId::random()));
        let patterns = excludes(source)?;
        let table = Connection::open(&file).and_then(|table| table.execute_batch(SCHEMA).map(|()| table));
        let removed = std::fs::remove_file(&file).map_err(WorkloadError::at(&file));
        let mut listing = Self { table: Arc::new(Mutex::new(table.map_err(unkept)?)), excluded: 0 };
        removed?;
        listing.put("", true, None, false).map_err(unkept)?;

        let fits = |path: &str, is_folder| {
            !patterns.is_empty()
                && !path.is_empty()
                && patterns.matches(path.as_bytes(), &absolute(&source.path, path.as_bytes()), is_folder)
        };
        // A server may have several names, so the URLs do not show each overlap.
        let state = zone.state();
        let heads: BTreeMap<String, &str> = (state.copies.values())
            .filter_map(|c| Some((format!("zones/{}/pointer.json", c.alias), &*state.targets.get(&c.target)?.name)))
            .collect();
        let mut asked = Some(objects.list(None));
        let mut idle = 0;
        let mut last = String::new();
        while let Some(pending) = asked {
            let page = pending.wait().map_err(|e| failed(objects, &e))?;
            (asked, idle) = (page.next.map(|token| objects.list(Some(&token))), idle + 1);
            DiskSpace::at(dir).check_essential(0, 0).map_err(WorkloadError::at(dir))?;
            for object in &page.objects {
                let (path, is_folder) = path_of(object, false);
                let mut is_excluded = false;
                for (end, _) in path.match_indices('/') {
                    is_excluded |= fits(&path[..end], true);
                    if !last.starts_with(&path[..=end]) {
                        listing.put(&path[..end], true, None, is_excluded).map_err(unkept)?;
                    }
                }
                is_excluded |= fits(&path, is_folder);
                if let Some((_, target)) = heads.iter().find(|(head, _)| !is_excluded && path.ends_with(head.as_str()))
                {
                    return Err(overlap(target));
                }
                if listing.put(&path, is_folder, Some(object), is_excluded).map_err(unkept)? {
                    (idle, listing.excluded) = (0, listing.excluded + u64::from(is_excluded));
                }
                last = path;
            }
            if idle > IDLE_PAGES_MAX {
                return Err(WorkloadError::Failed(t!("the server returns an endless listing")));
            }
        }
        for row in listing.select(DISPLACED) {
            let ListingRow { path, object: Some(object), .. } = row.map_err(unkept)? else { continue };
            listing.table.lock().execute(DISPLACE, [order(path), order(path_of(&object, true).0)]).map_err(unkept)?;
        }
        Ok(listing)
    }

    /// `false` if the row was there.
    fn put(&self, path: &str, is_folder: bool, object: Option<&Object>, is_excluded: bool) -> rusqlite::Result<bool> {
        let (size, etag, ms) = object.map_or((0, "", 0), |o| (o.size.cast_signed(), &*o.etag, o.modified_ms));
        let table = self.table.lock();
        Ok(table.prepare(PUT)?.execute(params![
            order(path),
            is_folder,
            object.map(|o| &o.key),
            size,
            etag,
            ms,
            is_excluded
        ])? > 0)
    }

    /// Takes the row of a key out, under whichever path it has.
    pub fn strike(&self, key: &str) -> io::Result<()> {
        let paths = [(0, false), (1, false), (1, true)].map(|(size, is_displaced)| {
            order(path_of(&Object { key: key.into(), size, ..Object::default() }, is_displaced).0)
        });
        let table = self.table.lock();
        let statement = table.prepare("DELETE FROM rows WHERE path IN (?1, ?2, ?3) AND key = ?4");
        statement
            .and_then(|mut s| s.execute(params![paths[0], paths[1], paths[2], key]))
            .map(drop)
            .map_err(io::Error::other)
    }

    /// All rows that are not excluded.
    pub fn rows(&self) -> impl Iterator<Item = io::Result<ListingRow>> + Send + use<> {
        self.select(NEXT).map(|row| row.map_err(io::Error::other))
    }

    fn select(&self, query: &'static str) -> impl Iterator<Item = rusqlite::Result<ListingRow>> + Send + use<> {
        let listing = self.clone();
        let mut from = Some(Vec::new());
        let batch = move || match listing.batch(query, &from.take()?) {
            Ok(rows) => {
                from = rows.last().map(|row| [order(&row.path), vec![0]].concat());
                Some(rows.into_iter().map(Ok).collect())
            }
            Err(e) => Some(vec![Err(e)]),
        };
        std::iter::from_fn(batch).flatten()
    }

    fn batch(&self, query: &str, from: &[u8]) -> rusqlite::Result<Vec<ListingRow>> {
        let row = |found: &rusqlite::Row<'_>| {
            let size = found.get::<_, i64>(3)?.cast_unsigned();
            let etag = found.get(4)?;
            let modified_ms = found.get(5)?;
            let object = found.get::<_, Option<String>>(2)?.map(|key| Object {
                key,
                size,
                etag,
                modified_ms,
                headers: Vec::new(),
            });
            Ok(ListingRow { path: swapped(&found.get::<_, Vec<u8>>(0)?, 0, b'/'), is_folder: found.get(1)?, object })
        };
        self.table.lock().prepare(query)?.query_map([from], row)?.collect()
    }
}
