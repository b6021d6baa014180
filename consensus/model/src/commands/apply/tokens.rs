//! Tokens let programs use the REST API. Every node has the state, so the zone keeps only a hash of each token, and
//! only the bearer has the secret. Each token expires, and their number is limited.

use zoneward_base::ids::{Digest, TokenId};

use super::{ApplyResult, Refusal, StateChange, StateRow, name_ok};
use crate::limits::{TOKEN_MS_MAX, TOKENS_MAX};
use crate::records::{Token, TokenScope};

pub fn put(
    change: &mut StateChange<'_>,
    id: TokenId,
    hash: Digest,
    label: &str,
    scopes: &std::collections::BTreeSet<TokenScope>,
    expires_ms: u64,
) -> ApplyResult {
    name_ok(label)?;
    if change.state.tokens.contains_key(&id) {
        return Err(Refusal::Exists("the token"));
    }
    if scopes.is_empty() {
        return Err(Refusal::Range("the number of scopes"));
    }
    if expires_ms <= change.now || expires_ms - change.now > TOKEN_MS_MAX {
        return Err(Refusal::Range("the token's expiry time"));
    }
    if change.state.tokens.values().filter(|t| t.expires_ms > change.now).count() >= TOKENS_MAX {
        return Err(Refusal::Range("the number of tokens"));
    }
    // Expired tokens are removed when a new one is added. Until then, a list shows why they no longer work.
    let expired: Vec<TokenId> =
        change.state.tokens.values().filter(|t| t.expires_ms <= change.now).map(|t| t.id).collect();
    for old in expired {
        change.state.tokens.remove(&old);
        change.rows.insert(StateRow::Token(old));
    }
    let token = Token {
        id,
        label: label.to_owned(),
        hash,
        scopes: scopes.clone(),
        created_ms: change.now,
        expires_ms,
        by: change.node,
    };
    change.state.tokens.insert(id, token);
    change.rows.insert(StateRow::Token(id));
    Ok(())
}

pub fn remove(change: &mut StateChange<'_>, id: TokenId) -> ApplyResult {
    change.state.tokens.remove(&id).ok_or(Refusal::Unknown("the token"))?;
    change.rows.insert(StateRow::Token(id));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::records::State;
    use crate::samples::{self as s, put_token as put};

    fn try_at(state: &mut State, now: u64, command: &Command) -> CommandOutcome {
        let index = state.revision + 1;
        apply(state, index, now, s::node(), command).0
    }

    #[test]
    fn too_many_or_too_long_tokens_are_refused_and_expired_ones_make_space() {
        let mut state = s::state_after(&s::begin());
        let range = |o| matches!(o, CommandOutcome::Refused(Refusal::Range(_)));
        assert!(range(try_at(&mut state, 5_000, &put(1, 5_000))));
        assert!(range(try_at(&mut state, 5_000, &put(1, 5_001 + TOKEN_MS_MAX))));
        assert_eq!(try_at(&mut state, 5_000, &put(1, 6_000)), CommandOutcome::Done);
        assert!(matches!(try_at(&mut state, 5_000, &put(1, 6_000)), CommandOutcome::Refused(Refusal::Exists(_))));
        for n in 1..TOKENS_MAX as u8 {
            assert_eq!(try_at(&mut state, 5_000, &put(n + 1, 9_000)), CommandOutcome::Done);
        }
        assert!(range(try_at(&mut state, 5_000, &put(200, 9_000))));
        // The first token has expired and makes space.
        assert_eq!(try_at(&mut state, 6_000, &put(200, 9_000)), CommandOutcome::Done);
        assert!(!state.tokens.contains_key(&s::token(1)));
        let remove = Command::RemoveToken { token: s::token(200) };
        assert_eq!(try_at(&mut state, 6_000, &remove), CommandOutcome::Done);
        assert!(matches!(try_at(&mut state, 6_000, &remove), CommandOutcome::Refused(Refusal::Unknown(_))));
    }

    #[test]
    fn a_token_without_scope_or_name_is_refused() {
        let mut state = s::state_after(&s::begin());
        for (label, scopes) in [("", vec![TokenScope::Admin]), ("a\nb", vec![TokenScope::Admin]), ("ok", vec![])] {
            let command = Command::PutToken {
                token: s::token(1),
                hash: Digest([1; 32]),
                label: label.into(),
                scopes: scopes.into_iter().collect(),
                expires_ms: 9_000,
            };
            assert!(
                matches!(try_at(&mut state, 5_000, &command), CommandOutcome::Refused(Refusal::Range(_))),
                "{label:?}"
            );
        }
    }
}
