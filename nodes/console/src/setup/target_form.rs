//! The settings and the credentials of a target: their fields, and saving them.

use actix_web::post;
use actix_web::web::{Data, Path};
use maud::{Html, html};
use zeroize::Zeroizing;
use zoneward_http::api::actions::targets::TargetPatch;
use zoneward_http::api::actions::{self, ChangeBasis};
use zoneward_http::api::views::TargetView;
use zoneward_http::api::{Api, queries};
use zoneward_model::planning::failure_domains::is_site_domain;
use zoneward_ops::targets::probe::ProbeStep;
use zoneward_targets::{Credentials, Url};

use super::target::draw;
use crate::widgets::form::{Field, Fields};
use crate::widgets::retry::{self, FormRetry, untrimmed};
use crate::{PageRequest, PageResult};

/// The checkbox that confirms an off-site location.
pub const KEPT_AWAY: &str = "kept_away";

#[post("/targets/{id}")]
pub async fn save(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let saved = async {
        let setup = queries::setup::setup(&api).await?;
        let (old, is_near) = setup.target(&id).map(|t| (TargetFormValues::of(t), t.is_found_near()))?;
        if is_near && old.place != "elsewhere" && fields.text("place") == "elsewhere" && !fields.has(KEPT_AWAY) {
            return Err(actions::targets::found_here());
        }
        actions::targets::change(&api, &id, ChangeBasis::Form(&fields.text("seen")), old.patch(&fields)).await
    };
    match saved.await {
        Ok(_) => Ok(v.redirect(format!("targets/{id}?saved#settings"))),
        Err(problem) => draw(&api, &v, &id, FormRetry::of(fields, problem)).await,
    }
}

#[post("/targets/{id}/credentials")]
pub async fn credentials(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let saved = async {
        let url = queries::setup::setup(&api).await?.target(&id)?.url.parse().ok();
        let patch = TargetPatch { credentials: url.map(|url| typed_secrets(&fields, &url)), ..TargetPatch::default() };
        actions::targets::change(&api, &id, ChangeBasis::Form(&fields.text("seen")), patch).await?;
        actions::target_checks::of_known(&api, &id)
    };
    match saved.await {
        Ok(_) => Ok(v.redirect(format!("targets/{id}#test"))),
        Err(problem) => draw(&api, &v, &id, FormRetry::of(fields, problem)).await,
    }
}

/// A target's settings as its form shows them.
struct TargetFormValues {
    name: String,
    place: &'static str,
    /// Amount, currency and unit.
    price: [String; 3],
    paid_until: String,
    quota: String,
    audit_budget: String,
    swap_every: String,
}

impl TargetFormValues {
    fn of(t: &TargetView) -> Self {
        let price = t.price.clone().map(|p| [p.amount, p.currency, p.per]);
        let said = if t.paid_until_from.as_deref() == Some("person") { t.paid_until.as_deref() } else { None };
        Self {
            name: t.name.clone(),
            place: place_of(t.domain.as_deref()),
            price: price.unwrap_or_else(|| [String::new(), String::new(), "month".into()]),
            paid_until: said.and_then(|at| at.split('T').next()).unwrap_or_default().to_owned(),
            quota: t.quota_bytes.map(whole).unwrap_or_default(),
            audit_budget: match t.audits.budget_bytes {
                Some(budget) if t.audits.budget_is_set => whole(budget),
                _ => String::new(),
            },
            swap_every: t
                .swap_every_seconds
                .map(|s| zoneward_ops::text::units::span(s.into()).to_string())
                .unwrap_or_default(),
        }
    }

    /// Only changed values are sent: a shown one may come from the target's operator.
    fn patch(&self, fields: &Fields) -> TargetPatch {
        let changed = |field: &str, shown: &str| Some(fields.text(field)).filter(|typed| typed != shown);
        let name = fields.text("name");
        let price = ["price", "currency", "per"].map(|field| fields.text(field));
        let [amount, currency, per] = &price;
        let price_text =
            if amount.is_empty() { String::new() } else { format!("{}{currency}/{per}", with_point(amount)) };
        TargetPatch {
            domain: changed("place", self.place).map(|place| domain(&place, &name)),
            name: Some(name),
            price: (price != self.price).then_some(price_text),
            paid_until: changed("paid_until", &self.paid_until),
            quota: changed("quota", &self.quota),
            audit_budget: changed("audit_budget", &self.audit_budget),
            swap_every: changed("swap_every", &self.swap_every),
            ..TargetPatch::default()
        }
    }
}

/// Reads `4,50` as `4.50`. `1,000` may mean one or a thousand, so it stays as it is, and is refused.
pub(super) fn with_point(amount: &str) -> String {
    match amount.split_once(',') {
        Some((whole, part)) if part.len() != 3 || whole == "0" => format!("{whole}.{part}"),
        _ => amount.to_owned(),
    }
}

