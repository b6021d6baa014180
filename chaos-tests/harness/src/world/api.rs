//! The REST API of a host. It listens on that host alone, so the host's agent passes connections on.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::Host;
use crate::util::{items, lock, pause};

/// Longer than the pause between two keep-alives of `/events`.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The process that keeps a host's namespaces. `local` is the daemon's socket in its home.
/// `drops` plants a bug: some changes become reads, which answer 200.
pub fn agent(socket: &Path, local: &Path, drops: bool) -> Result<()> {
    let listener = UnixListener::bind(socket)?;
    println!("ready");
    for (n, client) in listener.incoming().enumerate() {
        let (client, local) = (client?, local.to_owned());
        // The client sees each failure as a closed connection.
        std::thread::spawn(move || {
            let mut start = [0; 10];
            (&client).read_exact(&mut start)?;
            let daemon: socket2::Socket = match &start {
                b"GET /local" => OwnedFd::from(UnixStream::connect(local)?).into(),
                _ => TcpStream::connect("127.0.0.1:7440")?.into(),
            };
            // The request leaves in two writes. Only TCP has this option.
            let _ = daemon.set_tcp_nodelay(true);
            if drops && n % 7 == 0 && start.starts_with(b"PUT") {
                start[..3].copy_from_slice(b"GET");
            }
            (&daemon).write_all(&start)?;
            std::thread::scope(|scope| {
                scope.spawn(|| pass(&client, &daemon).and(daemon.shutdown(Shutdown::Both)));
                pass(&daemon, &client).and(client.shutdown(Shutdown::Both))
            })
        });
    }
    Ok(())
}

fn pass(mut from: impl Read, mut to: impl Write) -> std::io::Result<()> {
    let mut bytes = [0; 16384];
    while let n @ 1.. = from.read(&mut bytes)? {
        to.write_all(&bytes[..n])?;
    }
    Ok(())
}

pub struct Reply {
    pub status: u16,
    headers: BTreeMap<String, String>,
    pub body: BufReader<UnixStream>,
}

impl Reply {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    pub fn revision(&self) -> Result<u64> {
        self.header("x-zoneward-revision").parse().context("the answer has no revision")
    }

    pub fn text(&mut self) -> Result<String> {
        let mut bytes = vec![0; self.header("content-length").parse().unwrap_or(0)];
        self.body.read_exact(&mut bytes)?;
        if self.header("transfer-encoding") == "chunked" {
            while self.read_chunk(&mut bytes)? > 0 {}
        }
        Ok(String::from_utf8(bytes)?)
    }

    /// Appends the next chunk, and returns its length.
    fn read_chunk(&mut self, bytes: &mut Vec<u8>) -> Result<u64> {
        let mut line = String::new();
        self.body.read_line(&mut line)?;
        let len = u64::from_str_radix(line.trim_end(), 16).context("the answer was cut")?;
        self.body.by_ref().take(len).read_to_end(bytes)?;
        self.body.read_line(&mut line)?;
        Ok(len)
    }

    /// The body of a success.
    pub fn json(&mut self) -> Result<Value> {
        let text = self.text()?;
        ensure!(self.status < 300, "status {}: {text}", self.status);
        Ok(serde_json::from_str(&text)?)
    }
}

impl Host {
    /// A `path` without a leading slash lies below `/api/v1`. Each of the `headers` ends with CR LF.
    pub fn request(&self, method: &str, path: &str, headers: &str, body: &str) -> Result<Reply> {
        let root = if path.starts_with('/') { "" } else { "/api/v1/" };
        let token = lock(&self.world.token).clone();
        let request = format!(
            "{method} {root}{path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n{headers}\r\n{body}",
            body.len()
        );
        for _ in 0..20 {
            match self.exchange(&request)? {
                reply if reply.status == 429 => pause(0.1),
                reply => return Ok(reply),
            }
        }
        self.exchange(&request)
    }

    fn exchange(&self, request: &str) -> Result<Reply> {
        ensure!(self.is_up(), "{} is not up", self.name);
        let mut stream = UnixStream::connect(self.path("api"))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        stream.write_all(request.as_bytes())?;
        let mut body = BufReader::new(stream);
        let mut lines = body.by_ref().lines();
        let mut next = || anyhow::Ok(lines.next().context("the connection was closed")??);
        let status = next()?.split(' ').nth(1).context("no status")?.parse()?;
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = next()?.split_once(": ") {
            headers.insert(name.to_ascii_lowercase(), value.to_owned());
        }
        Ok(Reply { status, headers, body })
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        self.request("GET", path, "", "")?.json()
    }

    /// The replicated state, as the command line gets it. Plain JSON can be read at every feature level.
    pub fn zone_state(&self) -> Result<Value> {
        self.get(&format!("/local/state?level={}", u32::MAX))
    }

    pub fn list(&self, of: &str) -> Result<Vec<Value>> {
        let (mut all, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = self.get(&format!("{of}?limit=1000{cursor}"))?;
            all.extend_from_slice(items(&page["items"]));
            let Some(next) = page["next"].as_str() else { return Ok(all) };
            cursor = format!("&cursor={next}");
        }
    }

    pub fn leads(&self) -> bool {
        let id = self.state().greeting.as_ref().map(|greeting| greeting["node"].clone());
        id.is_some_and(|id| self.get("zone").is_ok_and(|zone| zone["leader"] == id))
    }

    /// Whether it runs a step of one of these kinds.
    pub fn works_on(&self, kinds: &[&str]) -> bool {
        let metrics = self.request("GET", "/metrics", "", "").and_then(|mut reply| reply.text()).unwrap_or_default();
        let mut running =
            metrics.lines().filter(|line| line.starts_with("zoneward_task_running") && !line.ends_with(" 0"));
        running.any(|line| kinds.iter().any(|kind| line.contains(&format!("\"{kind}\""))))
    }
}
