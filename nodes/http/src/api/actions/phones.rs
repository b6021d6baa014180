//! Opens the console to the network, and signs a phone in.

use std::time::Duration;

use zoneward_sectors::ids::Digest;
use zoneward_zone::util::clock::now_ms;

use super::browsers::save;
use crate::api::{Api, Problem};
use crate::console_auth::link;

/// The daemon opens the port within this time.
const OPENING: Duration = Duration::from_secs(20);

/// A sign-in for a phone, with the address and certificate that it will meet.
#[derive(Debug)]
pub struct PhonePass {
    /// It signs in once.
    pub link: String,
    pub url: String,
    /// Of the node's own certificate.
    pub fingerprint: Option<Digest>,
}

/// `person` is the id of the person whom the link signs in; `None`: an owner.
pub async fn let_in(api: &Api, person: Option<String>) -> Result<PhonePass, Problem> {
    let auth = &api.console_auth;
    if person.as_ref().is_some_and(|id| auth.browsers().person(id).is_none()) {
        return Err(Problem::not_found(&t!("no such person exists on this node")));
    }
    let mut places = auth.places.subscribe();
    if places.borrow().as_ref().is_none_or(|places| places.tls.is_none()) {
        auth.browsers().let_phones_in(true);
        save(api).await?;
    }
    let opened = places.wait_for(|places| places.as_ref().is_some_and(|places| places.tls.is_some()));
    let places = tokio::time::timeout(OPENING, opened).await.ok().and_then(|places| places.ok()?.clone());
    let Some((url, fingerprint)) = places.and_then(|places| Some((places.tls_url()?, places.fingerprint))) else {
        auth.browsers().let_phones_in(false);
        save(api).await?;
        return Err(Problem::conflict(
            "cannot make the console available on the network: see the daemon's log for the cause",
        ));
    };
    Ok(PhonePass { link: link(&url, &auth.codes().make_for(person, now_ms())), url, fingerprint })
}

/// Closes what [`let_in`] has opened. A lost phone must not regain access when the next one is admitted.
pub async fn shut_out(api: &Api) -> Result<(), Problem> {
    api.console_auth.browsers().remove_remote();
    api.console_auth.browsers().let_phones_in(false);
    save(api).await
}
