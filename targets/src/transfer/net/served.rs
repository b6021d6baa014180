//! A server for tests that answers as a closure says, and one that passes requests on and breaks one of them.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// A whole request.
pub(crate) struct Request {
    pub method: String,
    /// With its query.
    pub path: String,
    /// All lines before the body, as they came.
    head: Vec<String>,
    pub body: Vec<u8>,
}

impl Request {
    fn read(stream: &mut BufReader<TcpStream>) -> Option<Request> {
        let mut head = Vec::new();
        loop {
            let mut line = String::new();
            if stream.read_line(&mut line).ok()? == 0 {
                return None;
            }
            match line.trim_end() {
                "" => break,
                line => head.push(line.to_owned()),
            }
        }
        let mut first = head.first()?.split(' ');
        let (method, path) = (first.next()?.to_owned(), first.next()?.to_owned());
        let mut request = Request { method, path, head, body: Vec::new() };
        let len = request.header("content-length").map_or(0, |n| n.parse().unwrap());
        request.body.resize(len, 0);
        stream.read_exact(&mut request.body).ok()?;
        Some(request)
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let all = self.head.iter().skip(1).filter_map(|line| line.split_once(':'));
        all.filter(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, v)| v.trim()).next()
    }

    /// The answer of another server, as it comes.
    pub fn pass_on(&self, port: u16) -> Vec<u8> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let mut text = self.head.join("\r\n");
        text += "\r\nConnection: close\r\n\r\n";
        let mut out = Vec::new();
        stream.write_all(text.as_bytes()).unwrap();
        // A server that refuses may do so before it has read everything.
        let _ = stream.write_all(&self.body);
        let _ = stream.read_to_end(&mut out);
        out
    }
}

/// An answer with these headers.
pub(crate) fn answer(status: u16, headers: &[(&str, &str)], body: &str) -> Vec<u8> {
    let mut out = format!("HTTP/1.1 {status} x\r\nContent-Length: {}\r\nConnection: close\r\n", body.len());
    headers.iter().for_each(|(name, value)| out += &format!("{name}: {value}\r\n"));
    (out + "\r\n" + body).into_bytes()
}

/// A server that answers each connection's one request; it ends when this is dropped. No bytes are a lost connection.
pub(crate) struct Served {
    pub port: u16,
    stop: Arc<AtomicBool>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Served {
    pub fn start(handler: impl Fn(Request) -> Vec<u8> + Send + Sync + 'static) -> Served {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, stop, handler) =
            (listener.local_addr().unwrap().port(), Arc::<AtomicBool>::default(), Arc::new(handler));
        let ended = stop.clone();
        let thread = std::thread::spawn(move || {
            for stream in listener.incoming().map(Result::unwrap) {
                if ended.load(Ordering::SeqCst) {
                    return;
                }
                let handler = handler.clone();
                std::thread::spawn(move || {
                    let mut stream = BufReader::new(stream);
                    if let Some(request) = Request::read(&mut stream) {
                        let _ = stream.get_mut().write_all(&handler(request));
                    }
                    let _ = stream.get_mut().shutdown(Shutdown::Both);
                });
            }
        });
        Served { port, stop, thread: Some(thread) }
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
        let _ = self.thread.take().unwrap().join();
    }
}

/// A fault injected into a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// An answer with a status, and an error's name as S3 gives it.
    Says(u16, &'static str),
    /// The connection ends before the server heard of it.
    Unheard,
    /// The server does it, and the answer is lost.
    Unsaid,
}

/// All that passes.
pub(crate) const PASSING: [Fault; 13] = [
    Fault::Says(408, ""),
    Fault::Says(423, ""),
    Fault::Says(425, ""),
    Fault::Says(429, ""),
    Fault::Says(500, "InternalError"),
    Fault::Says(502, ""),
    Fault::Says(503, "SlowDown"),
    Fault::Says(504, ""),
    Fault::Says(400, "RequestTimeout"),
    Fault::Says(400, "SlowDown"),
    Fault::Says(409, "InternalError"),
    Fault::Unheard,
    Fault::Unsaid,
];

/// A relayed request: method, path with ids numbered by first appearance, and length of the body.
pub(crate) type Seen = (String, String, usize);

#[derive(Default)]
struct Log {
    seen: Vec<Seen>,
    ids: Vec<String>,
    /// The number of the request to break, and how, each time that it comes.
    faults: (usize, Vec<Fault>),
    broke: Vec<Seen>,
    /// The fault that every request meets once.
    everywhere: Option<Fault>,
    /// Requests that met it and did not come again yet.
    awaited: BTreeSet<(String, String, Option<String>, usize)>,
}

impl Log {
    fn is_first_try(&mut self, r: &Request) -> bool {
        let key = (r.method.clone(), r.path.clone(), r.header("range").map(str::to_owned), r.body.len());
        !self.awaited.remove(&key) && self.awaited.insert(key)
    }