/// A size as it can be typed: a whole number of the largest unit that divides it.
fn whole(bytes: u64) -> String {
    let units = (bytes.trailing_zeros() / 10).min(4);
    format!("{} {}", bytes >> (10 * units), ["B", "KiB", "MiB", "GiB", "TiB"][units as usize])
}

pub fn settings(v: &PageRequest, t: &TargetView, retry: &FormRetry) -> Html {
    let TargetFormValues { name, place, price: [amount, currency, per], paid_until, quota, audit_budget, swap_every } =
        TargetFormValues::of(t);
    let pers = [("month".into(), say!(v, "month")), ("TiB/month".into(), say!(v, "TiB per month"))];
    html! {
        form.card method="post" action=(v.to(format!("targets/{}", t.id))) {
            (retry.seen(&t.seen))
            (name_field(v, retry, &name))
            (place_field(v, retry, place))
            div.fields {
                (Field::new("price", say!(v, "Price"))
                    .fault(retry.plain_fault("price", say!(v, "Enter a number and a three-letter currency code.")))
                    .input("text", &retry.value("price", amount)))
                (Field::new("currency", say!(v, "Currency")).hint(html! { code translate="no" { "EUR, CNY, USD" } }).input("text", &retry.value("currency", currency)))
                (Field::new("per", say!(v, "Per")).select(&pers, &retry.value("per", per)))
            }
            (Field::new("paid_until", say!(v, "Paid until"))
                .hint(say!(v, "The Overview page reminds you 30 days in advance."))
                .fault(retry.plain_fault("paid_until", say!(v, "Enter a date, such as 2027-03-01.")))
                .input("date", &retry.value("paid_until", paid_until)))
            (Field::new("quota", say!(v, "Storage limit"))
                .hint(say!(v, "For example, 500 GiB. Leave it empty to use all available space."))
                .fault(retry.fault(v, "quota", say!(v, "This size cannot be used.")))
                .input("text", &retry.value("quota", quota)))
            @if t.audits.month_bytes.is_some() {
                (Field::new("audit_budget", say!(v, "Monthly download limit for audits"))
                    .hint(say!(v, "For example, 20 GiB. If empty, the limit is one twelfth of the stored data, and \
                         at least 1 GiB."))
                    .fault(retry.fault(v, "audit_budget", say!(v, "This size cannot be used.")))
                    .input("text", &retry.value("audit_budget", audit_budget)))
            }
            @if t.url.starts_with("file:") || t.swap_every_seconds.is_some() {
                (Field::new("swap_every", say!(v, "Disk rotation interval"))
                    .hint(say!(v, "For disks that you rotate, for example 7 d. Leave it empty if this disk stays connected."))
                    .fault(retry.fault(v, "swap_every", say!(v, "This interval cannot be used.")))
                    .input("text", &retry.value("swap_every", swap_every)))
            }
            (retry::save(v))
        }
    }
}

/// The form for new credentials of a target that has some.
pub fn new_secrets(v: &PageRequest, t: &TargetView, retry: &FormRetry) -> Html {
    let Some(url) = t.url.parse().ok().filter(Url::needs_credentials) else { return html! {} };
    let fault = retry.fault(
        v,
        "credentials",
        say!(v, "The target could not be accessed with these credentials, so the old ones were kept."),
    );
    // The zone keeps these, which are no secrets, unless new ones are given.
    let kept = ["pin", "host_key"].map(str::to_owned);
    html! {
        section #credentials {
            h2 { (say!(v, "Credentials")) }
            details.card open[fault.is_some()] {
                summary { (say!(v, "Update credentials")) }
                form.stack method="post" action=(v.to(format!("targets/{}/credentials", t.id))) autocomplete="off" {
                    (retry.seen(&t.seen))
                    (secret_fields(v, &url, &kept, fault.map(|fault| (ProbeStep::Login, fault))))
                    div { button { (say!(v, "Test and save")) } }
                }
            }
        }
    }
}

pub fn name_field(v: &PageRequest, retry: &FormRetry, stored: &str) -> Html {
    let advice = say!(v, "Choose a name that no other target has. Use only letters, digits, - _ and . in it.");
    Field::new("name", say!(v, "Name"))
        .fault(retry.plain_fault("name", advice))
        .input("text", &retry.value("name", stored))
}

/// The option of [`place_field`] that a failure domain falls under.
pub fn place_of(domain: Option<&str>) -> &'static str {
    domain.map_or("", |domain| if is_site_domain(domain) { "site" } else { "elsewhere" })
}

/// The failure domain of a target for an option of [`place_field`]; empty for none.
pub fn domain(place: &str, name: &str) -> String {
    if matches!(place, "site" | "elsewhere") { format!("{place}/{name}") } else { String::new() }
}

