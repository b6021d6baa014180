//! A command's fields may hold secrets, so the program's log of messages gets only its kind and its lease.

use super::Command;

impl Command {
    /// One word for the kind, as the entry has it. For a command in a wrapper, the kind of the inner one.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Under { command, .. } | Self::IfSeen { command, .. } => command.kind(),
            Self::ByOwner { command: Some(command), .. } => command.kind(),
            Self::ByOwner { command: None, .. } => "by_owner",
            Self::CreateZone { .. } => "create_zone",
            Self::SetZone { .. } => "set_zone",
            Self::SetOwnerKey { .. } => "set_owner_key",
            Self::AddNode { .. } => "add_node",
            Self::AddTarget { .. } => "add_target",
            Self::SetTarget { .. } => "set_target",
            Self::EditTarget { .. } => "edit_target",
            Self::RemoveTarget { .. } => "remove_target",
            Self::SetCredentials { .. } => "set_credentials",
            Self::SetTerms { .. } => "set_terms",
            Self::SetSwap { .. } => "set_swap",
            Self::PutSource { .. } => "put_source",
            Self::SeparateDevices { .. } => "separate_devices",
            Self::SeparateBackups {} => "separate_backups",
            Self::RemoveSource { .. } => "remove_source",
            Self::SetReading { .. } => "set_reading",
            Self::OpenCheckpoint { .. } => "open_checkpoint",
            Self::ResumeCheckpoint { .. } => "resume_checkpoint",
            Self::AbandonCheckpoint { .. } => "abandon_checkpoint",
            Self::OpenRewrite { .. } => "open_rewrite",
            Self::Rebase { .. } => "rebase",
            Self::Forget { .. } => "forget",
            Self::Remember { .. } => "remember",
            Self::SetTags { .. } => "set_tags",
            Self::SetRetention { .. } => "set_retention",
            Self::SetAutoPrune { .. } => "set_auto_prune",
            Self::SetGrace { .. } => "set_grace",
            Self::Excuse { .. } => "excuse",
            Self::Credit { .. } => "credit",
            Self::OpenLayer { .. } => "open_layer",
            Self::OpenMerge { .. } => "open_merge",
            Self::FinishMerge { .. } => "finish_merge",
            Self::OpenSector { .. } => "open_sector",
            Self::OpenCopy { .. } => "open_copy",
            Self::SealSector { .. } => "seal_sector",
            Self::AbandonSector { .. } => "abandon_sector",
            Self::StoreCopy { .. } => "store_copy",
            Self::RaiseLevel {} => "raise_level",
            Self::AllowPatches { .. } => "allow_patches",
            Self::IdentifyCopy { .. } => "identify_copy",
            Self::ForgetKeys { .. } => "forget_keys",
            Self::SetWriteOnly { .. } => "set_write_only",
            Self::AbandonCopy { .. } => "abandon_copy",
            Self::RevertPrune { .. } => "revert_prune",
            Self::RemovedCopies { .. } => "removed_copies",
            Self::MarkCopy { .. } => "mark_copy",
            Self::Verified { .. } => "verified",
            Self::Audited { .. } => "audited",
            Self::SetStripes { .. } => "set_stripes",
            Self::SpendStripes { .. } => "spend_stripes",
            Self::CountAudits { .. } => "count_audits",
            Self::SetAudits { .. } => "set_audits",
            Self::RaiseCopies { .. } => "raise_copies",
            Self::FinishTask { .. } => "finish_task",
            Self::StoreCheckpoint { .. } => "store_checkpoint",
            Self::PublishHead { .. } => "publish_head",
            Self::Misshown { .. } => "misshown",
            Self::Vouch { .. } => "vouch",
            Self::VouchAnew { .. } => "vouch_anew",
            Self::GiveMandate { .. } => "give_mandate",
            Self::HandOver { .. } => "hand_over",
            Self::PublishedPointer { .. } => "published_pointer",
            Self::FinishCheckpoint { .. } => "finish_checkpoint",
            Self::StartNode { .. } => "start_node",
            Self::SetNode { .. } => "set_node",
            Self::SetNodeDomain { .. } => "set_node_domain",
            Self::WipeNode { .. } => "wipe_node",
            Self::Wiped { .. } => "wiped",
            Self::RemoveNode { .. } => "remove_node",
            Self::SetOwnerFile { .. } => "set_owner_file",
            Self::OfferSecret { .. } => "offer_secret",
            Self::HoldSecret { .. } => "hold_secret",
            Self::OpenInvite { .. } => "open_invite",
            Self::CloseInvite { .. } => "close_invite",
            Self::UseInvite { .. } => "use_invite",
            Self::Claim { .. } => "claim",
            Self::EndLease { .. } => "end_lease",
            Self::Reach { .. } => "reach",
            Self::Staged { .. } => "staged",
            Self::Unstaged { .. } => "unstaged",
            Self::RefuseTask { .. } => "refuse_task",
            Self::PassTask { .. } => "pass_task",
            Self::RecoverQuorum { .. } => "recover_quorum",
            Self::PutSchedule { .. } => "put_schedule",
            Self::RemoveSchedule { .. } => "remove_schedule",
            Self::SetConditions { .. } => "set_conditions",
            Self::Pause { .. } => "pause",
            Self::SetLimits { .. } => "set_limits",
            Self::MapBucket { .. } => "map_bucket",
            Self::MapName { .. } => "map_name",
            Self::RunSchedule { .. } => "run_schedule",
            Self::SetMaintenance { .. } => "set_maintenance",
            Self::PutToken { .. } => "put_token",
            Self::RemoveToken { .. } => "remove_token",
            Self::PutUser { .. } => "put_user",
            Self::SetUserKey { .. } => "set_user_key",
            Self::RemoveUser { .. } => "remove_user",
            Self::Redate { .. } => "redate",
            Self::Adopt { .. } => "adopt",
            Self::Continuous { .. } => "continuous",
            Self::KeepMoments { .. } => "keep_moments",
            Self::Drilled { .. } => "drilled",
            Self::Drills { .. } => "drills",
            Self::ConfirmRetention { .. } => "confirm_retention",
            Self::AnswerAlarm { .. } => "answer_alarm",
            Self::Unreferenced { .. } => "unreferenced",
            Self::ForgetVersions { .. } => "forget_versions",
            Self::RememberVersions { .. } => "remember_versions",
            Self::SetSourceRetention { .. } => "set_source_retention",
            Self::SeparateHistories {} => "separate_histories",
            Self::Erase { .. } => "erase",
            Self::RenameSource { .. } => "rename_source",
            Self::Journals { .. } => "journals",
            Self::Upgrade { .. } => "upgrade",
            Self::Store { .. } => "store",
            Self::Mirror { .. } => "mirror",
            Self::MoveSources { .. } => "move_sources",
        }
    }

    /// The lease that the command counts under, or ends.
    pub fn lease(&self) -> Option<u64> {
        match self {
            Self::Under { epoch, .. } | Self::EndLease { epoch } => Some(*epoch),
            Self::IfSeen { command, .. } => command.lease(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn a_commands_kind_is_the_one_in_its_entry() {
        for command in samples::story() {
            let inner = match &command {
                Command::Under { command, .. } | Command::IfSeen { command, .. } => command,
                command => command,
            };
            let written = serde_json::to_value(inner).unwrap();
            assert_eq!(written["kind"], command.kind());
        }
    }

    #[test]
    fn a_command_names_its_lease() {
        let inner = || Box::new(Command::StoreCheckpoint { checkpoint: samples::checkpoint(1) });
        let under = Command::Under { epoch: 7, command: inner() };
        assert_eq!((under.lease(), under.kind()), (Some(7), "store_checkpoint"));
        assert_eq!((Command::EndLease { epoch: 8 }.lease(), inner().lease()), (Some(8), None));
    }
}
