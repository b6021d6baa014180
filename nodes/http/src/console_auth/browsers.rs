//! The console's sessions: which browser is signed in as whom, and when that ends.
//!
//! A browser is known by the hash of its cookie. It stands for a person, or for an unnamed owner who signed in with a
//! code or the node's password. It is locked when it is idle and a password could unlock it, and it is signed out after
//! thirty days without use.
//!
//! A password that is changed or removed signs out the other browsers that may have used it. A person's browser must
//! never turn into an owner's: not when the person is removed, and not when an older release reads the file.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use zoneward_sectors::crypto::{Secret32, sha256};
use zoneward_sectors::ids::{Digest, hex};

use super::password::Password;
use super::people::{PEOPLE_MAX, Person, PersonRole};

/// Browsers of each person. The least recently used one makes space for another.
pub const BROWSERS_MAX: usize = 16;
/// A sign-in ends after so long without use.
const UNUSED_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// The least time between two writes that only record use.
const SAVE_USE_MS: u64 = 10 * 60_000;

/// Marks in `User-Agent`, with the name that each stands for. Browsers name their forebears too, so the order counts.
const PROGRAMS: [(&str, &str); 6] = [
    ("Edg", "Edge"),
    ("OPR/", "Opera"),
    ("Firefox/", "Firefox"),
    ("FxiOS/", "Firefox"),
    ("Chrome/", "Chrome"),
    ("CriOS/", "Chrome"),
];
const SYSTEMS: [(&str, &str); 7] = [
    ("iPhone", "iPhone"),
    ("iPad", "iPad"),
    ("Android", "Android"),
    ("CrOS", "ChromeOS"),
    ("Windows", "Windows"),
    ("Macintosh", "macOS"),
    ("Linux", "Linux"),
];

/// A browser as a person recognises it in a list. No text that the browser sent is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrowserLabel {
    /// As in `Firefox, Linux`. Empty if neither is known.
    pub name: String,
    /// Behind a proxy, that of the proxy.
    pub address: Option<IpAddr>,
}