    /// Ids differ each time; what they stand for does not.
    fn plain(&mut self, path: &str) -> String {
        let (mut out, mut id) = (String::new(), String::new());
        for c in path.chars().chain(['\n']) {
            if c.is_ascii_digit() || ('a'..='f').contains(&c) || c == '-' {
                id.push(c);
                continue;
            }
            if id.len() >= 16 {
                let known = self.ids.iter().position(|known| *known == id);
                let n = known.unwrap_or_else(|| {
                    self.ids.push(id.clone());
                    self.ids.len() - 1
                });
                out += &format!("<{n}>");
            } else {
                out += &id;
            }
            id.clear();
            out.push(c);
        }
        out
    }
}

/// Stands between an adapter and its server.
pub(crate) struct Relay {
    served: Served,
    log: Arc<Mutex<Log>>,
}

impl Relay {
    pub fn before(port: u16) -> Relay {
        let log = Arc::<Mutex<Log>>::default();
        let shared = log.clone();
        let served = Served::start(move |request| {
            let fault = {
                let mut log = shared.lock();
                let seen = (request.method.clone(), log.plain(&request.path), request.body.len());
                log.seen.push(seen.clone());
                let again = log.broke.first().is_some_and(|broke| *broke == seen);
                let fault = if log.seen.len() == log.faults.0 || again { log.faults.1.pop() } else { None };
                let fault = fault.or(log.everywhere.filter(|_| log.is_first_try(&request)));
                log.broke.extend(fault.map(|_| seen));
                fault
            };
            match fault {
                None => request.pass_on(port),
                Some(Fault::Unheard) => Vec::new(),
                Some(Fault::Unsaid) => {
                    request.pass_on(port);
                    Vec::new()
                }
                // Its answer has no body to name the error in.
                Some(Fault::Says(_, code)) if request.method == "HEAD" && !code.is_empty() => answer(503, &[], ""),
                Some(Fault::Says(status, code)) => answer(status, &[], &format!("<Error><Code>{code}</Code></Error>")),
            }
        });
        Relay { served, log }
    }

    pub fn port(&self) -> u16 {
        self.served.port
    }

    /// Begins to count anew, and breaks the request of this number, from 1, in these ways, one each time that it comes.
    pub fn breaks(&self, request: usize, faults: &[Fault]) {
        *self.log.lock() = Log { faults: (request, faults.to_vec()), ..Log::default() };
    }

    /// Begins to count anew, and breaks the first try of every request.
    pub fn breaks_all(&self, fault: Fault) {
        *self.log.lock() = Log { everywhere: Some(fault), ..Log::default() };
    }

    /// The logged requests, sorted, and the broken ones, once for each break.
    pub fn seen(&self) -> (Vec<Seen>, Vec<Seen>) {
        let log = self.log.lock();
        let mut seen = log.seen.clone();
        seen.sort();
        (seen, log.broke.clone())
    }
}
