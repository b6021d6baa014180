//! File events in a running daemon.

use std::fs;
use std::process::Command;

use super::{MISSED, silent_file};
use crate::support::{Bench, Disk, daemon, freeze, furnish, settled, start, text, thaw, until, until_or_tell};

fn stored(b: &Bench, name: &str) -> String {
    String::from_utf8(b.run(&["cat", "latest", &b.arg(name)]).stdout).unwrap()
}

/// Writes a file, and waits until a backup or a moment has it.
#[track_caller]
fn save(b: &Bench, name: &str, content: &str) {
    b.write(name, content);
    until_or_tell(content, || (stored(b, name) == content).then_some(()), || text(&b.run(&["status"])));
}

fn add_continuous(b: &Bench) {
    b.init();
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup"]);
}

#[ignore = "slow"]
#[test]
fn a_schedule_relies_on_events_for_a_large_folder_and_a_typed_backup_reports_what_they_missed() {
    let b = Bench::of_many_files();
    (0..50_000).for_each(|number| b.write(&format!("src/{number}"), ""));
    let silent = silent_file(&b, "silent");
    settled(&silent);
    b.init_and_back_up();
    let _up = daemon(&b);
    b.expect(0, &["backup"]);
    fs::write(silent, "new").unwrap();
    b.write("src/7", "heard");
    b.expect(0, &["schedule", "set", "often", "--cron", "* * * * *"]);
    until("the scheduled backup", || {
        std::thread::sleep(std::time::Duration::from_secs(1));
        (stored(&b, "src/7") == "heard").then_some(())
    });
    b.expect(0, &["schedule", "remove", "often"]);
    assert_eq!(stored(&b, "src/silent"), "old");
    b.says(0, &["backup"], &format!("{MISSED}1 (silent)"));
    assert_eq!(stored(&b, "src/silent"), "new");
}

#[ignore = "slow"]
#[test]
fn a_follower_survives_an_overflow_and_lets_its_disk_go() {
    let b = Bench::new();
    let Some(disk) = Disk::small(&b.path("src"), "8m") else { return };
    furnish(&b.path("src"), &["inner"]);
    // The scan opens a file that may be a database.
    let busy = ["src/inner/db", "src/inner/db-shm"].map(|name| b.path(name));
    busy.iter().for_each(|file| fs::write(file, "").unwrap());
    add_continuous(&b);
    let up = daemon(&b);
    save(&b, "src/inner/db", "followed");
    freeze(&up);
    let queue: usize = fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap().trim().parse().unwrap();
    busy.iter().cycle().take(queue).for_each(|file| fs::write(file, "").unwrap());
    fs::create_dir(b.path("src/unheard")).unwrap();
    thaw(&up);
    save(&b, "src/unheard/note", "after the overflow");
    save(&b, "src/unheard/note", "watched again");
    until("the disk is free", || {
        Command::new("umount").arg(disk.path()).output().unwrap().status.success().then_some(())
    });
}

#[test]
fn with_too_few_watches_the_status_says_how_to_get_more() {
    let b = Bench::new();
    furnish(&b.path("src"), &["a", "b", "c", "d", "e", "f"]);
    // A namespace of users has a limit of its own. The seven folders would fit it, but leave nothing for others.
    let limited = |command: Command| {
        let mut inside = Command::new("unshare");
        inside.args(["-Ur", "sh", "-c", "echo 8 > /proc/sys/user/max_inotify_watches && exec \"$@\"", "sh"]);
        inside.arg(command.get_program()).args(command.get_args());
        inside.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        inside
    };
    if !limited(Command::new("true")).output().is_ok_and(|done| done.status.success()) {
        return zoneward_support::skip(format_args!("this user or machine cannot make a namespace of users"));
    }
    add_continuous(&b);
    let _up = start(limited(b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"])));
    let status = || text(&b.run(&["status"]));
    until_or_tell("the advice", || status().contains("sysctl fs.inotify.max_user_watches=16").then_some(()), status);
}
