//! One small server in memory that plays any hosted store: a list of quirks in front of a bucket or a WebDAV tree.

mod bucket;
mod dav;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use percent_encoding::percent_decode_str;
use serde_json::json;

use crate::support::{Bench, write_credentials};

pub const BUCKET: &str = "backups";
const SECRET: &str = "a-secret-for-the-hosted-store";

pub struct Request {
    pub method: String,
    /// Decoded, and without slashes around it.
    pub path: String,
    pub query: BTreeMap<String, String>,
    /// By lower-case names.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Request {
    fn read(stream: &mut impl BufRead) -> Option<Self> {
        let head: Vec<String> = stream.by_ref().lines().map_while(Result::ok).take_while(|l| !l.is_empty()).collect();
        let (method, rest) = head.first()?.split_once(' ')?;
        let target = rest.split(' ').next()?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let pairs = query.split_terminator('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let fields = head[1..].iter().filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> = fields.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |len| len.parse().unwrap())];
        stream.read_exact(&mut body).ok()?;
        Some(Self {
            method: method.to_owned(),
            path: decoded(path.trim_matches('/')),
            query: pairs.map(|(name, value)| (name.to_owned(), decoded(value))).collect(),
            headers,
            body,
        })
    }

    pub fn asks(&self, parameter: &str) -> bool {
        self.query.contains_key(parameter)
    }

    pub fn has(&self, header: &str) -> bool {
        self.headers.contains_key(header)
    }

    /// Whether it has this method, and these letters in its path.
    pub fn is(&self, method: &str, part: &str) -> bool {
        self.method == method && self.path.contains(part)
    }
}

struct Response {
    status: u16,
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
}

impl Response {
    fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: Vec::new(), body: body.into() }
    }

    fn with(mut self, header: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((header, value.into()));
        self
    }

    /// A file, or the range of it that the request names.
    fn file(request: &Request, bytes: &[u8]) -> Self {
        let Some(range) = request.headers.get("range") else { return Self::new(200, bytes) };
        let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
        let first: usize = first.parse().unwrap();
        let last = last.parse::<usize>().unwrap().min(bytes.len() - 1);
        Self::new(206, &bytes[first..=last]).with("Content-Range", format!("bytes {first}-{last}/{}", bytes.len()))
    }
}

