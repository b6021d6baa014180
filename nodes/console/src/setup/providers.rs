//! A new target by its provider: a few fields instead of its address.

use actix_web::web::{Data, Path};
use actix_web::{get, post};
use maud::{Html, html};
use zoneward_http::api::actions::drafts;
use zoneward_http::api::{Api, Problem};

use crate::visit::encoded;
use crate::widgets::addresses;
use crate::widgets::form::{Field, Fields};
use crate::widgets::parts::{back, choice, heading, name};
use crate::widgets::retry::FormRetry;
use crate::{MenuEntry, Page, PageRequest, PageResult};

pub struct Provider {
    id: &'static str,
    /// Empty for a generic kind of server.
    brand: &'static str,
    /// With each field in braces.
    address: &'static str,
    /// Each field with an example.
    fields: &'static [(&'static str, &'static str)],
}

const BUCKET: (&str, &str) = ("bucket", "family-backup");
const FOLDER: (&str, &str) = ("folder", "backup");

pub const ALL: [Provider; 10] = [
    Provider {
        id: "webdav",
        brand: "",
        address: "webdav://{server}/{folder}",
        fields: &[("server", "nas.example.org:5006"), FOLDER],
    },
    Provider { id: "sftp", brand: "", address: "sftp://{server}/~/{folder}", fields: &[("server", "nas"), FOLDER] },
    Provider {
        id: "b2",
        brand: "Backblaze B2",
        address: "s3://s3.{region}.backblazeb2.com/{bucket}",
        fields: &[("region", "eu-central-003"), BUCKET],
    },
    Provider {
        id: "hetzner",
        brand: "Hetzner Object Storage",
        address: "s3://{region}.your-objectstorage.com/{bucket}?region={region}",
        fields: &[("region", "fsn1"), BUCKET],
    },
    Provider {
        id: "wasabi",
        brand: "Wasabi",
        address: "s3://s3.{region}.wasabisys.com/{bucket}?region={region}",
        fields: &[("region", "eu-central-1"), BUCKET],
    },
    Provider {
        id: "r2",
        brand: "Cloudflare R2",
        address: "s3://{account}.r2.cloudflarestorage.com/{bucket}?region=auto",
        fields: &[("account", "0123456789abcdef0123456789abcdef"), BUCKET],
    },
    Provider {
        id: "aws",
        brand: "Amazon S3",
        address: "s3://s3.{region}.amazonaws.com/{bucket}?region={region}",
        fields: &[("region", "eu-central-1"), BUCKET],
    },
    Provider {
        id: "nextcloud",
        brand: "Nextcloud",
        address: "webdav://{server}/remote.php/dav/files/{user}/{folder}",
        fields: &[("server", "cloud.example.org"), ("user", "ann"), FOLDER],
    },
    Provider {
        id: "jianguoyun",
        brand: "坚果云",
        address: "webdav://dav.jianguoyun.com/dav/{folder}",
        fields: &[FOLDER],
    },
    Provider {
        id: "s3",
        brand: "",
        address: "s3://{server}/{bucket}",
        fields: &[("server", "s3.example.org"), BUCKET],
    },
];

impl Provider {
    fn of(id: &str) -> Result<&'static Self, Problem> {
        ALL.iter().find(|provider| provider.id == id).ok_or_else(addresses::no_page)
    }

    fn title(&self, v: &PageRequest) -> Html {
        match self.id {
            "webdav" => html! { (say!(v, "NAS (WebDAV)")) },
            "sftp" => html! { (say!(v, "NAS or server (SSH)")) },
            "s3" => html! { (say!(v, "Other S3 storage")) },
            _ => name(self.brand),
        }
    }

    fn needs(&self, v: &PageRequest) -> String {
        match self.address.split(':').next() {
            Some("s3") => say!(v, "Requires a private bucket and an access key for it"),
            Some("sftp") => say!(v, "Requires a user with an SSH key"),
            _ => say!(v, "Requires a user name and a password"),
        }
    }

    fn address(&self, typed: &Fields) -> Result<String, Problem> {
        self.fields.iter().try_fold(self.address.to_owned(), |address, (field, _)| {
            let text = typed.text(field);
            let only = |text: &str, marks: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c));
            let (value, is_valid) = match *field {
                "folder" => (encoded(text.trim_matches('/')), true),
                "user" => (encoded(&text), !text.contains('/')),
                "server" => {
                    // People copy it from their browser.
                    let server = text.trim_start_matches("https://").trim_end_matches('/');
                    (server.to_owned(), only(server, "-.:[]"))
                }
                "bucket" => (text.clone(), only(&text, "-._")),
                _ => (text.clone(), only(&text, "-")),
            };
            if !is_valid || value.is_empty() {
                return Err(Problem::value(&format!("/{field}"), ""));
            }
            Ok(address.replace(&format!("{{{field}}}"), &value))
        })
    }
}

