//! Mail, handed to a server by SMTP.

use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{self, Certificate, TlsParameters};
use lettre::{Address, SmtpTransport, Transport};
use serde::{Deserialize, Serialize};
use zoneward_actors::log::chain;

use super::is_loopback;
use super::send::{LIMIT, Message};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Tls {
    /// TLS from the first byte, usually on port 465
    Implicit,
    /// STARTTLS, usually on port 587. A server without it is refused
    Starttls,
    /// No encryption: only to a server on this device, and without a password
    None,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Mail {
    pub to: Vec<String>,
    pub from: String,
    pub host: String,
    pub port: u16,
    pub tls: Tls,
    /// User and password.
    pub login: Option<(String, String)>,
    /// Further certificates to trust, in PEM.
    pub ca: Option<String>,
}

fn address(text: &str) -> Result<Address, String> {
    text.parse().map_err(|_| format!("{text:?} is not a mail address"))
}

impl Mail {
    /// Splits `HOST[:PORT]`. The port and the kind of TLS follow from each other if only one is given.
    pub fn server(text: &str, tls: Option<Tls>) -> Result<(String, u16, Tls), String> {
        let url = reqwest::Url::parse(&format!("smtp://{text}")).ok().filter(|_| !text.contains(['/', '@', '?', '#']));
        let parts = url.as_ref().and_then(|url| Some((url.host_str()?, url.port())));
        let (host, port) = parts.ok_or("the server is not a name or an address with an optional port")?;
        let tls = tls.unwrap_or(if port == Some(465) { Tls::Implicit } else { Tls::Starttls });
        let usual = match tls {
            Tls::Implicit => 465,
            Tls::Starttls => 587,
            Tls::None => 25,
        };
        Ok((host.trim_matches(['[', ']']).to_owned(), port.unwrap_or(usual), tls))
    }

    /// Checks what can be known without the server.
    pub fn check(&self) -> Result<(), String> {
        self.to.iter().chain([&self.from]).try_for_each(|text| address(text).map(drop))?;
        match self.tls {
            Tls::None if self.login.is_some() => Err("a password is never sent without TLS".into()),
            Tls::None if !is_loopback(&self.host) => {
                Err("mail without TLS goes only to a server on this device".into())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn send(&self, message: &Message) -> Result<String, String> {
        self.check()?;
        let from = address(&self.from)?;
        let id = format!("<{}@{}>", message.json["id"].as_str().unwrap_or_default(), from.domain());
        let mut mail = lettre::Message::builder()
            .from(Mailbox::new(Some("Zoneward".into()), from))
            .subject(&message.title)
            .message_id(Some(id))
            .header(ContentType::TEXT_PLAIN)
            // Keeps holiday replies away.
            .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".into()));
        for to in &self.to {
            mail = mail.to(address(to)?.into());
        }
        let mail = mail.body(message.text.clone()).map_err(|e| chain(&e))?;
        let answer = self.transport().and_then(|server| server.send(&mail)).map_err(|e| match e.status() {
            Some(code) if u16::from(code) == 535 => format!("the server refuses the user or the password: {e}"),
            _ => format!("{}:{}: {}", self.host, self.port, chain(&e)),
        })?;
        Ok(format!("{} {}", answer.code(), answer.first_line().unwrap_or_default()))
    }

    fn transport(&self) -> Result<SmtpTransport, lettre::transport::smtp::Error> {
        let trust = || {
            let mut trust = TlsParameters::builder(self.host.clone());
            if let Some(pem) = &self.ca {
                trust = trust.add_root_certificate(Certificate::from_pem(pem.as_bytes())?);
            }
            trust.build()
        };
        let tls = match self.tls {
            Tls::Implicit => client::Tls::Wrapper(trust()?),
            Tls::Starttls => client::Tls::Required(trust()?),
            Tls::None => client::Tls::None,
        };
        let mut server = SmtpTransport::builder_dangerous(&self.host).port(self.port).tls(tls).timeout(Some(LIMIT));
        if let Some((user, password)) = self.login.clone() {
            server = server.credentials(Credentials::new(user, password));
        }
        Ok(server.build())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_and_tls_follow_from_each_other() {
        for (text, tls, expected) in [
            ("mail.example", None, ("mail.example", 587, Tls::Starttls)),
            ("mail.example:465", None, ("mail.example", 465, Tls::Implicit)),
            ("mail.example", Some(Tls::Implicit), ("mail.example", 465, Tls::Implicit)),
            ("[::1]", Some(Tls::None), ("::1", 25, Tls::None)),
        ] {
            assert_eq!(Mail::server(text, tls), Ok((expected.0.to_owned(), expected.1, expected.2)));
        }
        for bad in ["", "smtp://mail.example", "ann:secret@mail.example", "mail.example:70000", "mail example"] {
            assert!(Mail::server(bad, None).is_err_and(|why| !why.contains("secret")), "{bad}");
        }
    }

    #[test]
    fn plain_text_stays_on_this_device_and_carries_no_password() {
        let mail = |host: &str, login: bool| Mail {
            to: vec!["ann@home.example".into()],
            from: "ann@home.example".into(),
            host: host.into(),
            port: 25,
            tls: Tls::None,
            login: login.then(|| ("ann".into(), "secret".into())),
            ca: None,
        };
        let fine = [("localhost", false), ("::1", false), ("localhost", true), ("localhost.example", false)]
            .map(|(host, login)| mail(host, login).check().is_ok());
        assert_eq!(fine, [true, true, false, false]);
    }
}
