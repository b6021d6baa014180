//! `target balance` and `target prove`. One server stands for both friends' here.

use crate::support::{Bench, daemon, flip, largest_sector, noise, target_server};

#[test]
fn a_proof_tells_right_wrong_and_silent_apart_and_the_balance_shows_both_sides() {
    let b = Bench::with_zone();
    let (server, url, _) = target_server(&b);
    b.expect(0, &["target", "add", &url, "--name", "bob", "--credentials-file", "credentials"]);
    b.write("src/film", noise(1, 24 << 20));
    b.expect(0, &["backup", "src"]);
    let balance = || b.json(&["target", "balance"])["targets"][0].clone();
    assert!(balance()["given_bytes"].is_null() && balance()["proof"] == "none");
    b.says(1, &["target", "set", "bob", "--in-return", "eve", "--data", "server"], "no account eve");
    b.expect(0, &["target", "set", "bob", "--in-return", "ann", "--data", "server"]);
    b.expect(0, &["target", "set", "bob", "--quota", "1GiB"]);
    assert_eq!(
        ["taken_bytes", "given_bytes", "give_bytes", "taken_quota"].map(|name| balance()[name].as_u64().unwrap() >> 20),
        [24, 24, 24, 1024]
    );

    let proves = |code, verdict: &str| {
        b.expect(code, &["target", "prove", "bob"]);
        assert_eq!(balance()["proof"], verdict);
    };
    proves(0, "right");
    flip(&largest_sector(&b.path("server")));
    (0..2).for_each(|_| proves(5, "wrong"));
    b.expect(0, &["backup"]);
    let running = daemon(&b);
    proves(0, "right");
    drop((running, server));
    proves(7, "silent");
}