pub fn list(v: &PageRequest) -> Html {
    html! {
        section {
            h2 { (say!(v, "NAS or online storage")) }
            ul.choices { @for p in &ALL { (choice(&v.to(format!("providers/{}", p.id)), p.title(v), p.needs(v))) } }
        }
    }
}

#[get("/providers/{id}")]
pub async fn show(api: Data<Api>, v: PageRequest, id: Path<String>) -> PageResult {
    v.show(&api, page(&v, Provider::of(&id)?, &FormRetry::default())).await
}

#[post("/providers/{id}")]
pub async fn begin(api: Data<Api>, v: PageRequest, id: Path<String>, fields: Fields) -> PageResult {
    let provider = Provider::of(&id)?;
    match async { drafts::begin(&api, provider.address(&fields)?, Some(provider.id.into())).await }.await {
        Ok(draft) => Ok(v.redirect(format!("targets/new?draft={draft}"))),
        Err(problem) => v.show(&api, page(&v, provider, &FormRetry::of(fields, problem))).await,
    }
}

pub fn page(v: &PageRequest, provider: &Provider, retry: &FormRetry) -> Page {
    let field = |(field, example): &(&str, &str)| {
        let label = match *field {
            "server" => say!(v, "Server"),
            "region" => say!(v, "Region"),
            "account" => say!(v, "Account ID"),
            "bucket" => say!(v, "Bucket"),
            "user" => say!(v, "User"),
            _ => say!(v, "Folder"),
        };
        let fault = match *field {
            "server" => {
                say!(
                    v,
                    "Enter only the server name and port, as in the example. Unencrypted http is not supported here."
                )
            }
            _ => say!(v, "Fill this in as shown in the example."),
        };
        Field::new(field, label)
            .hint(html! { (say!(v, "For example ")) (name(example)) })
            .fault(retry.plain_fault(field, fault))
            .input("text", &retry.value(field, ""))
    };
    let names: Vec<_> = provider.fields.iter().map(|(field, _)| *field).collect();
    let body = html! {
        (back(v, "targets/new", say!(v, "Choose a different location")))
        (heading(provider.title(v), say!(v, "{needs}. The next page asks for the credentials and tests them.", needs = provider.needs(v))))
        (retry.notice(v, &names))
        form.card method="post" action=(v.to(format!("providers/{}", provider.id))) autocomplete="off" {
            @for one in provider.fields { (field(one)) }
            div { button { (say!(v, "Continue")) } }
        }
    };
    retry.finish(Page::new(MenuEntry::Setup, say!(v, "Add a target"), body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_example_gives_an_address_and_no_field_reaches_into_another_part_of_it() {
        for provider in &ALL {
            let typed: Vec<_> = provider.fields.iter().map(|(field, example)| format!("{field}={example}")).collect();
            let address = provider.address(&Fields::parse(typed.join("&").as_bytes())).unwrap();
            assert!(address.parse::<zoneward_targets::Url>().is_ok(), "{address}");
        }
        let address = |id, typed: &str| Provider::of(id).unwrap().address(&Fields::parse(typed.as_bytes())).ok();
        assert_eq!(
            address("nextcloud", "server=https://c.example/&user=a@b&folder=/my+backup?/").as_deref(),
            Some("webdav://c.example/remote.php/dav/files/a%40b/my%20backup%3F")
        );
        for bad in ["region=other.example/&bucket=b", "region=a&bucket=b?x", "region=&bucket=b"] {
            assert_eq!(address("aws", bad), None, "{bad}");
        }
        assert_eq!(address("s3", "server=ann:secret@s3.example&bucket=b"), None);
    }
}
