//! Disks and machines, with real QEMU and libvirt. Most steps are in `images.sh`.

use serde_json::{Value, json};

use crate::schema::Schemas;
use crate::shell::Shell;
use crate::support::{json_lines, rest, start, text, until};

const NEEDED: &str = "qemu-system-x86_64 qemu-img qemu-storage-daemon sfdisk debugfs python3 pgrep";

fn shell(more: &str) -> Option<Shell> {
    let sh = Shell::new(None);
    if !sh.succeeds(&format!("[ $(id -u) = 0 -a -e /dev/fuse -a -e /dev/loop-control ]; type {NEEDED} {more}")) {
        zoneward_support::skip(format!("it needs root, FUSE, loop devices, {NEEDED} {more}"));
        return None;
    }
    Some(sh)
}

/// Runs lines in namespaces of their own, with the functions of `images.sh`.
#[track_caller]
fn apart(sh: &Shell, lines: &str) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/workloads/images.sh");
    sh.types(&format!(r#"unshare --net --pid --kill-child --mount-proc bash -c '. "$0"; {lines}' '{script}'"#));
}

macro_rules! scripted {
    ($($name:ident $($needs:literal)?,)*) => {$(
        #[test]
        fn $name() {
            let Some(sh) = shell(concat!($($needs)?)) else { return };
            apart(&sh, concat!("rm -r zone target; zoneward -q init --target target; ", stringify!($name)));
        }
    )*};
}

scripted! {
    a_disk_comes_back_without_its_free_space,
    a_disk_that_does_not_fit_or_is_in_use_is_refused,
    a_file_that_only_the_journal_knows_is_stored_and_found,
    the_free_space_of_other_file_systems_is_left_out "partclone.xfs mkfs.xfs mkfs.btrfs mkfs.ntfs mkfs.vfat mcopy",
    files_of_any_name_come_out_of_an_image,
    files_of_any_name_come_out_of_ntfs "mkfs.ntfs ntfs-3g",
    no_parser_of_a_disk_is_root "partclone.xfs mkfs.xfs mkfs.btrfs mkfs.ntfs",
    a_table_of_too_many_partitions_starts_no_program_for_each,
    root_opens_no_base_that_the_owner_of_an_image_cannot_read,
    a_served_disk_keeps_its_writes_and_holds_a_prune_off,
    a_bitmap_is_used_only_while_it_can_be_trusted,
    a_wiped_device_leaves_no_bitmap,
    random_writes_and_discards_give_exact_images,
    a_disk_that_another_machine_may_write_is_read_whole,
    the_thirtieth_backup_finds_a_bitmap_that_missed_a_change,
    a_guest_goes_on_whatever_happens_to_its_backup,
    disks_with_an_io_thread_are_exact_and_their_machine_goes_on,
    a_smaller_disk_takes_the_partitions_that_fit,
    a_dying_disk_is_stored_on_request,
    a_drill_fails_unless_the_machine_boots,
    a_machine_of_libvirt_comes_back_as_a_new_one "libvirtd virsh",
    a_backup_under_libvirt_starts_few_programs "libvirtd virsh",
    a_backup_under_libvirt_outlasts_its_virsh_and_leaves_none "libvirtd virsh",
}

#[test]
fn the_rescue_script_and_the_guides_bring_both_kinds_back() {
    let Some(sh) = shell("") else { return };
    apart(&sh, "disk_and_machine; used new 48M");
    if sh.rescues("disk:/system", "DISK=$PWD/new") {
        sh.types(
            r#"e2fsck -fn 'new?offset=2097152'; debugfs -R 'cat photo' 'new?offset=2097152' | cmp - files/photo
            cd rescued/vm:/web; eval "$(grep '^    ' RESTORE.txt)"; qemu-img compare -F raw vda.qcow2 ../../../vda"#,
        );
    }
}

#[test]
fn json_and_rest_cover_both_kinds() {
    let Some(sh) = shell("") else { return };
    apart(&sh, "disk_and_machine");
    let (mut schemas, mut faults, etc) = (Schemas::read(), Vec::new(), "disk://system/disk.raw/2/etc");
    let (list, restore) = (format!("ls latest:{etc}"), format!("restore latest:{etc} --to out"));
    for line in ["status", "check --drill", "status", &list, &restore, "restore latest:vm://web/vda.raw --into copy"] {
        let done = sh.run(&Vec::from_iter(["--json"].into_iter().chain(line.split(' '))));
        assert!(done.status.success(), "{line}: {}", text(&done));
        faults.extend(schemas.check(&json_lines(&done)));
    }
    schemas.keep();
    assert!(faults.is_empty(), "{faults:#?}");

    let token = sh.json(&["token", "create", "--label", "t", "--scope", "admin", "--setup"])["token"].clone();
    let (_daemon, up) =
        start(sh.script("TMPDIR=$PWD/tmp exec unshare -m zoneward --json up --listen 127.0.0.1:0 --api 127.0.0.1:0"));
    let ask = |request: &str, body: &str| rest(up["api"].as_str().unwrap(), token.as_str().unwrap(), request, body);
    let add = |body: Value| ask("POST /api/v1/sources", &body.to_string()).0;
    assert_eq!(add(json!({"path": "disk://other", "from": "copy"})), 422);
    assert_eq!(add(json!({"path": "disk://other", "from": sh.arg("copy")})), 201);
    sh.says(4, &["backup", "disk://other"], "has not been allowed on");
    let sources = ask("GET /api/v1/sources", "").1;
    assert!(
        [r#""kind":"disk""#, r#""kind":"vm""#, r#""passed":true"#].iter().all(|part| sources.contains(part)),
        "{sources}"
    );
    let page = |more: &str| {
        until("a folder", || {
            let page: Value =
                serde_json::from_str(&ask(&format!("GET /api/v1/files?at={etc}&limit=1{more}"), "").1).unwrap();
            page["reading"].is_null().then_some(page)
        })
    };
    assert_eq!(page("")["next"], format!("{etc}/empty"));
    assert_eq!(page(&format!("&cursor={etc}/empty"))["items"][0]["path"], format!("{etc}/hosts"));
    let download = |name: &str| ask(&format!("GET /api/v1/files/content?of={etc}/{name}"), "");
    assert_eq!(download("hosts"), (200, "web\n".into()));
    assert_eq!((download("empty").0, download("none").0), (422, 404));
}
