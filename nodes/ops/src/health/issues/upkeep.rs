//! Problems that come with age alone: deletion that waits for an offline node, and approaching limits.

use zoneward_model::health::safety_rating::{DAY_MS, WEEK_MS};
use zoneward_model::limits::EXPORT_LEN_MAX;
use zoneward_model::planning::third_copies::AnnouncedCopies;
use zoneward_model::records::Token;
use zoneward_model::records::heads;

use super::{HealthInputs, HealthIssue, HealthIssueKind, Severity, Subject, device_name};
use crate::i18n::next_commands::path_text;

/// A node may be off for a weekend without a warning.
const STOP_MS: u64 = 3 * DAY_MS;
/// A token is reported for this long before and after it expires.
const TOKEN_NOTICE_MS: u64 = 2 * WEEK_MS;

impl HealthInputs<'_> {
    pub(super) fn of_upkeep(&self, all: &mut Vec<HealthIssue>) {
        self.of_trusted_time(all);
        all.extend(self.state.tokens.values().filter_map(|token| self.of_token(token)));
        if heads::has_many_handovers(self.state) {
            all.push(HealthIssue::new(HealthIssueKind::HandoversMany {}, Subject::Zone));
        }
        if let Some(AnnouncedCopies { from_ms, bytes, sources }) = self.state.announced_copies() {
            let paths = sources.into_iter().map(|source| path_text(&self.state.full_name(source))).collect();
            all.push(HealthIssue::new(HealthIssueKind::ThirdCopiesAnnounced { bytes, from_ms, paths }, Subject::Zone));
        }
        // A recovery reads a full state and a delta.
        let newest = zoneward_model::planning::plan::newest_system(self.state);
        let whole = newest.and_then(|sector| self.state.sectors.get(&sector.base?));
        let bytes: u64 = newest.into_iter().chain(whole).map(|sector| sector.tar_len).sum();
        if bytes >= EXPORT_LEN_MAX / 2 {
            let issue = HealthIssue::new(HealthIssueKind::StateLarge { bytes, limit: EXPORT_LEN_MAX }, Subject::Zone);
            all.push(issue.rated_if(bytes >= EXPORT_LEN_MAX / 10 * 9, Severity::Error));
        }
    }

    fn of_trusted_time(&self, all: &mut Vec<HealthIssue>) {
        let state = self.state;
        let Some(stop) = state.credit_stop() else { return };
        let waited_ms = self.now_ms.saturating_sub(stop.since_ms);
        let deletes = || {
            state.policy.retention.is_some() || state.history().any(|c| c.forgotten.is_some() || !c.folds.is_empty())
        };
        if waited_ms < STOP_MS || !deletes() {
            return;
        }
        for node in stop.absent.into_iter().filter(|node| *node != self.here.me) {
            let device = device_name(state, node);
            let kind = HealthIssueKind::DeletingWaits { device: device.clone(), can_excuse: true };
            let issue = HealthIssue::new(kind, Subject::Zone).part(device).since(stop.since_ms);
            all.push(issue.rated_if(waited_ms < WEEK_MS, Severity::Info));
        }
    }

    fn of_token(&self, token: &Token) -> Option<HealthIssue> {
        let life_ms = token.expires_ms.saturating_sub(token.created_ms);
        // A short-lived token is meant to expire.
        let is_lasting = life_ms > WEEK_MS + DAY_MS / 2;
        let since_ms = token.expires_ms - TOKEN_NOTICE_MS.min(life_ms / 3);
        let is_near = (since_ms..token.expires_ms.saturating_add(TOKEN_NOTICE_MS)).contains(&self.now_ms);
        let is_renewed =
            self.state.tokens.values().any(|new| new.label == token.label && new.expires_ms > token.expires_ms);
        if !is_lasting || !is_near || is_renewed {
            return None;
        }
        let kind = HealthIssueKind::TokenExpires {
            id: token.id.to_string(),
            label: token.label.clone(),
            scopes: token.scopes.iter().map(|scope| scope.name().to_owned()).collect(),
            life_days: (life_ms + DAY_MS / 2) / DAY_MS,
            until_ms: token.expires_ms,
        };
        Some(HealthIssue::new(kind, Subject::Zone).part(token.id).since(since_ms))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use zoneward_model::records::TokenScope;
    use zoneward_sectors::ids::{Digest, SectorId, TokenId, ZoneId};

    use super::super::fixtures::{House, node, record};
    use super::*;

    fn on_day(house: &mut House, day: u64, kind: &str) -> Option<HealthIssue> {
        house.at(day * DAY_MS).into_iter().find(|t| t.kind.name() == kind)
    }

    #[test]
    fn rules_that_wait_name_the_absent_device_and_a_way_on() {
        let mut h = House::new();
        h.state.zone = Some(record(json!({
            "id": ZoneId([1; 16]), "name": "home", "created_ms": 0, "owner_fingerprint": Digest::default(), "owner_public": "",
            "owner_sign_public": "", "sector_min_log2": 20, "sector_max_log2": 30, "zstd_level": 3, "feature_level": 5,
            "secret_epoch": 0,
        })));
        h.state.nodes.remove(&node(1));
        h.state.nodes.get_mut(&node(0)).unwrap().credit_ms = DAY_MS;
        assert!(on_day(&mut h, 9, "deleting-waits").is_none(), "nothing is to be deleted");
        h.state.policy.retention = Some(crate::retention::standard());
        let severities = [2, 4, 8].map(|day| on_day(&mut h, day, "deleting-waits").map(|t| t.severity));
        assert_eq!(severities, [None, Some(Severity::Info), Some(Severity::Warning)]);
        assert_eq!(on_day(&mut h, 9, "deleting-waits").unwrap().commands(), ["zoneward node excuse laptop"]);
        h.state.nodes.get_mut(&node(2)).unwrap().is_excused = true;
        h.state.zone.as_mut().unwrap().credit_ms = DAY_MS;
        assert!(on_day(&mut h, 9, "deleting-waits").is_none());
    }

    #[test]
    fn a_token_is_named_around_its_end_until_it_is_renewed() {
        let mut h = House::new();
        let token = |n: u8, days: u64| Token {
            id: TokenId([n; 16]),
            label: "monitor".into(),
            hash: Default::default(),
            scopes: [TokenScope::MetricsRead].into(),
            created_ms: 5,
            expires_ms: days * DAY_MS,
            by: node(0),
        };
        h.state.tokens.insert(TokenId([1; 16]), token(1, 7));
        assert!(on_day(&mut h, 6, "token-expires").is_none());
        h.state.tokens.insert(TokenId([2; 16]), token(2, 90));
        assert_eq!(
            [75, 76, 103, 104].map(|day| on_day(&mut h, day, "token-expires").is_some()),
            [false, true, true, false]
        );
        let commands = on_day(&mut h, 80, "token-expires").unwrap().commands();
        assert_eq!(commands[0], "zoneward token create --label=monitor --scope metrics:read --days 90");
        h.state.tokens.insert(TokenId([3; 16]), token(3, 170));
        assert!(on_day(&mut h, 80, "token-expires").is_none());
    }

    #[test]
    fn a_state_is_named_from_half_its_limit() {
        let mut h = House::new();
        for (mib, severity) in [(511, None), (512, Some(Severity::Warning)), (950, Some(Severity::Error))] {
            let id = SectorId([1; 16]);
            let sector = json!({
                "id": id, "checkpoint": h.state.newest().unwrap().id, "class_log2": 30, "system": true, "state": "sealed",
                "raw_len": 1, "tar_len": mib << 20, "index": [0, 0], "seek_table": [0, 0], "entries": 0, "min_priority": 50,
                "copies_wanted": 1, "created_ms": 0,
            });
            h.state.sectors.insert(id, record(sector));
            assert_eq!(on_day(&mut h, 1, "state-large").map(|t| t.severity), severity);
        }
    }
}