impl BrowserLabel {
    pub fn new(user_agent: &str, address: Option<IpAddr>) -> Self {
        let named = |known: &[(&str, &'static str)]| known.iter().find(|k| user_agent.contains(k.0)).map(|k| k.1);
        let program = named(&PROGRAMS).or_else(|| named(&[("Safari/", "Safari")]));
        let name = program.into_iter().chain(named(&SYSTEMS)).collect::<Vec<_>>().join(", ");
        Self { name, address: address.map(|ip| ip.to_canonical()) }
    }

    /// Its name, or else its address.
    pub fn label(&self) -> String {
        match self.address {
            Some(ip) if self.name.is_empty() => ip.to_string(),
            _ => self.name.clone(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KnownBrowser {
    /// Of its cookie.
    hash: Digest,
    pub visitor: BrowserLabel,
    pub since_ms: u64,
    pub used_ms: u64,
    /// It stays locked whatever the clock does later.
    locked: bool,
    /// The id of its person. `None`: an owner who used a code or the node's password.
    #[serde(default)]
    pub person: Option<String>,
}

impl KnownBrowser {
    /// Not secret.
    pub fn id(&self) -> String {
        hex(&self.hash.0[..8])
    }

    /// A lock needs a password that opens it: that of the browser's person, or else the node's.
    fn can_lock(&self, device_has_password: bool) -> bool {
        self.person.is_some() || device_has_password
    }

    fn has(&self, cookies: &[&str]) -> bool {
        cookies.iter().any(|secret| hash(secret, self.person.is_some()) == self.hash)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SignInStatus {
    /// With the browser's id.
    In(String),
    /// With the visitor if this request is the first to find it locked.
    Locked(Option<BrowserLabel>),
    Out,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Browsers {
    all: Vec<KnownBrowser>,
    password: Option<Password>,
    /// The id of the person who set that password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    password_of: Option<String>,
    #[serde(default)]
    people: Vec<Person>,
    /// The console also listens on the network, although `up` was given no address for that.
    #[serde(default)]
    lets_phones_in: bool,
    #[serde(skip)]
    pub(super) lock_ms: u64,
    #[serde(skip)]
    unsaved: bool,
    /// When [`Self::is_due`] last said yes.
    #[serde(skip)]
    due_ms: u64,
}

/// A release that knows no people would take any browser for an owner's. So a person's cookie has a hash that it cannot
/// match.
fn hash(secret: &str, is_of_person: bool) -> Digest {
    let purpose: &[u8] = if is_of_person { b"zoneward-console-person\0" } else { b"zoneward-console-cookie\0" };
    sha256(&[purpose, secret.as_bytes()])
}

impl Browsers {
    pub fn all(&mut self, now_ms: u64) -> &[KnownBrowser] {
        self.retain(|browser| now_ms.saturating_sub(browser.used_ms) < UNUSED_MS_MAX);
        &self.all
    }

    /// Signs a browser in, replacing the cookies that it had. Returns its new cookie.
    pub fn add<'a>(&mut self, visitor: BrowserLabel, old: impl IntoIterator<Item = &'a str>, now_ms: u64) -> String {
        self.add_as(None, visitor, old, now_ms)
    }

    /// The same for a person, by their id.
    pub fn add_as<'a>(
        &mut self,
        person: Option<String>,
        visitor: BrowserLabel,
        old: impl IntoIterator<Item = &'a str>,
        now_ms: u64,
    ) -> String {
        let secret = hex(&Secret32::random().0);
        let old = Vec::from_iter(old);
        self.retain(|browser| !browser.has(&old));
        self.all.sort_by_key(|browser| std::cmp::Reverse(browser.used_ms));
        let mut own = 0;
        self.all.retain(|browser| {
            if browser.person != person {
                return true;
            }
            own += 1;
            own < BROWSERS_MAX
        });
        let hash = hash(&secret, person.is_some());
        self.all.push(KnownBrowser { hash, visitor, since_ms: now_ms, used_ms: now_ms, locked: false, person });
        self.unsaved = true;
        secret
    }

    /// Looks a request's cookies up, and locks their browser if it was idle. `is_use`: a person asks, not an automatic
    /// refresh. Only that counts as use.
    pub fn admit<'a>(&mut self, cookies: impl IntoIterator<Item = &'a str>, now_ms: u64, is_use: bool) -> SignInStatus {
        let cookies = Vec::from_iter(cookies);
        let Some(found) = self.all(now_ms).iter().find(|b| b.has(&cookies)).cloned() else {
            return SignInStatus::Out;
        };
        if self.is_locked(&found, now_ms) {
            return SignInStatus::Locked(self.lock(&found.id()));
        }
        if is_use {
            for browser in &mut self.all {
                if browser.hash == found.hash {
                    browser.used_ms = now_ms;
                }
            }
            self.unsaved = true;
        }
        SignInStatus::In(found.id())
    }

    /// A clock that is set back locks too: the idle time is unknown then.
    pub fn is_locked(&self, browser: &KnownBrowser, now_ms: u64) -> bool {
        let is_idle = now_ms.abs_diff(browser.used_ms) >= self.lock_ms;
        browser.can_lock(self.password.is_some()) && (browser.locked || is_idle)
    }

    /// Returns the visitor if this locked it. Nothing locks without a password.
    pub fn lock(&mut self, id: &str) -> Option<BrowserLabel> {
        let device_has_password = self.password.is_some();
        let browser = self.all.iter_mut().find(|b| b.id() == id && !b.locked && b.can_lock(device_has_password))?;
        browser.locked = true;
        self.unsaved = true;
        Some(browser.visitor.clone())
    }

    /// False if there is no such browser.
    pub fn remove(&mut self, id: &str) -> bool {
        self.retain(|browser| browser.id() != id)
    }

    pub fn password(&self) -> Option<&Password> {
        self.password.as_ref()
    }

    /// Sets or removes the node's password. If there was one, all browsers without a person are signed out, except
    /// `by`: they may have signed in with it, or be locked by it.
    pub fn set_password(&mut self, password: Option<Password>, by: &str) {
        self.password_of = match self.person_of(by) {
            Some(Some(person)) if password.is_some() => Some(person.id.clone()),
            _ => None,
        };
        let had_password = self.password.is_some();
        self.password = password;
        if had_password {
            self.retain(|browser| browser.id() == by || browser.person.is_some());
        }
        self.unsaved = true;
    }

    pub fn lets_phones_in(&self) -> bool {
        self.lets_phones_in
    }

    pub fn let_phones_in(&mut self, lets: bool) {
        self.lets_phones_in = lets;
        self.unsaved = true;
    }

    /// Signs out all browsers that came over the network.
    pub fn remove_remote(&mut self) {
        self.retain(|browser| match browser.visitor.address {
            Some(ip) => ip.is_loopback(),
            None => true,
        });
    }

    pub fn people(&self) -> &[Person] {
        &self.people
    }

    pub fn person(&self, id: &str) -> Option<&Person> {
        self.people.iter().find(|person| person.id == id)
    }

    /// The person of a browser; `Some(None)` for an owner without a name, and `None` if it is signed out.
    pub fn person_of(&self, browser: &str) -> Option<Option<&Person>> {
        match &self.all.iter().find(|b| b.id() == browser)?.person {
            Some(id) => self.person(id).map(Some),
            None => Some(None),
        }
    }

    /// Adds or replaces a person. A new password signs out all their browsers but `by`.
    pub fn put_person(&mut self, person: Person, by: &str) {
        if let Some(before) = self.person(&person.id)
            && before.password != person.password
        {
            self.retain(|browser| browser.id() == by || browser.person.as_ref() != Some(&person.id));
        }
        if person.profile.role != PersonRole::Owner {
            self.end_password_of(&person.id, by);
        }
        self.people.retain(|other| other.id != person.id);
        self.people.push(person);
        self.people.sort_by_key(|person| person.profile.name.to_lowercase());
        self.unsaved = true;
    }

    /// Imports the people and the password of a lost node. Existing people stay unchanged. Returns the names of those
    /// who are new.
    pub fn inherit(&mut self, lost: Self) -> std::io::Result<Vec<String>> {
        let is_here = |new: &Person| self.people.iter().any(|old| old.id == new.id || old.is_called(&new.profile.name));
        let new = Vec::from_iter(lost.people.into_iter().filter(|person| !is_here(person)));
        if self.people.len() + new.len() > PEOPLE_MAX {
            return Err(std::io::Error::other(t!("a console supports at most {PEOPLE_MAX} people")));
        }
        let names = new.iter().map(|person| person.profile.name.clone()).collect();
        for person in new {
            self.put_person(person, "");
        }
        if self.password.is_none() && self.is_owner(lost.password_of.as_deref()) {
            self.password = lost.password;
            self.password_of = lost.password_of;
        }
        self.lets_phones_in |= lost.lets_phones_in;
        self.unsaved = true;
        Ok(names)
    }

    /// `person` is an id, or `None` for an owner without a name.
    fn is_owner(&self, person: Option<&str>) -> bool {
        let Some(id) = person else { return true };
        self.person(id).is_some_and(|person| person.profile.role == PersonRole::Owner)
    }

    /// The node's password makes an owner. So it ends when the person who set it is no longer an owner.
    fn end_password_of(&mut self, id: &str, by: &str) {
        if self.password_of.as_deref() == Some(id) {
            self.set_password(None, by);
        }
    }

    pub fn remove_person(&mut self, id: &str, by: &str) {
        self.end_password_of(id, by);
        self.retain(|browser| browser.person.as_deref() != Some(id));
        self.people.retain(|person| person.id != id);
        self.unsaved = true;
    }

    /// Whether it is time to write the times of use.
    pub fn is_due(&mut self, now_ms: u64) -> bool {
        let due = self.unsaved && now_ms.abs_diff(self.due_ms) >= SAVE_USE_MS;
        if due {
            self.due_ms = now_ms;
        }
        due
    }

    pub(super) fn take_unsaved(&mut self) -> Option<Self> {
        if !self.unsaved {
            return None;
        }
        self.unsaved = false;
        Some(self.clone())
    }

    pub(super) fn mark_unsaved(&mut self) {
        self.unsaved = true;
    }

    /// Signs out the browsers that are not to be kept. True if there was one.
    fn retain(&mut self, keep: impl Fn(&KnownBrowser) -> bool) -> bool {
        let before = self.all.len();
        self.all.retain(keep);
        let has_removed = self.all.len() < before;
        self.unsaved |= has_removed;
        has_removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCK: u64 = 15 * 60_000;
    const NOW: u64 = 100 * UNUSED_MS_MAX;

    fn browsers() -> Browsers {
        Browsers { lock_ms: LOCK, ..Browsers::default() }
    }

    fn id(all: &mut Browsers, secret: &str, now_ms: u64, is_use: bool) -> Option<String> {
        match all.admit(["another console's", secret], now_ms, is_use) {
            SignInStatus::In(id) => Some(id),
            _ => None,
        }
    }

    #[test]
    fn a_sign_in_ends_after_thirty_days_in_which_only_pages_looked() {
        let mut all = browsers();
        let secret = all.add(BrowserLabel::default(), [], NOW);
        let used = NOW + UNUSED_MS_MAX - 1;
        assert!(id(&mut all, &secret, used, true).is_some());
        assert!(id(&mut all, &secret, used + UNUSED_MS_MAX - 1, false).is_some());
        assert_eq!(all.admit([&*secret], used + UNUSED_MS_MAX, true), SignInStatus::Out);
        assert_eq!(all.admit([&*secret], used, true), SignInStatus::Out);
    }

    #[test]
    fn only_browsers_of_this_device_outlast_the_end_of_remote_ones() {
        let mut all = browsers();
        let from = ["127.0.0.1", "::ffff:127.0.0.1", "::1", "192.168.1.20", "fd00::20"];
        let secrets = from.map(|ip| all.add(BrowserLabel::new("", ip.parse().ok()), [], NOW));
        all.remove_remote();
        assert_eq!(secrets.map(|s| id(&mut all, &s, NOW, true).is_some()), [true, true, true, false, false]);
    }

    #[test]
    fn the_seventeenth_browser_replaces_the_one_that_was_used_longest_ago() {
        let mut all = browsers();
        let secrets: Vec<_> = (0..16).map(|n| all.add(BrowserLabel::default(), [], NOW + n)).collect();
        id(&mut all, &secrets[0], NOW + 20, true);
        all.add(BrowserLabel::default(), [&*secrets[5]], NOW + 21);
        all.add(BrowserLabel::default(), [], NOW + 22);
        let out: Vec<_> = (0..16).filter(|n| id(&mut all, &secrets[*n], NOW + 23, false).is_none()).collect();
        assert_eq!(out, [1, 5]);
    }

    #[test]
    fn the_lock_needs_a_password_ignores_looks_and_stays_closed() {
        let mut all = browsers();
        let [a, b, c] = [(); 3].map(|()| all.add(BrowserLabel::default(), [], NOW));
        let by = id(&mut all, &a, NOW + 2 * LOCK, true).unwrap();
        assert_eq!(all.lock(&by), None);
        all.set_password(Some(Password::default()), &by);
        assert!(id(&mut all, &a, NOW + 3 * LOCK - 1, false).is_some());
        assert_eq!(all.admit([&*a], NOW + 3 * LOCK, true), SignInStatus::Locked(Some(BrowserLabel::default())));
        assert_eq!(all.admit([&*a], NOW + 2 * LOCK, true), SignInStatus::Locked(None));
        assert!(matches!(all.admit([&*b], NOW - LOCK, true), SignInStatus::Locked(_)), "the clock was put back");
        let by = id(&mut all, &c, NOW, true).unwrap();
        all.set_password(None, &by);
        assert_eq!([&a, &b, &c].map(|s| id(&mut all, s, NOW, true).is_some()), [false, false, true]);
    }

    #[test]
    fn looks_write_nothing_and_use_at_most_every_ten_minutes() {
        let mut all = browsers();
        let secret = all.add(BrowserLabel::default(), [], NOW);
        let mut writes = |is_use| {
            all.take_unsaved();
            let writes = (0..3600).filter(|s| {
                id(&mut all, &secret, NOW + s * 1000, is_use);
                all.is_due(NOW + s * 1000) && all.take_unsaved().is_some()
            });
            writes.count()
        };
        assert_eq!((writes(false), writes(true)), (0, 6));
    }

    #[test]
    fn a_person_pushes_out_only_their_own_browsers_and_never_becomes_an_owner() {
        let mut all = browsers();
        let owner = all.add(BrowserLabel::default(), [], NOW);
        let hers: Vec<_> =
            (1..=40).map(|n| all.add_as(Some("ann".into()), BrowserLabel::default(), [], NOW + n)).collect();
        assert!(id(&mut all, &owner, NOW, false).is_some() && all.all.len() == BROWSERS_MAX + 1);
        let browser = id(&mut all, &hers[39], NOW, false).unwrap();
        assert!(all.person_of(&browser).is_none(), "no such person exists");
        assert!(id(&mut all, &hers[38], NOW + 2 * LOCK, false).is_none(), "it locks without the device's password");
        // An older release drops the fields that it does not know.
        all.all.iter_mut().for_each(|browser| browser.person = None);
        assert!(id(&mut all, &hers[39], NOW, false).is_none());
    }

    #[test]
    fn the_devices_password_ends_with_the_owner_who_set_it() {
        let person = |id: &str, role| Person {
            id: id.into(),
            profile: super::super::people::Profile { role, ..Default::default() },
            password: Password::default(),
            password_ms: 0,
        };
        for is_removed in [true, false] {
            let mut all = browsers();
            ["pat", "sam"].into_iter().for_each(|name| all.put_person(person(name, PersonRole::Owner), ""));
            let [pats, first] = [Some("pat".into()), None].map(|who| all.add_as(who, BrowserLabel::default(), [], NOW));
            let [by_pat, by_first] = [&pats, &first].map(|secret| id(&mut all, secret, NOW, true).unwrap());
            all.set_password(Some(Password::default()), &by_pat);
            let nameless = all.add(BrowserLabel::default(), [], NOW);
            all.remove_person("sam", &by_first);
            assert!(all.password().is_some());
            match is_removed {
                true => all.remove_person("pat", &by_first),
                false => all.put_person(person("pat", PersonRole::Viewer), &by_first),
            }
            assert!(all.password().is_none());
            assert_eq!([&first, &nameless].map(|secret| id(&mut all, secret, NOW, true).is_some()), [true, false]);
        }
    }

    #[test]
    fn browsers_get_names_of_our_own() {
        for (agent, name) in [
            ("Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0", "Firefox, Linux"),
            (
                "Mozilla/5.0 (Linux; Android 10; K) AppleWebKit/537.36 Chrome/140.0 Mobile Safari/537.36",
                "Chrome, Android",
            ),
            ("Mozilla/5.0 (iPhone; CPU iPhone OS 18_0 like Mac OS X) Version/18.0 Safari/604.1", "Safari, iPhone"),
            ("Mozilla/5.0 (Windows NT 10.0) Chrome/140.0 Safari/537.36 Edg/140.0", "Edge, Windows"),
            ("curl/8.0", ""),
        ] {
            assert_eq!(BrowserLabel::new(agent, None).name, name);
        }
    }
}
