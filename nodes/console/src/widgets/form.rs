//! Forms: reading their fields, and drawing a field with its hint and its error.

use std::future::Future;
use std::pin::Pin;

use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::web::Bytes;
use actix_web::{FromRequest, HttpRequest};
use maud::{Html, ToHtml, html};
use percent_encoding::percent_decode;

/// The fields of a posted form, or else of the query. A name may come several times, and values are bytes, as names of
/// files are. It has no `Debug`: a value may be a secret.
#[derive(Clone, Default)]
pub struct Fields(Vec<(Vec<u8>, Vec<u8>)>);

impl Fields {
    pub fn parse(text: &[u8]) -> Self {
        let plain = |part: &[u8]| {
            let spaced: Vec<u8> = part.iter().map(|b| if *b == b'+' { b' ' } else { *b }).collect();
            percent_decode(&spaced).collect::<Vec<u8>>()
        };
        let pair = |pair: &[u8]| {
            let mut halves = pair.splitn(2, |b| *b == b'=').map(plain);
            (halves.next().unwrap_or_default(), halves.next().unwrap_or_default())
        };
        Self(text.split(|b| *b == b'&').filter(|pair| !pair.is_empty()).map(pair).collect())
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().filter(move |(key, _)| key == name.as_bytes()).map(|(_, value)| value.as_slice())
    }

    pub fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    /// The first value as text, without spaces around it. Empty if there is none.
    pub fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(self.all(name).next().unwrap_or_default()).trim().to_owned()
    }
}

/// A parameter as it is: a name may begin or end with a space.
pub fn exact(fields: &Fields, key: &str) -> Option<String> {
    fields.all(key).next().filter(|value| !value.is_empty()).map(|value| String::from_utf8_lossy(value).into_owned())
}

impl FromRequest for Fields {
    type Error = actix_web::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self, Self::Error>>>>;

    fn from_request(req: &HttpRequest, payload: &mut Payload) -> Self::Future {
        if req.method() != Method::POST {
            return Box::pin(std::future::ready(Ok(Self::parse(req.query_string().as_bytes()))));
        }
        let body = Bytes::from_request(req, payload);
        Box::pin(async move { Ok(Self::parse(&body.await?)) })
    }
}

/// One labelled field. Its name is also its id.
pub struct Field<'a> {
    name: &'a str,
    label: String,
    hint: Option<Html>,
    fault: Option<Html>,
}

impl<'a> Field<'a> {
    pub fn new(name: &'a str, label: String) -> Self {
        Self { name, label, hint: None, fault: None }
    }

    /// The effect of the setting, in words.
    pub fn hint(self, hint: impl ToHtml) -> Self {
        Self { hint: Some(hint.to_html()), ..self }
    }

    pub fn fault(self, fault: Option<Html>) -> Self {
        Self { fault, ..self }
    }

    /// `kind` is the `type` of the element: `text`, `password`, `date` …
    pub fn input(self, kind: &str, value: &str) -> Html {
        let (about, invalid) = self.described();
        self.around(html! {
            input id=(self.name) name=(self.name) type=(kind) value=(value) aria-describedby=[about] aria-invalid=[invalid]
                autofocus[invalid.is_some()] autocapitalize="none" spellcheck="false";
        })
    }

    /// A browser does not autofill it with a saved password.
    pub fn new_password(self) -> Html {
        let (about, invalid) = self.described();
        self.around(html! {
            input id=(self.name) name=(self.name) type="password" autocomplete="new-password" aria-describedby=[about]
                aria-invalid=[invalid] autofocus[invalid.is_some()];
        })
    }

    pub fn lines(self, value: &str) -> Html {
        let (about, invalid) = self.described();
        self.around(html! {
            textarea id=(self.name) name=(self.name) rows="4" aria-describedby=[about] aria-invalid=[invalid]
                autocapitalize="none" spellcheck="false" translate="no" { (value) }
        })
    }

    /// `options` are values with their labels.
    pub fn select(self, options: &[(String, String)], chosen: &str) -> Html {
        let (about, invalid) = self.described();
        self.around(html! {
            select id=(self.name) name=(self.name) aria-describedby=[about] aria-invalid=[invalid] {
                @for (value, label) in options { option value=(value) selected[value == chosen] { (label) } }
            }
        })
    }

    fn described(&self) -> (Option<String>, Option<&'static str>) {
        let about = (self.hint.is_some() || self.fault.is_some()).then(|| format!("{}-about", self.name));
        (about, self.fault.as_ref().map(|_| "true"))
    }

    fn around(&self, control: Html) -> Html {
        html! {
            div.field {
                label for=(self.name) { (self.label) }
                (control)
                @if let (Some(id), _) = self.described() {
                    div id=(id) {
                        @if let Some(fault) = &self.fault { p.fault role="alert" { (fault) } }
                        @if let Some(hint) = &self.hint { p.hush { (hint) } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_keep_repeated_names_and_bytes_that_are_no_text() {
        let fields = Fields::parse(b"path=a+b%2B&path=%FF%3D&past&&name=+x=y+");
        assert_eq!(fields.all("path").collect::<Vec<_>>(), [&b"a b+"[..], b"\xff="]);
        assert_eq!((fields.has("past"), fields.has("")), (true, false));
        assert_eq!((fields.text("name"), fields.text("none")), ("x=y".into(), String::new()));
    }
}
