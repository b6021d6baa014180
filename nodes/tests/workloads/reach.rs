//! Other computers, cloud drives, deliveries and old backups, with real Samba, OpenSSH, rclone, restic and the others.
//! The steps are in `reach/`.

use std::io::Write;

use crate::shell::Shell;

/// Runs a function of a script in namespaces of its own, so that it meets no server of this machine and leaves none.
#[track_caller]
fn run(script: &str, needs: &str, call: &str) {
    let sh = Shell::new(None);
    if !sh.succeeds(&format!("[ $(id -u) = 0 ]; type ip jq python3 {needs}")) {
        return zoneward_support::skip(format!("it needs root, ip, jq, python3 {needs}"));
    }
    let script = format!("{}/tests/workloads/reach/{script}.sh", env!("CARGO_MANIFEST_DIR"));
    let told =
        sh.types(&format!(r#"unshare --net --pid --kill-child --mount-proc bash -c '. "$0"; {call}' '{script}'"#));
    // `print!` would be shown only after a failure.
    told.lines()
        .filter(|line| line.starts_with("figure: "))
        .for_each(|line| writeln!(std::io::stderr().lock(), "\n{line}").unwrap());
}

macro_rules! scripted {
    ($($module:ident in $script:literal with $needs:literal after $first:literal { $($name:ident,)* })*) => {$(
        mod $module {$(
            #[test]
            fn $name() {
                super::run($script, $needs, concat!($first, "; ", stringify!($name)));
            }
        )*}
    )*};
}

scripted! {
    smb in "computers" with "smbd smbpasswd setfattr" after "kind=smb" {
        an_awkward_tree_comes_back_equal,
        a_first_backup_goes_on_across_five_sleeps,
        a_server_that_freezes_in_a_listing_or_a_file_costs_nothing,
        a_daemon_knocks_and_begins_when_it_is_answered,
        a_cut_backup_deletes_nothing_and_the_next_one_does_its_rest,
        corrupted_files_come_back_as_a_folder,
        unchanged_files_from_before_the_upgrade_are_judged_by_their_content,
        a_share_that_wants_encryption_gets_it,
        a_second_client_holds_locks_renames_and_saves_files,
        a_wrong_login_is_refused_and_a_trial_names_no_file,
        the_console_adds_one_and_a_member_finds_their_files,
    }
    sftp in "computers" with "sshd ssh ssh-keygen setpriv" after "kind=sftp" {
        an_awkward_tree_comes_back_equal,
        a_first_backup_goes_on_across_five_sleeps,
        a_server_that_freezes_in_a_listing_or_a_file_costs_nothing,
        a_cut_backup_deletes_nothing_and_the_next_one_does_its_rest,
        a_file_that_is_held_locked_and_replaced_meanwhile_comes_whole,
        a_file_that_is_saved_while_it_is_read_is_named,
        unchanged_files_from_before_the_upgrade_are_judged_by_their_content,
        the_console_adds_one_and_a_member_finds_their_files,
    }
    first_smb in "first_contact" with "smbd smbpasswd avahi-daemon nft" after "kind=smb" {
        a_local_name_is_found_without_a_resolver,
        the_first_command_says_what_is_in_the_way,
        an_old_server_and_a_barred_account_are_named,
        files_are_encrypted_where_the_server_can_and_else_it_is_said,
        a_server_that_has_stopped_encrypting_is_refused,
        a_recovery_kit_on_the_share_is_left_out,
        the_log_of_an_excluded_database_on_the_share_is_left_out,
        a_server_with_few_credits_gives_all_files,
        what_a_share_hides_keeps_its_last_version,
        half_an_emoji_in_a_name_costs_no_other_file,
    }
    first_sftp in "first_contact" with "sshd ssh ssh-keygen setpriv avahi-daemon nft" after "kind=sftp" {
        a_local_name_is_found_without_a_resolver,
        the_first_command_says_what_is_in_the_way,
    }
    rclone in "drives" with "rclone apache2 pgrep" after "serve_drive" {
        unchanged_files_from_before_the_upgrade_are_judged_by_their_content,
        a_drive_is_a_target_also_after_a_fire,
        a_killed_rclone_and_a_failing_drive_cost_no_copy,
        a_drive_is_a_source_and_what_cannot_be_fetched_is_not_gone,
        failures_that_rclone_passes_over_are_named,
    }
    smb_to_share in "computers" with "smbd smbclient setfacl bsdtar" after "kind=smb" {
        a_restore_is_served_by_a_share_and_has_no_1970,
    }
    sftp_to_share in "computers" with "smbd smbclient setfacl bsdtar sshd" after "kind=sftp" {
        a_restore_is_served_by_a_share_and_has_no_1970,
    }
    rclone_to_share in "drives" with "smbd smbclient setfacl bsdtar rclone apache2" after "serve_drive" {
        a_restore_is_served_by_a_share_and_has_no_1970,
    }
    smb_wakings in "wakings" with "smbd smbpasswd" after "kind=smb" {
        documents_go_first_and_a_large_file_goes_on_where_it_was_cut,
        a_file_that_always_changes_is_never_stitched_and_becomes_an_issue,
        a_full_home_keeps_what_fits,
        programs_folders_are_listed_again_only_before_the_end,
        a_container_is_read_again_and_never_resumed,
        a_usual_profile_ends_with_0_and_old_patterns_are_an_issue,
    }
    sftp_wakings in "wakings" with "sshd ssh ssh-keygen setpriv" after "kind=sftp" {
        documents_go_first_and_a_large_file_goes_on_where_it_was_cut,
        a_container_is_read_again_and_never_resumed,
        a_resumed_file_that_may_be_a_container_is_named,
    }
    rclone_wakings in "wakings" with "rclone apache2" after "kind=rclone" {
        documents_go_first_and_a_large_file_goes_on_where_it_was_cut,
        a_file_that_is_longer_than_listed_comes_whole_across_a_break,
    }
    google in "google" with "rclone openssl" after "serve_google" {
        each_file_comes_as_it_is_given_and_only_once,
        a_shortcut_is_followed_unless_it_leads_in_a_circle,
        a_full_drive_says_so_and_our_advice_frees_its_space,
        a_listing_that_lags_is_no_damage_and_a_lost_copy_is,
    }
    on_google in "hosted_drives" with "rclone openssl" after "serve_google" {
        a_zone_lives_through_a_disaster,
        a_refused_zone_leaves_nothing_on_the_drive,
    }
    on_onedrive in "hosted_drives" with "rclone openssl" after "serve_onedrive" {
        a_zone_lives_through_a_disaster,
    }
    import in "imports" with "restic borg rsnapshot fusermount3 setfacl" after "true" {
        the_backups_of_restic_keep_their_dates,
        the_backups_of_borg_keep_their_dates,
        the_backups_of_borg_keep_their_acls,
        the_backups_of_rsnapshot_keep_their_dates,
        an_import_goes_on_after_a_cut_and_fills_nothing_from_another_date,
        each_series_of_restic_is_kept,
        each_series_of_borg_is_kept,
        no_date_gets_the_files_of_another_while_rsnapshot_runs,
    }
    recipe in "recipes" with "restic rclone garage mbsync dovecot wg wireguard-go" after "true" {
        a_whole_windows_through_restic,
        the_photos_of_a_phone,
        mail,
        two_houses,
        a_bucket_as_a_network_drive,
    }
}
