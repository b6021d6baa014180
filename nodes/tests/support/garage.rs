//! A real S3 server, and `curl` as its client.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};

use serde_json::{Value, json};

use super::{Running, take_seat, text, until, write_credentials};

pub fn has_garage() -> bool {
    let is_there = ["garage", "rclone"].iter().all(|name| Command::new(name).arg("--version").output().is_ok());
    if !is_there {
        zoneward_support::skip("garage or rclone is not installed");
    }
    is_there
}

/// For a server that cannot tell its port. Each has a loopback address of its own, so no other test takes the port.
pub fn free_address() -> String {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let host = |n: u8| format!("127.77.{}.{n}", std::process::id() % 250);
    // The port is found on another address: a child of this process may keep that socket open for a moment.
    let port = TcpListener::bind((host(254), 0)).unwrap().local_addr().unwrap().port();
    format!("{}:{port}", host(NEXT.fetch_add(1, Ordering::Relaxed)))
}

/// The bucket `photos` of a server.
pub struct S3 {
    pub address: String,
    login: String,
}

impl S3 {
    pub fn new(address: &str, credentials: &Path) -> Self {
        let keys: Value = serde_json::from_slice(&fs::read(credentials).unwrap()).unwrap();
        Self {
            address: address.into(),
            login: ["access_key_id", "secret_access_key"].map(|name| keys[name].as_str().unwrap()).join(":"),
        }
    }

    /// The key is encoded as in a URL, and may have the ranges of `curl`.
    pub fn ask(&self, key: &str, more: &[&str]) -> Option<Vec<u8>> {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--noproxy", "*", "--path-as-is", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", &self.login]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .args(more)
            .arg(format!("http://{}/photos/{key}", self.address));
        Some(curl.output().unwrap()).filter(|done| done.status.success()).map(|done| done.stdout)
    }

    /// `@PATH` sends a file.
    #[track_caller]
    pub fn put(&self, key: &str, content: &str) {
        assert!(self.ask(key, &["-X", "PUT", "--data-binary", content]).is_some(), "{key}");
    }

    /// Stores an object under a key of the client's own. Debian's `curl` signs the headers for that in the wrong order.
    pub fn put_unreadable(&self, key: &str) {
        let (id, secret) = self.login.split_once(':').unwrap();
        let line = format!(
            "copyto /etc/os-release :s3:photos/{key} --copy-links --no-check-dest --s3-no-check-bucket --s3-provider Other \
             --s3-endpoint http://{} --s3-access-key-id {id} --s3-secret-access-key {secret} \
             --s3-sse-customer-algorithm AES256 --s3-sse-customer-key {secret:.32}",
            self.address
        );
        let done = Command::new("rclone").args(line.split(' ')).env_remove("AWS_CA_BUNDLE").output().unwrap();
        assert!(done.status.success(), "{}", text(&done));
    }

    pub fn get(&self, key: &str) -> Option<String> {
        self.ask(key, &[]).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    pub fn delete(&self, key: &str) {
        self.ask(key, &["-X", "DELETE"]).unwrap();
    }
}

pub struct Garage {
    pub bucket: S3,
    pub server: Running,
}

impl Garage {
    /// One server in a folder. The keys are in its file `keys.json`.
    pub fn start(dir: &Path) -> Option<Self> {
        has_garage().then(take_seat)?;
        let (rpc, api, secret) = (free_address(), free_address(), "5".repeat(64));
        let settings = format!(
            "metadata_dir = 'meta'\ndata_dir = 'data'\ndb_engine = 'sqlite'\nreplication_factor = 1\nrpc_bind_addr = '{rpc}'\n\
             rpc_public_addr = '{rpc}'\nrpc_secret = '{secret}'\n[s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '{api}'\n"
        );
        fs::write(dir.join("garage.toml"), settings).unwrap();
        let garage = |line: &str| {
            let mut command = Command::new("garage");
            command.current_dir(dir).args(["-c", "garage.toml"]).args(line.split(' '));
            command
        };
        let server = Running(garage("server").stderr(Stdio::null()).spawn().unwrap());
        until("garage answers", || garage("status").output().unwrap().status.success().then_some(()));
        let (node, id) = (text(&garage("node id -q").output().unwrap()), format!("GK{}", "1".repeat(24)));
        for line in [
            &format!("layout assign {node:.16} -z here -c 1G"),
            "layout apply --version 1",
            "bucket create photos",
            &format!("key import --yes {id} {secret}"),
            &format!("bucket allow --read --write photos --key {id}"),
        ] {
            let done = garage(line).output().unwrap();
            assert!(done.status.success(), "{line}: {}", text(&done));
        }
        write_credentials(&dir.join("keys.json"), &json!({"access_key_id": id, "secret_access_key": secret}));
        Some(Self { bucket: S3::new(&api, &dir.join("keys.json")), server })
    }
}
