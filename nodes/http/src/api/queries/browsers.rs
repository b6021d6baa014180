//! The browsers that are signed in to this node's console.

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_ops::text::units::utc_time;
use zoneward_zone::util::clock::now_ms;

use crate::api::Api;
use crate::console_auth::browsers::KnownBrowser;

/// Who can use the console of the node that answers.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct BrowsersView {
    /// The newest sign-in first; 16 at most of each person.
    pub items: Vec<BrowserView>,
    /// A password is set, so browsers lock.
    pub password: bool,
    /// The address of `up --tls`.
    pub tls: Option<String>,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct BrowserView {
    pub id: String,
    /// As in `Firefox, Linux`; empty if it is not known.
    pub name: String,
    /// Where it signed in from. Behind a proxy, the proxy's address.
    pub address: Option<String>,
    pub since: String,
    /// The last use by a person.
    pub used: String,
    pub locked: bool,
    /// `null` for an owner who signed in with a code or the node's password.
    pub person: Option<String>,
}

pub fn browsers(api: &Api) -> BrowsersView {
    let tls =
        api.console_auth.places.borrow().as_ref().and_then(|places| places.tls).map(|address| address.to_string());
    let mut kept = api.console_auth.browsers();
    let now = now_ms();
    let mut all = kept.all(now).to_vec();
    all.sort_by_key(|browser| std::cmp::Reverse(browser.since_ms));
    let view = |browser: &KnownBrowser| BrowserView {
        id: browser.id(),
        name: browser.visitor.name.clone(),
        address: browser.visitor.address.map(|ip| ip.to_string()),
        since: utc_time(browser.since_ms),
        used: utc_time(browser.used_ms),
        locked: kept.is_locked(browser, now),
        person: browser.person.as_ref().and_then(|id| Some(kept.person(id)?.profile.name.clone())),
    };
    BrowsersView { items: all.iter().map(view).collect(), password: kept.password().is_some(), tls }
}

/// All that somebody who is not signed in gets to know.
#[derive(Clone, Debug)]
pub struct LoginInfo {
    pub zone: String,
    pub password: bool,
    /// Somebody has a sign-in of their own.
    pub people: bool,
}

pub fn entrance(api: &Api) -> LoginInfo {
    let zone = api.node.cluster.view().zone.as_ref().map(|z| z.name.clone()).unwrap_or_default();
    let kept = api.console_auth.browsers();
    LoginInfo {
        zone,
        password: kept.password().is_some() || !kept.people().is_empty(),
        people: !kept.people().is_empty(),
    }
}
