//! The conformance suite against S3 servers that people run at home. `None`: the server is not installed.

use http::Method;
use rustix::process::Signal;
use zoneward_base::ids::TargetId;
use zoneward_support::s3_server::{BUCKET, KEY_ID, SECRET};

use super::{S3Target, credentials, url_at};
use crate::adapters::s3::client::{S3Client, S3Request};
use crate::conformance::program::Program;
use crate::conformance::{self, CheckResult};
use crate::marker::ExistingTargetPolicy;
use crate::server::tests::held;
use crate::transfer::net::{RetryPolicy, wait};

fn results(server: &Program) -> Vec<CheckResult> {
    let (url, keys) = (url_at(server.port), credentials());
    let client = S3Client::new(&url, Some(&keys)).unwrap();
    let make_bucket = async move { client.ask(S3Request::new(Method::PUT, None, String::new())).await };
    wait(RetryPolicy::Long, make_bucket).unwrap().expect(BUCKET);
    S3Target::create(&url, TargetId::random(), ExistingTargetPolicy::Refuse, Some(&keys)).unwrap();
    conformance::run(&|| Box::new(S3Target::open(&url, None, Some(&keys)).unwrap()))
}

pub(crate) fn over_rclone() -> Option<Vec<CheckResult>> {
    let server = Program::rclone("s3", |command, _| {
        command.args(["--auth-key", &format!("{KEY_ID},{SECRET}")]);
    })?;
    Some(results(&server))
}

pub(crate) fn over_seaweedfs() -> Option<Vec<CheckResult>> {
    let options = "master.port master.port.grpc volume.port volume.port.grpc filer.port filer.port.grpc s3.port.grpc";
    let ports: Vec<_> = options.split(' ').map(|option| (option, held(0))).collect();
    let mut server = Program::start("weed", |command, _, port| {
        command.env("AWS_ACCESS_KEY_ID", KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET);
        command.args(["server", "-dir=files", "-ip=127.0.0.1", "-master.peers=none", "-master.telemetry=false"]);
        command.args(["-master.volumeSizeLimitMB=256", "-volume.max=50", "-volume.minFreeSpace=0"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        command.args(["-s3", "-s3.port.iceberg=0", &format!("-s3.port={port}")]);
        command.args(ports.iter().map(|(option, kept)| format!("-{option}={}", kept.local_addr().unwrap().port())));
    })?;
    // An orderly end waits for clients to leave.
    server.stop = Signal::KILL;
    let results = results(&server);
    // No option moves these sockets into its folder.
    for (option, kept) in ports.iter().filter(|(option, _)| option.ends_with("grpc")) {
        let (name, port) = (option.replace(".port.", "-"), kept.local_addr().unwrap().port());
        let _ = std::fs::remove_file(format!("/tmp/seaweedfs-{name}-{port}.sock"));
    }
    Some(results)
}
