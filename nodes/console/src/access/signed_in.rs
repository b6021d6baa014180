//! The browser behind a request, and the cookie by which it is known. `front` finds it before a handler runs.

use actix_web::HttpRequest;
use actix_web::http::header::COOKIE;
use zoneward_http::api::Api;
use zoneward_http::api::queries::people::PersonView;
use zoneward_http::api::share::SourceShare;
use zoneward_http::console_auth::people::{PersonRole, Profile};

#[derive(Clone, Debug)]
pub struct SignedIn {
    pub id: String,
    /// `None`: an owner who signed in with a code or the node's password.
    pub person: Option<PersonView>,
}

impl SignedIn {
    pub fn role(&self) -> PersonRole {
        match &self.person {
            Some(person) => person.profile.role,
            None => PersonRole::Owner,
        }
    }

    /// Whether its person must choose a new password first.
    pub fn is_expired(&self) -> bool {
        self.person.as_ref().is_some_and(|person| person.is_expired)
    }

    /// The backups that it may read.
    pub fn share(&self) -> SourceShare {
        match self.person.as_ref().map(|person| &person.profile) {
            None | Some(Profile { role: PersonRole::Owner, .. }) => SourceShare::All,
            Some(Profile { role: PersonRole::Member, sources, .. }) => SourceShare::Only(sources.clone()),
            Some(Profile { role: PersonRole::Viewer, .. }) => SourceShare::Only(Default::default()),
        }
    }
}

/// The values of this console's cookie in a request.
pub fn secrets(api: &Api, req: &HttpRequest) -> Vec<String> {
    cookies(req, &api.console_auth.cookie).map(str::to_owned).collect()
}

/// The values of all cookies of this name. Two consoles on one host may each have set one.
pub fn cookies<'a>(req: &'a HttpRequest, name: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = req.headers().get_all(COOKIE).filter_map(|v| v.to_str().ok()).flat_map(|v| v.split(';'));
    pairs.filter_map(move |pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}
