//! The other ends of channels, all on loopback.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::support::{Running, first_line, start, text, until};

/// The Python that has what `chaos-tests/requirements/notices.txt` names. CI names it; without one, a test is skipped.
pub fn python() -> Option<Command> {
    let python = std::env::var_os("ZONEWARD_TEST_PYTHON").map(Command::new);
    if python.is_none() {
        zoneward_support::skip("ZONEWARD_TEST_PYTHON names no Python with chaos-tests/requirements/notices.txt");
    }
    python
}

/// A port that refuses connections for as long as the socket is kept.
pub fn closed_port() -> (socket2::Socket, String) {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap().to_string();
    (socket, address)
}

/// Serves each connection on a thread. Answers the address.
pub fn listen(serve: impl Fn(TcpStream) + Clone + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(stream));
        }
    });
    address
}

#[derive(Clone, Debug)]
pub struct Request {
    /// Method and path.
    pub line: String,
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

impl Request {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }

    fn read(stream: &TcpStream) -> Option<Self> {
        let mut reader = BufReader::new(stream);
        let mut lines = reader.by_ref().lines().map_while(Result::ok);
        let line = lines.next()?.rsplit_once(' ')?.0.to_owned();
        let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()));
        let headers: BTreeMap<_, _> = lines.map_while(header).collect();
        let mut body = vec![0; headers.get("content-length")?.parse().ok()?];
        reader.read_exact(&mut body).ok()?;
        Some(Self { line, headers, body: String::from_utf8(body).ok()? })
    }
}

/// An HTTP server that keeps the requests which it accepts. Its answers repeat the request, secrets and all, unless it
/// is told what to say.
pub struct Recorder {
    pub address: String,
    pub status: Arc<AtomicU16>,
    requests: Arc<Mutex<Vec<Request>>>,
    says: Arc<Mutex<Option<&'static str>>>,
}

impl Recorder {
    pub fn start() -> Self {
        let (status, requests) = (Arc::new(AtomicU16::new(200)), Arc::<Mutex<Vec<_>>>::default());
        let (answer, kept) = (status.clone(), requests.clone());
        let says = Arc::<Mutex<Option<&str>>>::default();
        let told = says.clone();
        let address = listen(move |mut stream| {
            let Some(request) = Request::read(&stream) else { return };
            let (status, echo) = (answer.load(Ordering::SeqCst), format!("{} {:?}", request.line, request.headers));
            let echo = told.lock().unwrap().map_or(echo, str::to_owned);
            if status == 200 {
                kept.lock().unwrap().push(request);
            }
            let head = format!("HTTP/1.1 {status} X\r\nlocation: /moved\r\nconnection: close");
            let _ = write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{echo}", echo.len());
        });
        Self { address, status, requests, says }
    }

    pub fn say(&self, body: &'static str) {
        *self.says.lock().unwrap() = Some(body);
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }

    pub fn last(&self) -> Request {
        self.requests().pop().unwrap()
    }

    /// What webhooks were told of one problem: its state, and the sender.
    pub fn told(&self, key: &str) -> Vec<(String, String)> {
        let notices = self.requests().into_iter().filter_map(|r| serde_json::from_str::<Value>(&r.body).ok());
        let of = |notice: Value| {
            let issue = notice["troubles"].as_array()?.iter().find(|t| t["key"] == key)?;
            Some((issue["state"].as_str()?.to_owned(), notice["sender"].as_str()?.to_owned()))
        };
        notices.filter_map(of).collect()
    }
}

/// aiosmtpd, with a certificate in `cert.pem` of its folder.
pub struct MailServer {
    _running: Running,
    ports: Value,
    folder: PathBuf,
}

impl MailServer {
    pub fn start(folder: &Path) -> Option<Self> {
        let mut python = python()?;
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(folder.join("cert.pem"), made.cert.pem()).unwrap();
        std::fs::write(folder.join("key.pem"), made.signing_key.serialize_pem()).unwrap();
        python.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/notices/mail_server.py")).arg(folder);
        let (_running, ports) = start(python);
        Some(Self { _running, ports, folder: folder.to_owned() })
    }

    pub fn address(&self, tls: &str) -> String {
        format!("127.0.0.1:{}", self.ports[tls])
    }

    pub fn mails(&self) -> Vec<Value> {
        let all = std::fs::read_to_string(self.folder.join("mails")).unwrap_or_default();
        all.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// A real ntfy server that lets only one token in.
pub struct Ntfy {
    _running: Running,
    socket: PathBuf,
    pub address: String,
    pub token: String,
}

impl Ntfy {
    pub fn start(folder: &Path) -> Option<Self> {
        if Command::new("ntfy").arg("--help").output().is_err() {
            zoneward_support::skip("ntfy is not installed");
            return None;
        }
        // It cannot say which port it was given, so it listens on a socket behind a relay.
        let (config, socket) = (folder.join("ntfy.yml"), folder.join("ntfy.sock"));
        let settings = format!("listen-http: '-'\nlisten-unix: {socket:?}\nauth-default-access: deny-all\nauth-file: ");
        std::fs::write(&config, format!("{settings}{:?}\n", folder.join("users.db"))).unwrap();
        let ntfy = |what: &str, args: &[&str]| {
            let mut c = Command::new("ntfy");
            c.args([what, "--config"]).arg(&config).args(args).env("NTFY_PASSWORD", "unused");
            c
        };
        let _running = Running(ntfy("serve", &[]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        until("ntfy listens", || UnixStream::connect(&socket).ok());
        first_line(&mut ntfy("user", &["add", "--role=admin", "ann"])).0.wait().unwrap();
        let said = text(&ntfy("token", &["add", "ann"]).output().unwrap());
        let token = said.split_whitespace().find(|word| word.starts_with("tk_")).unwrap_or_else(|| panic!("{said}"));
        let behind = socket.clone();
        let address = listen(move |client| {
            let server = UnixStream::connect(&behind).unwrap();
            std::thread::scope(|scope| {
                scope.spawn(|| std::io::copy(&mut &server, &mut &client));
                let _ = std::io::copy(&mut &client, &mut &server);
                let _ = server.shutdown(Shutdown::Both);
            });
        });
        Some(Self { _running, socket, address, token: token.to_owned() })
    }

    /// The messages that a subscriber gets.
    pub fn messages(&self, topic: &str) -> Vec<Value> {
        let (mut stream, mut answer) = (UnixStream::connect(&self.socket).unwrap(), String::new());
        write!(stream, "GET /{topic}/json?poll=1 HTTP/1.0\r\nauthorization: Bearer {}\r\n\r\n", self.token).unwrap();
        stream.read_to_string(&mut answer).unwrap();
        answer.split_once("\r\n\r\n").unwrap().1.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}
