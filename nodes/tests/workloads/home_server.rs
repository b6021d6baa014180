//! The page "A home server", from nothing to the fire and back. `home_server.sh` has the steps.

use std::io::Write;

use zoneward_sectors::ids::SourceId;

use crate::servers::POSTGRES;

const NEEDED: &str = "busybox libvirtd virsh qemu-img garage curl jq python3";

#[test]
fn the_whole_server_runs_again_after_a_fire() {
    let Some(sh) = POSTGRES.shell() else { return };
    let has_docker = "docker info; docker compose version || command -v docker-compose";
    if !sh.succeeds(&format!("[ $(id -u) = 0 ]; {has_docker}; type {NEEDED}")) {
        return zoneward_support::skip(format!("it needs root, Docker with Compose, {NEEDED}"));
    }
    let told = sh.types(&format!(
        r#"export NAME=zwtest{:.8} BIN='{}'; tests='{}/tests/workloads'; . "$tests/docker.sh"
        trap 'remove; docker rmi $NAME; docker network prune -f --filter label=com.docker.compose.project=$NAME' EXIT
        rm -r zone target
        unshare --uts --pid --kill-child --mount-proc bash "$tests/home_server.sh" "#,
        SourceId::random().to_string(),
        sh.tools.as_ref().unwrap().display(),
        env!("CARGO_MANIFEST_DIR"),
    ));
    let count = told.lines().find(|line| line.starts_with("commands after the fire")).unwrap();
    // `print!` would be shown only after a failure.
    writeln!(std::io::stderr(), "\n{count}").unwrap();
}
