//! Secrets that are sealed to a TPM: the real `systemd-creds`, with a software TPM in the place of the chip.

use std::fs;
use std::process::Command;

use crate::support::{ANN, Bench, Terminal, admit_ann, as_ann, copy_all, exits, give, set_mode, start, text};

/// Starts the TPM for each call, because only the kernel's driver would free its sessions. It runs on a copy of the
/// chip, which would otherwise count each end as a power cut, and lock.
const WITH_TPM: &str = r#"#!/bin/sh
chip=$(dirname "$0")/chip
run=$(mktemp -d)
cp -r "$chip" "$run/chip" || exit 99
swtpm socket --tpm2 --tpmstate "dir=$run/chip" --flags not-need-init,startup-clear --daemon --pid "file=$run/pid" \
  --server "type=unixio,path=$run/s" --ctrl "type=unixio,path=$run/s.ctrl" >/dev/null 2>&1 </dev/null || exit 99
cp -n "$run"/chip/* "$chip"
PATH=${PATH#*:} systemd-creds --tpm2-device="swtpm:path=$run/s" "$@"
code=$?
kill "$(cat "$run/pid")"
rm -rf "$run"
exit $code
"#;

/// A machine with a TPM. `None` where the tools are missing.
fn machine() -> Option<Bench> {
    let mut b = Bench::new();
    fs::create_dir_all(b.path("tools/chip")).unwrap();
    b.write("script", WITH_TPM);
    // Another thread's child could still hold a file open that this process wrote, and it would not run.
    assert!(Command::new("cp").arg(b.path("script")).arg(b.path("tools/systemd-creds")).status().unwrap().success());
    set_mode(b.path("tools/systemd-creds"), 0o755);
    b.tools = Some(b.path("tools"));
    b.write("src/a", "a");
    // systemd loads the TPM libraries only when it needs them, so only a trial shows that they are there.
    let mut trial = Command::new(b.path("tools/systemd-creds"));
    trial.env("PATH", format!("{}:{}", b.arg("tools"), std::env::var("PATH").unwrap()));
    trial.args(["encrypt", "--with-key=tpm2", "--tpm2-pcrs=", "--name=trial"]).arg(b.path("src/a")).arg("-");
    if !trial.output().unwrap().status.success() {
        zoneward_support::skip("systemd-creds cannot use a software TPM: it needs swtpm and the libtss2 libraries");
        return None;
    }
    Some(b)
}

fn exchange_board(b: &Bench) {
    fs::remove_dir_all(b.path("tools/chip")).and_then(|()| fs::create_dir(b.path("tools/chip"))).unwrap();
}

fn secrets(b: &Bench) -> [Vec<u8>; 2] {
    ["zone-secret", "node-identity"].map(|name| fs::read(b.path("zone/secrets").join(name)).unwrap())
}

#[test]
#[ignore = "slow"]
fn a_sealed_disk_opens_only_in_its_machine_or_with_the_passphrase() {
    let Some(b) = machine() else { return };
    b.init();
    let (plain, told) = (secrets(&b), b.path("told"));
    b.expect(0, &["notify", "add", "command", "/bin/sh", "--", "-c", &format!("cat >>{}", told.display())]);
    b.expect(0, &["key", "seal"]);
    assert!(secrets(&b).iter().all(|file| file.starts_with(b"zwsealed")));
    b.says(0, &["status"], "sealed to this machine, but the recovery kit");
    b.expect(0, &["key", "rotate"]);
    let (up, _) = start(b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]));
    b.expect(0, &["backup", "src"]);
    b.restores("out", &[]);
    b.expect(4, &["key", "unseal"]);
    drop(up);
    // systemd does the same for `LoadCredentialEncrypted`.
    fs::create_dir(b.path("given")).unwrap();
    let mut open = Command::new(b.path("tools/systemd-creds"));
    open.args(["decrypt", "--name=zoneward-home", &b.arg("zone/secrets/machine-key"), &b.arg("given/zoneward-home")]);
    assert!(open.env("PATH", format!(":{}", std::env::var("PATH").unwrap())).status().unwrap().success());

    exchange_board(&b);
    exits(0, b.command(&["backup"]).env("CREDENTIALS_DIRECTORY", b.path("given")));
    fs::write(&told, "").unwrap();
    for args in [&["up", "--listen", "127.0.0.1:0", "--api", "off"][..], &["backup"], &["ls", "latest"]] {
        assert!(b.expect(1, args).contains("ZW-1116"), "{args:?}");
    }
    let notices = fs::read_to_string(&told).unwrap();
    assert!(notices.contains("ZW-1116") && notices.matches("zoneward.notice/1").count() == 1, "{notices}");
    exits(12, b.command(&["key", "unseal"]).env("ZONEWARD_PASSPHRASE", "wrong"));
    b.expect(0, &["key", "unseal"]);
    assert!(secrets(&b) == plain && b.status()["home_sealed"] == false);

    fs::remove_dir_all(b.path("tools/chip")).unwrap();
    b.says(1, &["key", "seal"], "ZW-1114");
    assert!(secrets(&b) == plain && !b.path("zone/secrets/machine-key").exists());
}

#[test]
#[ignore = "slow"]
fn sealing_and_unsealing_that_are_killed_at_any_call_lose_nothing() {
    let Some(b) = machine() else { return };
    b.init();
    let plain = secrets(&b);
    for command in ["seal", "unseal"] {
        let before = b.path(command);
        copy_all(&b.path("zone/secrets"), &before);
        let mut seen = std::collections::BTreeSet::new();
        let mut call = 0;
        loop {
            // The first calls only open the state directory.
            call += if seen.len() < 2 { 4 } else { 1 };
            fs::remove_dir_all(b.path("zone/secrets")).unwrap();
            copy_all(&before, &b.path("zone/secrets"));
            let cut = b.command(&["key", command]).env("ZONEWARD_FAULT", format!("{call}:kill")).output().unwrap();
            if cut.status.success() {
                break;
            }
            assert_eq!(cut.status.code(), None, "{}", text(&cut));
            let names = fs::read_dir(b.path("zone/secrets")).unwrap().map(|entry| entry.unwrap().file_name());
            let sealed = secrets(&b).map(|file| file.starts_with(b"zwsealed"));
            if seen.insert((names.collect::<std::collections::BTreeSet<_>>(), sealed)) {
                // The state directory works as it is, the command can be finished, and the owner's copy of the key is
                // right.
                b.expect(0, &["source", "ls"]);
                b.expect(0, &["key", "seal"]);
                fs::remove_file(b.path("zone/secrets/machine-key")).unwrap();
                b.expect(0, &["key", "unseal"]);
                assert!(secrets(&b) == plain, "{command}, call {call}");
            }
        }
        assert!(seen.iter().any(|(_, [one, other])| one != other), "{command} was never cut between the two files");
    }
}

#[test]
fn a_person_is_offered_the_seal_and_a_new_secret_stays_under_it() {
    let Some(b) = machine() else { return };
    b.init_and_back_up();
    let words = b.words();
    fs::remove_dir_all(b.path("zone")).unwrap();
    let mut recover = b.command(&["recover", "--target", "target", "--in-place"]);
    recover.env_remove("ZONEWARD_PASSPHRASE");
    let mut person = Terminal::start(recover);
    person.type_secret("24 words", &words);
    person.between("to its TPM", "[y/N]");
    person.type_line("y");
    assert_eq!(person.exit_code(), Some(0));
    // The first backup after a recovery makes a new secret.
    let before = secrets(&b);
    b.expect(0, &["backup"]);
    assert!(secrets(&b)[0] != before[0] && b.status()["home_sealed"] == true);
    b.restores("out", &[]);
}

/// Stands in for a `systemd-creds` that has polkit ask for a password: the real one needs a running systemd for that.
const WITH_POLKIT: &str = r#"#!/bin/sh
case " $* " in
  *" --version "*) exit 0 ;;
  *" --no-ask-password "*) echo "Interactive authentication required." >&2 ;;
  *) echo "asked for a password" >&2 ;;
esac
exit 1
"#;

#[test]
fn systemd_creds_asks_a_user_for_no_password() {
    let Some(b) = machine() else { return };
    let Some(()) = admit_ann(&b) else { return };
    give(&b.path(""), ANN);
    exits(0, &mut as_ann(&b, &["init", "--target", "target"]));
    let path = format!("{}:{}", b.arg("tools"), std::env::var("PATH").unwrap());
    let seal = || text(&as_ann(&b, &["key", "seal"]).env("PATH", &path).output().unwrap());
    // The installed version may not know the option. It gets no TPM here, so the state directory stays as it is.
    b.write("script", "#!/bin/sh\nPATH=${PATH#*:} exec systemd-creds --tpm2-device=\"$0.none\" \"$@\"\n");
    assert!(Command::new("cp").arg(b.path("script")).arg(b.path("tools/systemd-creds")).status().unwrap().success());
    let said = seal();
    assert!(said.contains("ZW-1114") && !said.contains("no-ask-password"), "{said}");
    b.write("script", WITH_POLKIT);
    assert!(Command::new("cp").arg(b.path("script")).arg(b.path("tools/systemd-creds")).status().unwrap().success());
    let said = seal();
    assert!(said.contains("ZW-1114") && said.contains("authentication required"), "{said}");
}

/// The real `systemd-creds`, with another key than the one that was asked for.
const WITH_OTHER_KEY: &str = r#"#!/bin/sh
PATH=${PATH#*:}
[ "$1" = decrypt ] || set -- "$@" --with-key=tpm2-absent
exec systemd-creds "$@"
"#;

#[test]
fn a_credential_that_needs_no_tpm_is_no_seal() {
    let Some(b) = machine() else { return };
    b.expect(0, &["init", "--target", "target"]);
    b.write("script", WITH_OTHER_KEY);
    assert!(Command::new("cp").arg(b.path("script")).arg(b.path("tools/systemd-creds")).status().unwrap().success());
    let path = format!("{}:{}", b.arg("tools"), std::env::var("PATH").unwrap());
    let said = text(&b.command(&["key", "seal"]).env("PATH", path).output().unwrap());
    assert!(said.contains("ZW-1114") && said.contains("decrypted without the TPM"), "{said}");
}