/// An answer that the server gives in place of the store's.
#[derive(Clone, Copy)]
pub struct Quirk {
    pub when: fn(&Request, &Store) -> bool,
    pub status: u16,
    /// The name of an error, or a whole body if it begins with `<`.
    pub says: &'static str,
    pub times: Times,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Times {
    Always,
    Once,
    /// Like `Always`, for a request that the program should never send.
    Never,
}

pub const fn always(status: u16, says: &'static str, when: fn(&Request, &Store) -> bool) -> Quirk {
    Quirk { when, status, says, times: Times::Always }
}

pub const fn once(status: u16, says: &'static str, when: fn(&Request, &Store) -> bool) -> Quirk {
    Quirk { when, status, says, times: Times::Once }
}

pub const fn never(status: u16, says: &'static str, when: fn(&Request, &Store) -> bool) -> Quirk {
    Quirk { when, status, says, times: Times::Never }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Bucket,
    VersionedBucket,
    /// With the folder that the user has.
    WebDav(&'static str),
}

pub struct Version {
    id: u64,
    /// `None` for a delete marker.
    bytes: Option<Vec<u8>>,
}

pub struct Store {
    kind: Kind,
    /// The newest version comes first. Only a versioned bucket has several.
    files: BTreeMap<String, Vec<Version>>,
    pub folders: BTreeSet<String>,
    /// The parts of unfinished uploads, by their numbers.
    pub uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    last_id: u64,
    /// Each with the number of times that it has answered.
    pub quirks: Vec<(Quirk, u32)>,
    /// The requests that were not reads.
    pub writes: u32,
}

impl Store {
    pub fn visible(&self, name: &str) -> Option<&[u8]> {
        self.files.get(name)?.first()?.bytes.as_deref()
    }

    /// Stores a file, or deletes it with `None`.
    pub fn put(&mut self, name: &str, bytes: Option<Vec<u8>>) {
        self.last_id += 1;
        if self.kind != Kind::VersionedBucket {
            self.files.remove(name);
        }
        if self.kind == Kind::VersionedBucket || bytes.is_some() {
            self.files.entry(name.to_owned()).or_default().insert(0, Version { id: self.last_id, bytes });
        }
    }

    pub fn lacks_parent(&self, request: &Request) -> bool {
        request.path.rsplit_once('/').is_some_and(|(parent, _)| !self.folders.contains(parent))
    }

    /// All folders, uploads, versions and delete markers.
    pub fn content(&self) -> Vec<String> {
        let versions = self.files.iter().flat_map(|(name, all)| all.iter().map(move |v| format!("{name} {}", v.id)));
        versions.chain(self.folders.iter().chain(self.uploads.keys()).cloned()).collect()
    }

    pub fn visible_names(&self) -> Vec<String> {
        self.files.keys().filter(|name| self.visible(name).is_some()).cloned().collect()
    }

    /// Bytes of all versions and parts.
    pub fn used(&self) -> usize {
        let versions = self.files.values().flatten().filter_map(|version| version.bytes.as_ref());
        versions.chain(self.uploads.values().flat_map(BTreeMap::values)).map(Vec::len).sum()
    }

    fn error(&self, status: u16, name: &str) -> Response {
        let body = match self.kind {
            _ if name.is_empty() || name.starts_with('<') => name.to_owned(),
            Kind::WebDav(_) => {
                format!("<d:error xmlns:d='DAV:' xmlns:s='urn:s'><s:exception>{name}</s:exception></d:error>")
            }
            _ => format!("<Error><Code>{name}</Code></Error>"),
        };
        Response::new(status, body)
    }

    fn answer(&mut self, request: &Request) -> Response {
        self.writes += u32::from(!["GET", "HEAD", "PROPFIND"].contains(&request.method.as_str()));
        let applies =
            |(quirk, uses): &(Quirk, u32)| (quirk.times != Times::Once || *uses == 0) && (quirk.when)(request, self);
        if let Some(at) = self.quirks.iter().position(applies) {
            self.quirks[at].1 += 1;
            let (quirk, _) = self.quirks[at];
            return self.error(quirk.status, quirk.says);
        }
        match self.kind {
            Kind::WebDav(_) => dav::answer(self, request),
            _ => bucket::answer(self, request),
        }
    }
}

/// The server. Its threads end with the process.
pub struct Hosted {
    pub port: u16,
    store: Arc<Mutex<Store>>,
}

impl Hosted {
    pub fn start(kind: Kind, quirks: &[Quirk]) -> Self {
        let mut folders = BTreeSet::new();
        if let Kind::WebDav(top) = kind {
            folders.extend(top.match_indices('/').map(|(end, _)| top[..end].to_owned()).chain([top.to_owned()]));
        }
        let (files, uploads) = Default::default();
        let store = Store { kind, files, folders, uploads, last_id: 0, quirks: Vec::new(), writes: 0 };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let hosted = Self { port: listener.local_addr().unwrap().port(), store: Arc::new(Mutex::new(store)) };
        hosted.set_quirks(quirks);
        let store = hosted.store.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let store = store.clone();
                std::thread::spawn(move || serve(&store, &stream));
            }
        });
        hosted
    }

    pub fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap()
    }

    pub fn set_quirks(&self, quirks: &[Quirk]) {
        self.store().quirks = quirks.iter().map(|quirk| (*quirk, 0)).collect();
    }

    /// The URL of a folder that does not exist yet, nor does its parent.
    pub fn url(&self) -> String {
        match self.store().kind {
            Kind::WebDav(top) => format!("webdav+http://127.0.0.1:{}/{top}/my%20backups/home", self.port),
            _ => format!("s3+http://127.0.0.1:{}/{BUCKET}/home", self.port),
        }
    }

    /// Writes the file `key`, with credentials for this server.
    pub fn give_key(&self, b: &mut Bench) {
        let credentials = match self.store().kind {
            Kind::WebDav(_) => json!({"user": "ann", "password": SECRET}),
            _ => json!({"access_key_id": "ann", "secret_access_key": SECRET}),
        };
        write_credentials(&b.path("key"), &credentials);
        b.secrets.push(SECRET);
    }
}

fn serve(store: &Mutex<Store>, mut stream: &TcpStream) {
    stream.set_nodelay(true).unwrap();
    let mut reader = BufReader::new(stream);
    while let Some(request) = Request::read(&mut reader) {
        let Response { status, headers, body } = store.lock().unwrap().answer(&request);
        let mut lines = vec![format!("HTTP/1.1 {status} x"), format!("Content-Length: {}", body.len())];
        lines.extend(headers.iter().map(|(name, value)| format!("{name}: {value}")));
        let head = lines.join("\r\n") + "\r\n\r\n";
        let body = if request.method == "HEAD" { &[][..] } else { &body[..] };
        if stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body)).is_err() {
            return;
        }
    }
}