pub fn place_field(v: &PageRequest, retry: &FormRetry, stored: &str) -> Html {
    let places = [
        (String::new(), say!(v, "Detect automatically")),
        ("site".into(), say!(v, "On-site")),
        ("elsewhere".into(), say!(v, "Off-site")),
    ];
    let fault = retry.plain_fault(
        "place",
        say!(
            v,
            "This target is currently on one of your nodes or on-site. A fire would destroy it too, while the \
             Overview page would still report your files as safe."
        ),
    );
    let is_confirmed = retry.is_ticked(KEPT_AWAY, "place", false);
    let asks = fault.is_some() || is_confirmed;
    let select = Field::new("place", say!(v, "Location"))
        .fault(fault)
        .hint(say!(
            v,
            "Only an off-site target survives a fire. Choose “Off-site” only if that is true: Zoneward relies on \
             your answer."
        ))
        .select(&places, &retry.value("place", stored));
    html! {
        (select)
        @if asks { label.tick {
            input type="checkbox" name=(KEPT_AWAY) checked[is_confirmed];
            (say!(v, "Between backups it is kept in another building"))
        } }
    }
}

/// The names of the credentials that a kind of target takes.
fn secrets(url: &Url) -> &'static [&'static str] {
    match url {
        Url::File(_) | Url::Rclone(_) => &[],
        Url::Server(server) if server.pin.is_some() => &["token"],
        Url::Server(_) => &["token", "pin"],
        Url::S3(s3) if s3.server.tls => &["access_key_id", "secret_access_key", "ca"],
        Url::S3(_) => &["access_key_id", "secret_access_key"],
        Url::WebDav(dav) if dav.server.tls => &["user", "password", "ca"],
        Url::WebDav(_) => &["user", "password"],
        Url::Sftp(_) => &["user", "private_key", "host_key"],
    }
}

/// The credentials whose fields were filled in.
pub fn typed_secrets(fields: &Fields, url: &Url) -> Credentials {
    let value = |name: &str| match name {
        "password" => untrimmed(fields, name),
        _ => untrimmed(fields, name).trim().to_owned(),
    };
    let all: Vec<_> = secrets(url).iter().map(|name| (*name, Zeroizing::new(value(name)))).collect();
    Credentials::of(all.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (*name, value.as_str())))
}

/// The fields for credentials. They are always empty: `kept` names those that need not be typed again.
pub fn secret_fields(v: &PageRequest, url: &Url, kept: &[String], fault: Option<(ProbeStep, Html)>) -> Html {
    let field = |name: &'static str| {
        let (label, hint, step) = about(v, name);
        let hint = match kept.iter().any(|known| known == name) {
            true => Some(html! { (say!(v, "A value is already saved. Leave this empty to keep it.")) }),
            false => hint,
        };
        let field =
            Field::new(name, label).fault(fault.clone().filter(|(at, _)| Some(*at) == step).map(|(_, fault)| fault));
        let field = if let Some(hint) = hint { field.hint(hint) } else { field };
        match name {
            "private_key" | "host_key" => field.lines(""),
            "ca" => {
                html! { details { summary { (say!(v, "The server uses a self-signed certificate")) } (field.lines("")) } }
            }
            "token" | "password" | "secret_access_key" => field.input("password", ""),
            _ => field.input("text", ""),
        }
    };
    html! { @for name in secrets(url) { (field(name)) } }
}

/// The label and hint of a credential, and the step of the test that fails if it is wrong.
fn about(v: &PageRequest, name: &str) -> (String, Option<Html>, Option<ProbeStep>) {
    let secret = || Some(html! { (say!(v, "What you enter is stored encrypted and is never shown again.")) });
    let printed = |command: &str| Some(html! { (say!(v, "As printed by ")) code translate="no" { (command) } });
    match name {
        "token" => (say!(v, "Token"), secret(), Some(ProbeStep::Login)),
        "password" => (say!(v, "Password"), secret(), Some(ProbeStep::Login)),
        "secret_access_key" => (say!(v, "Secret access key"), secret(), Some(ProbeStep::Login)),
        "private_key" => (say!(v, "Private key, without a passphrase"), secret(), Some(ProbeStep::Login)),
        "access_key_id" => (say!(v, "Access key ID"), None, None),
        "pin" => (say!(v, "Server fingerprint"), printed("zoneward target serve"), Some(ProbeStep::Fingerprint)),
        "host_key" => (say!(v, "Server host key"), printed("ssh-keyscan HOST"), Some(ProbeStep::Fingerprint)),
        "ca" => (say!(v, "Certificate"), Some(html! { code translate="no" { "-----BEGIN CERTIFICATE-----" } }), None),
        _ => (say!(v, "User"), None, None),
    }
}

#[cfg(test)]
mod tests {
    use zoneward_ops::health::quotas::parse_price;

    use super::with_point;

    #[test]
    fn a_comma_that_may_group_thousands_is_refused() {
        let micros = |typed| Some(parse_price(&format!("{}CNY/month", with_point(typed))).ok()?.0?.micros);
        let read = ["4,50", "0,004", "1000", "1,000", "1,000.50"].map(micros);
        assert_eq!(read, [Some(4_500_000), Some(4_000), Some(1_000_000_000), None, None]);
    }
}
