//! Mirrors of disks and machines on two nodes, with real QEMU and libvirt. The steps are in `standby.sh`.
//! `chaos-tests/system/standby.sh` has those that need a guest with an operating system.

use crate::shell::Shell;

const NEEDED: &str = "qemu-system-x86_64 qemu-img libvirtd virsh xfs_io mkfs.ext4 nsenter pgrep ip jq curl";

macro_rules! scripted {
    ($($name:ident $(needs $more:literal)?,)*) => {$(
        #[test]
        fn $name() {
            let sh = Shell::new(None);
            let needed = [NEEDED $(, $more)?].join(" ");
            if !sh.succeeds(&format!("[ $(id -u) = 0 -a -e /dev/loop-control ]; type {needed}")) {
                return zoneward_support::skip(format!("it needs root, loop devices, {needed}"));
            }
            let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/workloads/standby.sh");
            let name = stringify!($name);
            sh.types(&format!(r#"unshare --net --pid --kill-child --mount-proc bash -c '. "$0"; {name}' '{script}'"#));
        }
    )*};
}

scripted! {
    a_power_cut_at_any_call_of_an_update_leaves_one_checkpoint,
    a_power_cut_while_a_takeover_goes_back_leaves_one_checkpoint,
    kept_versions_outlast_a_prune_and_a_full_disk_and_need_no_target,
    a_damaged_undo_log_is_never_applied,
    writes_into_a_mirror_are_put_aside,
    a_disk_moves_and_comes_back_and_its_original_is_never_written,
    a_machine_without_libvirt_is_never_backed_up_from_its_old_disks,
    a_new_mirror_names_what_would_not_work,
    a_switch_tries_the_machine_before_it_stops_it needs "swtpm swtpm_setup",
    a_trial_opens_no_real_file_and_leaves_nothing_after_a_kill needs "swtpm swtpm_setup",
    the_old_definition_goes_last_and_takes_no_file_along needs "swtpm swtpm_setup",
    a_primary_that_was_only_cut_off_is_fenced_when_it_hears_of_the_takeover,
    a_primary_with_the_only_vote_waits_for_its_standby_after_a_boot,
    a_mirror_that_was_removed_from_afar_never_becomes_live,
}
