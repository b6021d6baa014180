//! Mail, handed to a server by SMTP.

use std::time::Duration;

use lettre::Address;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0};
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{Certificate, SmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail as MailFrom, Rcpt};
use lettre::transport::smtp::extension::{ClientId, MailBodyParameter, MailParameter};
use lettre::transport::smtp::response::Response;
use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_targets::how_to_certify;
use zoneward_targets::http_client::is_loopback;
use zoneward_zone::util::log::chain;

use super::Undelivered;
use super::send::{LIMIT, Message};

/// Time for the answer to `QUIT`.
const FAREWELL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MailTls {
    /// TLS from the first byte.
    Implicit,
    Starttls,
    None,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Mail {
    pub to: Vec<String>,
    pub from: String,
    pub host: String,
    pub port: u16,
    pub tls: MailTls,
    /// User and password.
    pub login: Option<(String, String)>,
    /// Further certificates to trust, in PEM.
    pub ca: Option<String>,
}

fn address(text: &str) -> Result<Address, Text> {
    text.parse().map_err(|_| t!("{text:?} is not an email address"))
}

impl Mail {
    /// A channel that still lacks its password. The sender is the user if that is an address, else the first recipient.
    pub fn new(
        to: Vec<String>,
        from: Option<String>,
        (server, tls): (&str, Option<MailTls>),
        user: Option<String>,
    ) -> Result<Self, Text> {
        let (host, port, tls) = Self::server(server, tls)?;
        let from = from.iter().chain(user.iter().filter(|user| user.contains('@'))).chain(&to).next().cloned();
        let login = user.map(|user| (user, String::new()));
        let mail = Self { to, from: from.unwrap_or_default(), host, port, tls, login, ca: None };
        mail.check().map(|()| mail)
    }

    /// Splits `HOST[:PORT]`. The port and the kind of TLS follow from each other if only one is given.
    pub fn server(text: &str, tls: Option<MailTls>) -> Result<(String, u16, MailTls), Text> {
        let has_other_parts = text.contains(['/', '@', '?', '#']);
        let url = if has_other_parts { None } else { reqwest::Url::parse(&format!("smtp://{text}")).ok() };
        let parts = url.as_ref().and_then(|url| Some((url.host_str()?, url.port())));
        let (host, port) = parts.ok_or("the server must be a host name or an address, with an optional port")?;
        let tls = tls.unwrap_or(if port == Some(465) { MailTls::Implicit } else { MailTls::Starttls });
        let usual = match tls {
            MailTls::Implicit => 465,
            MailTls::Starttls => 587,
            MailTls::None => 25,
        };
        Ok((host.trim_matches(['[', ']']).to_owned(), port.unwrap_or(usual), tls))
    }

    /// Checks what can be known without the server.
    pub fn check(&self) -> Result<(), Text> {
        for text in self.to.iter().chain([&self.from]) {
            address(text)?;
        }
        match self.tls {
            MailTls::None if self.login.is_some() => Err(t!("a password is never sent without TLS")),
            MailTls::None if !is_loopback(&self.host) => {
                Err(t!("email without TLS can be sent only to a server on this node"))
            }
            _ => Ok(()),
        }
    }

    /// Sends a message to all recipients that the server accepts. One dead address must not block the others.
    pub(super) fn send(&self, message: &Message) -> Result<String, Undelivered> {
        self.check()?;
        let from = address(&self.from)?;
        let to = self.to.iter().map(|to| address(to)).collect::<Result<Vec<_>, _>>()?;
        let id = format!("<{}@{}>", message.json["id"].as_str().unwrap_or_default(), from.domain());
        let mail = lettre::Message::builder()
            .from(Mailbox::new(Some("Zoneward".into()), from.clone()))
            .subject(&message.title)
            .message_id(Some(id))
            .header(MIME_VERSION_1_0)
            .header(ContentType::TEXT_PLAIN)
            // Suppresses out-of-office replies.
            .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".into()));
        let mail = to.iter().fold(mail, |mail, to| mail.to(to.clone().into()));
        let mail = mail.body(message.text.clone()).map_err(|e| chain(&e))?.formatted();

        let mut server = self.connect().map_err(|e| self.cause(&e))?;
        let handed = self.hand_over(&mut server, from, to, &mail);
        // The server has accepted the message. A timeout now must not undo that.
        let _ = server.set_timeout(Some(FAREWELL)).map(|()| server.quit());
        match handed.map_err(|e| self.cause(&e))? {
            (Some(answer), refused) if refused.is_empty() => {
                Ok(format!("{} {}", answer.code(), answer.first_line().unwrap_or_default()))
            }
            (Some(_), refused) => Err(Undelivered {
                why: t!("only the other recipients received it: {}", Text::join(refused.iter(), "; ")),
                in_part: true,
            }),
            (None, refused) => Err(Text::join(refused.iter(), "; ").into()),
        }
    }

    fn cause(&self, e: &SmtpError) -> Text {
        match e.status() {
            Some(code) if u16::from(code) == 535 => t!("the server rejected the user name or the password: {e}"),
            _ => {
                how_to_certify(&chain(e), &self.host).unwrap_or_else(|| t!("{}:{}: {}", self.host, self.port, chain(e)))
            }
        }
    }

    fn connect(&self) -> Result<SmtpConnection, SmtpError> {
        let trust = || {
            let mut trust = TlsParameters::builder(self.host.clone());
            if let Some(pem) = &self.ca {
                trust = trust.add_root_certificate(Certificate::from_pem(pem.as_bytes())?);
            }
            trust.build()
        };
        let me = ClientId::default();
        let at_once = (self.tls == MailTls::Implicit).then(trust).transpose()?;
        let mut server = SmtpConnection::connect((&*self.host, self.port), Some(LIMIT), &me, at_once.as_ref(), None)?;
        if self.tls == MailTls::Starttls {
            server.starttls(&trust()?, &me)?;
        }
        if let Some((user, password)) = self.login.clone() {
            server.auth(DEFAULT_MECHANISMS, &Credentials::new(user, password))?;
        }
        Ok(server)
    }

    /// Returns the server's reply, unless it accepts no recipient, and its refusals of recipients.
    fn hand_over(
        &self,
        server: &mut SmtpConnection,
        from: Address,
        readers: Vec<Address>,
        mail: &[u8],
    ) -> Result<(Option<Response>, Vec<Text>), SmtpError> {
        // Subject and text are encoded. Addresses cannot be.
        let is_ascii = self.to.iter().chain([&self.from]).all(|address| address.is_ascii());
        let wide = vec![MailParameter::SmtpUtfEight, MailParameter::Body(MailBodyParameter::EightBitMime)];
        server.command(MailFrom::new(Some(from), if is_ascii { Vec::new() } else { wide }))?;
        let mut refused = Vec::new();
        for to in readers {
            match server.command(Rcpt::new(to.clone(), Vec::new())) {
                Err(e) if e.status().is_some() => refused.push(t!("the server rejected the address {to}: {e}")),
                answer => _ = answer?,
            }
        }
        if refused.len() == self.to.len() {
            return Ok((None, refused));
        }
        server.command(Data)?;
        Ok((Some(server.message(mail)?), refused))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_and_tls_follow_from_each_other() {
        for (text, tls, expected) in [
            ("mail.example", None, ("mail.example", 587, MailTls::Starttls)),
            ("mail.example:465", None, ("mail.example", 465, MailTls::Implicit)),
            ("mail.example", Some(MailTls::Implicit), ("mail.example", 465, MailTls::Implicit)),
            ("[::1]", Some(MailTls::None), ("::1", 25, MailTls::None)),
        ] {
            assert_eq!(Mail::server(text, tls), Ok((expected.0.to_owned(), expected.1, expected.2)));
        }
        for bad in ["", "smtp://mail.example", "ann:secret@mail.example", "mail.example:70000", "mail example"] {
            assert!(Mail::server(bad, None).is_err_and(|why| !why.english().contains("secret")), "{bad}");
        }
    }

    #[test]
    fn plain_text_stays_on_this_device_and_carries_no_password() {
        let mail = |host: &str, login: bool| Mail {
            to: vec!["ann@home.example".into()],
            from: "ann@home.example".into(),
            host: host.into(),
            port: 25,
            tls: MailTls::None,
            login: login.then(|| ("ann".into(), "secret".into())),
            ca: None,
        };
        let fine = [("localhost", false), ("::1", false), ("localhost", true), ("localhost.example", false)]
            .map(|(host, login)| mail(host, login).check().is_ok());
        assert_eq!(fine, [true, true, false, false]);
    }
}
