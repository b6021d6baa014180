//! Tokens: `zwt_<id>_<secret>`. The id is public; of the secret, 256 random bits, the zone keeps a hash.

use zoneward_model::commands::Command;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::{State, Token, TokenScope};
use zoneward_sectors::crypto::{fill_random, same_secret, sha256};
use zoneward_sectors::ids::{Digest, TokenId, hex, unhex};
use zoneward_sources::consent::allowed::allow_for_setup;
use zoneward_zone::util::clock::now_ms;

use crate::OpContext;
use crate::errors::{Failure, table};

/// The prefix of a token's text, so that scanners for secrets find it.
const PREFIX: &str = "zwt";

/// A bearer's secret. It is printed only once, when it is made.
pub struct TokenSecret {
    pub id: TokenId,
    secret: [u8; 32],
}

impl TokenSecret {
    pub fn random() -> Self {
        let mut secret = [0; 32];
        fill_random(&mut secret);
        Self { id: TokenId::random(), secret }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('_');
        let prefix = parts.next()?;
        let id = parts.next()?;
        let secret = parts.next()?;
        let secret = unhex(secret)?.try_into().ok()?;
        (prefix == PREFIX && parts.next().is_none()).then_some(Self { id: id.parse().ok()?, secret })
    }

    pub fn text(&self) -> String {
        format!("{PREFIX}_{}_{}", self.id, hex(&self.secret))
    }

    pub fn hash(&self) -> Digest {
        sha256(&[b"zoneward token\0", &self.id.0, &self.secret])
    }
}

/// The token that a secret belongs to, if it is one of the zone's and has not expired.
pub fn find<'a>(state: &'a State, secret: &TokenSecret, now_ms: u64) -> Option<&'a Token> {
    let token = state.tokens.get(&secret.id);
    // One that is not known takes as long as one that is.
    let known = token.map_or(Digest::default(), |t| t.hash);
    let same = same_secret(&known.0, &secret.hash().0);
    // Setting a clock back revives no token.
    let now = now_ms.max(state.last_time_ms);
    token.filter(|t| same && now < t.expires_ms)
}

/// Makes a token that lasts for so many days. With `may_set_up`, it may also add sources and targets on this node.
pub fn create(
    cx: &OpContext,
    label: String,
    scopes: &[TokenScope],
    days: u16,
    may_set_up: bool,
) -> Result<(TokenSecret, u64), Failure> {
    let secret = TokenSecret::random();
    let scopes = if scopes.is_empty() { [TokenScope::StatusRead].into() } else { scopes.iter().copied().collect() };
    let expires_ms = now_ms().max(cx.state().last_time_ms) + u64::from(days) * DAY_MS;
    if may_set_up {
        allow_for_setup(cx.home(), secret.hash())?;
    }
    cx.propose(Command::PutToken { token: secret.id, hash: secret.hash(), label, scopes, expires_ms })?;
    Ok((secret, expires_ms))
}

/// Revokes the token with this label or id prefix.
pub fn revoke(cx: &OpContext, text: &str) -> Result<(), Failure> {
    cx.propose(Command::RemoveToken { token: named(&cx.state(), text)? }).map(drop)
}

fn named(state: &State, text: &str) -> Result<TokenId, Failure> {
    let begins = |t: &&Token| text.len() >= 4 && t.id.to_string().starts_with(&text.to_lowercase());
    let mut fits = state.tokens.values().filter(|t| t.label == text || begins(t));
    match (fits.next(), fits.next()) {
        (Some(t), None) => Ok(t.id),
        (None, _) => Err(Failure::new(table::NO_SUCH_TOKEN, t!("there is no token named {text:?}"))
            .help("zoneward token ls lists them")),
        _ => Err(Failure::new(table::NO_SUCH_TOKEN, t!("several tokens are named {text:?}"))
            .help("specify the token by its id: zoneward token ls")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zoneward_sectors::ids::NodeId;

    #[test]
    fn token_is_valid_only_with_its_secret_and_until_it_expires() {
        let secret = TokenSecret::random();
        let read = TokenSecret::parse(&secret.text()).unwrap();
        assert_eq!((read.id, read.hash()), (secret.id, secret.hash()));
        let token = Token {
            id: secret.id,
            label: "t".into(),
            hash: secret.hash(),
            scopes: [TokenScope::StatusRead].into(),
            created_ms: 1,
            expires_ms: 1000,
            by: NodeId::default(),
        };
        let mut state = State { tokens: [(secret.id, token)].into(), ..State::default() };
        assert!(find(&state, &secret, 999).is_some());
        assert!(find(&state, &secret, 1000).is_none());
        let other = TokenSecret { id: secret.id, secret: [7; 32] };
        assert!(find(&state, &other, 999).is_none());
        assert!(find(&state, &TokenSecret::random(), 999).is_none());
        state.last_time_ms = 1000;
        assert!(find(&state, &secret, 5).is_none());
    }

    #[test]
    fn malformed_tokens_are_rejected() {
        let good = TokenSecret::random().text();
        let changed = good.replace("zwt_", "zwx_");
        let bad = ["", "zwt", "zwt__", &good[..good.len() - 1], &format!("{good}0"), &format!("{good}_"), &changed];
        for text in bad {
            assert!(TokenSecret::parse(text).is_none(), "{text}");
        }
    }
}
