//! The words of notices around the sentences of their troubles.

use zoneward_consensus::former_rules::WAIT_MS;
use zoneward_consensus::levels::DAY_MS;

use super::changes::ChangeKind;
use crate::units::{bytes, local_time, plural};
use crate::words::{Lang, en, zh};

fn either(lang: Lang, english: String, chinese: String) -> String {
    if lang == Lang::Zh { chinese } else { english }
}

pub fn title(lang: Lang, zone: &str, summary: &str) -> String {
    either(lang, format!("Zoneward {zone}: {summary}"), format!("Zoneward {zone}：{summary}"))
}

pub fn summary(lang: Lang, new: usize, still: usize, resolved: usize) -> String {
    let parts = [
        (new, plural(new as u64, "new trouble", "new troubles"), format!("{new} 个新问题")),
        (still, format!("{still} still open"), format!("{still} 个问题仍未解决")),
        (resolved, format!("{resolved} resolved"), format!("{resolved} 个问题已解决")),
    ];
    let parts: Vec<_> = parts.into_iter().filter(|(n, ..)| *n > 0).map(|(_, en, zh)| either(lang, en, zh)).collect();
    match parts.is_empty() {
        true => either(lang, "all is well".into(), "一切正常".into()),
        false => either(lang, parts.join(", "), parts.join("，")),
    }
}

pub fn summary_of_changes(lang: Lang) -> String {
    either(lang, "something was changed. Was that you?".into(), "有内容被更改，是您本人操作的吗？".into())
}

/// The sentence of a change, and the advice.
pub(crate) fn change(lang: Lang, kind: ChangeKind, names: &str, grace_s: u32) -> (String, Option<String>) {
    use ChangeKind as K;
    let (english, chinese) = match kind {
        K::Forgotten => ("backups were forgotten without the passphrase", "有备份在未提供口令的情况下被遗忘"),
        K::Untagged => {
            ("tags were changed, so that backups may be deleted sooner", "有备份的标签被更改，因此可能提前被删除")
        }
        K::RulesShortened => (
            "rules that keep fewer backups were set without the passphrase",
            "有人未提供口令就设置了保留更少备份的规则",
        ),
        K::MomentsShortened => (
            "the time for which moments are kept was shortened without the passphrase",
            "有人未提供口令就缩短了时刻的保留时间",
        ),
        K::ShortenedByOwner => {
            ("rules that keep less were set with the passphrase", "有人凭口令设置了保留更少内容的规则")
        }
        K::RuinClaimed => (
            "files look ruined, and their alarm was ended without the passphrase",
            "有文件看起来已被毁坏，而有人未提供口令就解除了警报",
        ),
        K::TargetRemoved => ("a target was removed", "有备份目标被移除"),
        K::TargetStopped => ("a target was paused, or is being emptied", "有备份目标被暂停或正在清空"),
        K::TargetMoved => ("a target has another address now", "有备份目标的地址被更换"),
        K::SourceRemoved => ("a source is no longer backed up", "有备份源不再备份"),
        K::SourceNarrowed => ("a source leaves more files out now", "有备份源现在排除了更多文件"),
        K::ScheduleStopped => ("a schedule was paused or removed", "有计划被暂停或移除"),
        K::ScheduleChanged => ("a schedule has other times, or fewer sources", "有计划的时间被更改，或备份源被减少"),
        K::ChannelRemoved => ("a channel was removed, and gets no more notices", "有通知渠道被移除，不会再收到通知"),
        K::ChannelReplaced => ("a channel has another address or login now", "有通知渠道的地址或登录信息被更换"),
    };
    let what = match kind {
        K::RulesShortened | K::MomentsShortened | K::ShortenedByOwner => either(lang, english.into(), chinese.into()),
        _ => either(lang, format!("{english}: {names}"), format!("{chinese}：{names}")),
    };
    let undo_within = |ms| {
        let english = format!("if that was not you, undo it within {}", en::age(ms));
        either(lang, english, format!("如果不是您本人操作，请在 {}内撤销", zh::age(ms)))
    };
    let advice = match kind {
        K::Untagged | K::RulesShortened | K::MomentsShortened | K::RuinClaimed => undo_within(WAIT_MS),
        K::Forgotten => undo_within(u64::from(grace_s) * 1000),
        _ => either(
            lang,
            "if that was not you, somebody else controls this device".into(),
            "如果不是您本人操作，说明该设备已被他人控制".into(),
        ),
    };
    (what, Some(advice))
}

pub fn new(lang: Lang, since_ms: u64, what: &str) -> String {
    let since = local_time(since_ms);
    either(lang, format!("New, since {since}: {what}"), format!("新问题（始于 {since}）：{what}"))
}

pub fn still(lang: Lang, age_ms: u64, what: &str) -> String {
    let day = age_ms / DAY_MS + 1;
    either(lang, format!("Still, day {day}: {what}"), format!("仍未解决（第 {day} 天）：{what}"))
}

pub fn resolved(lang: Lang, ms: u64, what: &str) -> String {
    either(lang, format!("Resolved after {}: {what}", en::age(ms)), format!("已解决（持续了 {}）：{what}", zh::age(ms)))
}

pub fn advice(lang: Lang, advice: &str) -> String {
    either(lang, format!("What to do: {advice}"), format!("处理办法：{advice}"))
}

/// Stands for an error's own words, which may name files.
pub fn details(lang: Lang) -> &'static str {
    if lang == Lang::Zh { "详见 zoneward status" } else { "see zoneward status" }
}

pub fn more(lang: Lang, n: usize) -> String {
    either(lang, format!("… and {n} more: zoneward status"), format!("……另有 {n} 项：zoneward status"))
}

/// A device in the proof of life. The age is that of its stalest source, and is missing if one has no backup.
pub fn device(lang: Lang, name: &str, sources: u64, age_ms: Option<u64>) -> String {
    let (english, chinese) = match age_ms {
        Some(ms) => (format!("backed up within the last {}", en::age(ms)), format!("最近 {}内均已备份", zh::age(ms))),
        None => ("not all backed up yet".into(), "尚未全部备份".into()),
    };
    let sources_en = plural(sources, "source", "sources");
    either(lang, format!("{name}: {sources_en}, {english}"), format!("{name}：{sources} 个备份源，{chinese}"))
}

/// An account of a target server in the proof of life.
pub fn account(lang: Lang, name: &str, age_ms: u64) -> String {
    let english = format!("account {name}: silent for {}", en::age(age_ms));
    either(lang, english, format!("账户 {name}：已有 {}没有新数据", zh::age(age_ms)))
}

pub fn stored(lang: Lang, checkpoints: u64, len: u64, targets: u64) -> String {
    let len = bytes(len);
    let on = plural(targets, "target", "targets");
    either(
        lang,
        format!("{}, {len} on {on}", plural(checkpoints, "backup", "backups")),
        format!("{checkpoints} 个备份，在 {targets} 个备份目标上共占用 {len}"),
    )
}

pub fn sent_by(lang: Lang, device: &str) -> String {
    either(lang, format!("Sent by {device}."), format!("由 {device} 发送。"))
}

/// The summary and the text of a test.
pub fn test(lang: Lang) -> (&'static str, &'static str) {
    match lang {
        Lang::En => ("test", "This channel works. You will hear here when the backups need attention."),
        Lang::Zh => ("测试", "此通知渠道工作正常。备份需要处理时，您会在这里收到通知。"),
    }
}
