//! The text of `--from`: `[USER@]` and a socket, `HOST:PORT` or `container:NAME`.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerAddress {
    Socket(String),
    Tcp(String, u16),
    Container(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerLogin {
    pub user: Option<String>,
    pub address: ServerAddress,
}

impl ServerLogin {
    /// The error does not repeat the text, which may hold a password.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const FORM: &str =
            "--from expects USER@ followed by the absolute path of a socket, HOST:PORT, or container:NAME";
        let before_path = &text[..text.find('/').unwrap_or(text.len())];
        let (user, place) = before_path.rfind('@').map_or((None, text), |at| (Some(&text[..at]), &text[at + 1..]));
        if user.is_some_and(|user| user.contains(':')) {
            return Err("--from must not contain a password: put it in a file, and specify that with --password-file");
        }
        let is_plain = |name: &str, signs: &str| {
            !name.is_empty()
                && !name.starts_with('-')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
        };
        let address = match place.rsplit_once(':') {
            _ if text.contains(char::is_control) || user == Some("") => return Err(FORM),
            _ if place.starts_with('/') => ServerAddress::Socket(place.into()),
            Some((word, name)) if word.eq_ignore_ascii_case("container") && is_plain(name, "-_.") => {
                ServerAddress::Container(name.into())
            }
            Some((host, port)) => {
                let v6 =
                    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).filter(|host| is_plain(host, ":."));
                let host = v6.or(Some(host).filter(|host| is_plain(host, "-_."))).ok_or(FORM)?;
                ServerAddress::Tcp(host.into(), port.parse().ok().filter(|port| *port > 0).ok_or(FORM)?)
            }
            None => return Err(FORM),
        };
        Ok(Self { user: user.map(str::to_owned), address })
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => f.write_str(path),
            Self::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Container(name) => write!(f, "container:{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_comes_back_as_it_was_typed() {
        for place in ["/run/a@b:1/sock", "db.example:5432", "[::1]:3306", "container:app_db-1"] {
            assert_eq!(ServerLogin::parse(place).map(|l| (l.user, l.address.to_string())), Ok((None, place.into())));
            let login = ServerLogin::parse(&format!("ann@home@{place}")).unwrap();
            assert_eq!((login.user.as_deref(), &*login.address.to_string()), (Some("ann@home"), place));
        }
    }

    #[test]
    fn passwords_urls_and_options_are_refused() {
        for bad in [
            "ann:pw@db:1",
            "ann:p/w@db:1",
            "postgres://ann:pw@db:1/x",
            "db",
            "db:0",
            "@db:1",
            "-x:1",
            "container:-x",
            "a/b",
        ] {
            assert!(ServerLogin::parse(bad).is_err(), "{bad}");
        }
    }
}
