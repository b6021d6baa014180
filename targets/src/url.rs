//! URLs of targets: `file:///a/folder`, `zoneward://host:port/#fingerprint` for a target server,
//! `s3://host/bucket/folder`, `webdav://host/folder`, `sftp://host/directory`.
//!
//! URLs are shown, logged and stored in the zone's state, so they never carry a secret: a user and password in one is
//! refused, and the message does not repeat it.

mod net;
mod rclone;
mod server;

use std::ffi::OsString;
use std::fmt;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use std::str::FromStr;

use zoneward_base::message::messages;
use zoneward_base::text::is_blank;

pub use self::net::{S3Url, ServerHost, SftpUrl, WebDavUrl};
pub use self::rclone::RcloneUrl;
pub use self::server::ServerUrl;
use crate::limits::{PATH_LEN_MAX, URL_LEN_MAX};

/// The end of a message that lists the supported URLs.
const SUPPORTED: &str = "this release supports file:///path/to/folder, zoneward://host:port/#fingerprint, s3://host/bucket/folder, webdav://host/folder, sftp://host/folder and rclone://remote/folder";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Url {
    /// A directory of this machine, by its absolute path.
    File(PathBuf),
    S3(S3Url),
    WebDav(WebDavUrl),
    Sftp(SftpUrl),
    Server(ServerUrl),
    /// A folder of a remote in this node's rclone configuration.
    Rclone(RcloneUrl),
}

/// Why a text is not the URL of a target. No message repeats what could be a secret.
#[messages]
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum UrlError {
    #[error("the URL is empty; {SUPPORTED:t}")]
    Empty,
    #[error("the URL is longer than {URL_LEN_MAX} bytes")]
    TooLong,
    #[error("the path of the URL is longer than {PATH_LEN_MAX} bytes")]
    PathTooLong,
    #[error("this is not a URL: it has no scheme; {SUPPORTED:t}")]
    NoScheme,
    #[error(
        "{scheme}: is not yet supported for targets; {SUPPORTED:t} (for a folder with this name, write ./{scheme}:…)"
    )]
    UnknownScheme { scheme: String },
    #[error(
        "a URL must not contain a user name or password, because it is displayed and logged. Put them in the \
         credentials file; {SUPPORTED:t}"
    )]
    Credentials,
    #[error(
        "for a folder accessed over SSH, write sftp://host/folder and put the user in the credentials (for a local \
         folder with this name, begin with ./)"
    )]
    LikeScp,
    #[error("this is a Windows path to a share or a drive: mount it on this machine, and specify the mount point")]
    LikeWindows,
    #[error("~ is not expanded here: write the full path of the home directory")]
    Tilde,
    #[error("variables are not expanded here: write the full path")]
    Variable,
    #[error("it begins or ends with a space or a quote, or contains a full-width colon: type it again without them")]
    Pasted,
    #[error(
        "the URL must specify the server type: webdav://host/folder or s3://host/bucket/folder, or webdav+http:// or \
         s3+http:// without TLS"
    )]
    Web,
    #[error("a file URL refers to a folder on this machine, and must not have a host: {SUPPORTED:t}")]
    Host,
    #[error("the path of a file URL must begin with /; {SUPPORTED:t}")]
    NotAbsolute,
    #[error("a file URL must not have a query or fragment; write %3F for ? and %23 for # in a name")]
    QueryOrFragment,
    #[error("% in a URL must be followed by two hex digits; write %25 for a % in a name")]
    BadPercent,
    #[error("the path contains a NUL byte, an encoded slash or a control character")]
    BadByte,
    #[error("the URL has no server name; {SUPPORTED:t}")]
    NoHost,
    #[error("the server in the URL has an invalid name, address or port")]
    BadHost,
    #[error(
        "an s3 URL must begin with the server: s3://s3.eu-central-1.amazonaws.com/bucket/folder, s3://nas:9000/bucket"
    )]
    S3NeedsServer,
    #[error("the URL has no valid bucket name (3 to 63 letters, digits, dots and dashes): s3://host/bucket/folder")]
    NoBucket,
    #[error(
        "the URL must include a folder on the server: sftp://host/folder, or sftp://host/~/folder for one in the \
         home directory"
    )]
    NoFolder,
    #[error(
        "an rclone URL must contain a remote that rclone listremotes shows, and a folder in it: rclone://remote/folder"
    )]
    NoRemote,
    #[error("the path of the URL must not contain ..")]
    Climbs,
    #[error(
        "this URL does not accept this query; an s3 URL may have region=NAME and addressing=domain, and a URL \
         must not contain secrets"
    )]
    UnknownQuery,
    #[error("this URL must not have a fragment; write %23 for a # in a name")]
    Fragment,
    #[error("a target server's URL has the form zoneward://host:port/#fingerprint; {0}")]
    Server(&'static str),
    #[error("the current directory is unknown, so a relative path cannot be used; {SUPPORTED:t}")]
    NoCurrentDir,
}

impl Url {
    /// Parses a URL, or takes the text as a path: what a person types. A relative path starts at the current
    /// directory. A text that begins like a URL (`s3:…`) is never taken for a path: a mistyped URL must not become
    /// a folder.
    pub fn parse_or_path(text: &str) -> Result<Url, UrlError> {
        if text.is_empty() {
            return Err(UrlError::Empty);
        }
        if scheme_of(text).is_some() {
            return text.parse();
        }
        if text.chars().any(char::is_control) {
            return Err(UrlError::BadByte);
        }
        Url::check_path(text, Path::new(""))?;
        Url::from_path(Path::new(text))
    }

    pub fn has_scheme(text: &str) -> bool {
        scheme_of(text).is_some()
    }

    /// Refuses a path meant as another location, unless it exists as written. A relative one starts at `base`.
    pub fn check_path(text: &str, base: &Path) -> Result<(), UrlError> {
        match no_folder(text) {
            Some(slip) if !base.join(text).exists() => Err(slip),
            _ => Ok(()),
        }
    }

    /// Resolves `..` in a typed path, because the folder that it climbs out of may be deleted later.
    pub fn worked_out(self) -> Url {
        let Url::File(path) = self else { return self };
        let mut out = PathBuf::new();
        for part in path.components() {
            if part != Component::ParentDir {
                out.push(part);
                continue;
            }
            // The parent of a link is that of its destination.
            out = out.canonicalize().unwrap_or(out);
            out.pop();
        }
        Url::File(out)
    }

    /// A folder needs none, and rclone has its own.
    pub fn needs_credentials(&self) -> bool {
        !matches!(self, Url::File(_) | Url::Rclone(_))
    }

    /// The URL of a path; a relative one starts at the current directory.
    pub fn from_path(path: &Path) -> Result<Url, UrlError> {
        if path.as_os_str().as_bytes().contains(&0) {
            return Err(UrlError::BadByte);
        }
        let path = std::path::absolute(path).map_err(|_| UrlError::NoCurrentDir)?;
        checked(path)
    }
}

fn checked(path: PathBuf) -> Result<Url, UrlError> {
    if !path.is_absolute() {
        return Err(UrlError::NotAbsolute);
    }
    if path.as_os_str().len() > PATH_LEN_MAX {
        return Err(UrlError::PathTooLong);
    }
    // `components` drops doubled and trailing slashes and single dots, so that one folder has one spelling.
    Ok(Url::File(path.components().collect()))
}

/// Why a text was not meant as a new folder of that name. Taken as one, it would keep the backups on this machine.
fn no_folder(text: &str) -> Option<UrlError> {
    let server = text.strip_prefix("//").and_then(|rest| rest.split('/').next());
    let is_share = text.starts_with('\\') || server.is_some_and(|name| !Path::new("/").join(name).exists());
    let is_drive =
        matches!(text.as_bytes(), [letter, b':'] | [letter, b':', b'/' | b'\\', ..] if letter.is_ascii_alphabetic());
    let is_stray = |c| is_blank(c) || "\"'“”‘’<".contains(c);
    if is_share || is_drive {
        Some(UrlError::LikeWindows)
    } else if text.starts_with('~') {
        Some(UrlError::Tilde)
    } else if has_variable(text) {
        Some(UrlError::Variable)
    } else if text.starts_with(is_stray) || text.ends_with(is_blank) || text.contains("：/") {
        Some(UrlError::Pasted)
    } else {
        is_like_scp(text).then_some(UrlError::LikeScp)
    }
}

/// Whether a path has `$NAME`, `${NAME}` or `$(COMMAND)` as a shell writes them, or `%NAME%` as Windows does.
fn has_variable(text: &str) -> bool {
    let begins_name = |c: char| c.is_ascii_alphabetic() || "_{(".contains(c);
    let of_windows = text.strip_prefix('%').and_then(|rest| rest.split_once('%'));
    text.split('$').skip(1).any(|rest| rest.starts_with(begins_name))
        || of_windows.is_some_and(|(name, _)| name.starts_with(begins_name))
}

/// Whether a text names a server as `scp` does.
fn is_like_scp(text: &str) -> bool {
    let Some((server, _)) = text.split_once(':') else { return false };
    !server.contains('/') && (server.contains('@') || server.parse::<std::net::Ipv4Addr>().is_ok())
}

/// The scheme a text begins with: a letter and at least one more letter, digit, `+`, `-` or `.`, then a colon.
fn scheme_of(text: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = text.split_once(':')?;
    let fits = scheme.len() >= 2
        && scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b));
    fits.then_some((scheme, rest))
}

impl FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Url, UrlError> {
        if text.is_empty() {
            return Err(UrlError::Empty);
        }
        if text.len() > URL_LEN_MAX {
            return Err(UrlError::TooLong);
        }
        let (scheme, rest) = scheme_of(text).ok_or(UrlError::NoScheme)?;
        let authority_of = |rest: &str| rest.split(['/', '?', '#']).next().unwrap_or_default().to_owned();
        let authority = rest.strip_prefix("//").map(authority_of).unwrap_or_default();
        if authority.contains('@') {
            return Err(UrlError::Credentials);
        }
        match scheme.to_ascii_lowercase().as_str() {
            "file" => {}
            server::SCHEME => return Ok(Url::Server(ServerUrl::parse(rest)?)),
            "s3" => return S3Url::parse(true, rest).map(Url::S3),
            "s3+http" => return S3Url::parse(false, rest).map(Url::S3),
            "webdav" | "webdavs" => return WebDavUrl::parse(true, rest).map(Url::WebDav),
            "webdav+http" => return WebDavUrl::parse(false, rest).map(Url::WebDav),
            "http" | "https" => return Err(UrlError::Web),
            "sftp" => return SftpUrl::parse(rest).map(Url::Sftp),
            "rclone" => return RcloneUrl::parse(rest).map(Url::Rclone),
            _ => return Err(UrlError::UnknownScheme { scheme: scheme.chars().take(32).collect() }),
        }
        if !authority.is_empty() && !authority.eq_ignore_ascii_case("localhost") {
            return Err(UrlError::Host);
        }
        let path = match rest.strip_prefix("//") {
            Some(r) => r.get(authority.len()..).unwrap_or_default(),
            None => rest,
        };
        if path.contains(['?', '#']) {
            return Err(UrlError::QueryOrFragment);
        }
        if !path.starts_with('/') {
            return Err(UrlError::NotAbsolute);
        }
        if path.chars().any(char::is_control) {
            return Err(UrlError::BadByte);
        }
        checked(PathBuf::from(OsString::from_vec(percent_decode(path.as_bytes())?)))
    }
}

/// Decodes a percent-encoded text; `None` if it is invalid.
pub(crate) fn decode(text: &str) -> Option<String> {
    String::from_utf8(percent_decode(text.as_bytes()).ok()?).ok()
}

/// Refuses what the library lets pass: a `%` without two digits, and an encoded NUL or slash. No name on a disk holds a
/// slash, and taking it for a separator would change the path's meaning.
fn percent_decode(text: &[u8]) -> Result<Vec<u8>, UrlError> {
    for escape in text.split(|b| *b == b'%').skip(1) {
        match escape {
            [b'0', b'0', ..] | [b'2', b'f' | b'F', ..] => return Err(UrlError::BadByte),
            [high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {}
            _ => return Err(UrlError::BadPercent),
        }
    }
    Ok(percent_encoding::percent_decode(text).collect())
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Url::File(path) => {
                f.write_str("file://")?;
                write_path(f, path.as_os_str().as_bytes())
            }
            Url::Server(url) => url.fmt(f),
            Url::S3(url) => url.fmt(f),
            Url::WebDav(url) => url.fmt(f),
            Url::Sftp(url) => url.fmt(f),
            Url::Rclone(url) => url.fmt(f),
        }
    }
}

/// The bytes that a request encodes in one name: all but the unreserved ones of RFC 3986.
pub(crate) const IN_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The bytes that a request encodes in a path.
pub(crate) const IN_PATH: &AsciiSet = &IN_NAME.remove(b'/');
/// The bytes that a target's URL encodes in its path, for people to read.
const IN_SHOWN_PATH: &AsciiSet = &IN_PATH.remove(b'+').remove(b',').remove(b'=').remove(b'@').remove(b':');

fn write_path(f: &mut fmt::Formatter<'_>, path: impl AsRef<[u8]>) -> fmt::Result {
    write!(f, "{}", percent_encode(path.as_ref(), IN_SHOWN_PATH))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str) -> Result<Url, UrlError> {
        Ok(Url::File(path.into()))
    }

    #[test]
    fn every_spelling_of_a_file_url_is_parsed() {
        for (text, path) in [
            ("file:///mnt/backup", "/mnt/backup"),
            ("FILE:///mnt/backup/", "/mnt/backup"),
            ("file://localhost/mnt/a%20b", "/mnt/a b"),
            ("file:///mnt//./x", "/mnt/x"),
            ("file:/mnt/x", "/mnt/x"),
            ("file:///Käse/%C3%A4", "/Käse/ä"),
            ("file:///a@b:c", "/a@b:c"),
            ("file:///", "/"),
        ] {
            assert_eq!(text.parse::<Url>(), file(path), "{text}");
            assert_eq!(Url::parse_or_path(text), file(path), "{text}");
        }
    }

    #[test]
    fn every_name_survives_writing_and_parsing() {
        for b in (1..=255u8).filter(|b| *b != b'/') {
            let url = Url::File(PathBuf::from(OsString::from_vec(vec![b'/', b'x', b, b'y'])));
            let text = url.to_string();
            assert!(text.bytes().all(|b| b.is_ascii_graphic()), "{text}");
            assert_eq!(text.parse::<Url>(), Ok(url), "{b}");
        }
    }

    #[test]
    fn bad_urls_are_refused_with_their_reason() {
        use UrlError::*;
        for (text, want) in [
            ("", Empty),
            ("/mnt/x", NoScheme),
            ("file:", NotAbsolute),
            ("file:x", NotAbsolute),
            ("file://", NotAbsolute),
            ("file://localhost", NotAbsolute),
            ("file://nas/x", Host),
            ("file:///a?b", QueryOrFragment),
            ("file:///a#b", QueryOrFragment),
            ("file:///a%", BadPercent),
            ("file:///a%4", BadPercent),
            ("file:///a%zz", BadPercent),
            ("file:///a%+1", BadPercent),
            ("file:///a%00", BadByte),
            ("file:///a%2Fb", BadByte),
            ("file:///a\nb", BadByte),
            ("gopher://bucket/x", UnknownScheme { scheme: "gopher".into() }),
        ] {
            assert_eq!(text.parse::<Url>(), Err(want), "{text}");
        }
        assert_eq!(format!("file:///{}", "x".repeat(URL_LEN_MAX)).parse::<Url>(), Err(TooLong));
        assert_eq!(format!("file:///{}", "x".repeat(PATH_LEN_MAX)).parse::<Url>(), Err(PathTooLong));
    }

    #[test]
    fn messages_name_what_is_supported_and_repeat_no_secret() {
        for text in ["s3://ann:hunter2@host/b", "file://ann:hunter2@host/b", "webdavs://hunter2@host"] {
            let e = Url::parse_or_path(text).unwrap_err();
            assert_eq!(e, UrlError::Credentials);
            assert!(!format!("{e} {e:?}").contains("hunter2"));
        }
        let e = Url::parse_or_path("tape://host/b?token=hunter2").unwrap_err().to_string();
        assert!(e.contains("tape:") && e.contains("file:///") && !e.contains("hunter2"), "{e}");
        let e = Url::parse_or_path("s3://host.example/bucket?token=hunter2").unwrap_err();
        assert!(!format!("{e} {e:?}").contains("hunter2"), "{e}");
    }

    #[test]
    fn a_typed_path_is_resolved_once_and_outlives_the_folder_it_climbed_out_of() {
        let dir = tempfile::TempDir::new().unwrap();
        let real = dir.path().canonicalize().unwrap();
        std::fs::create_dir_all(real.join("deep/sub")).unwrap();
        std::os::unix::fs::symlink(real.join("deep/sub"), real.join("link")).unwrap();
        let of = |text: &str| Ok(Url::File(real.join(text)).worked_out());
        assert_eq!(of("deep/../b"), file(real.join("b").to_str().unwrap()));
        assert_eq!(of("link/../b"), file(real.join("deep/b").to_str().unwrap()));
        assert_eq!(of("link/b"), file(real.join("link/b").to_str().unwrap()));
        assert_eq!(of("none/x/../../b"), file(real.join("b").to_str().unwrap()));
        assert_eq!(file("/../../b").map(Url::worked_out), file("/b"));
    }

    #[test]
    fn paths_are_taken_as_a_convenience_but_never_a_mistyped_url() {
        assert_eq!(Url::parse_or_path("/mnt/a b%20/"), file("/mnt/a b%20"));
        let here = std::env::current_dir().unwrap();
        assert_eq!(Url::parse_or_path("backup/x"), Ok(Url::File(here.join("backup/x"))));
        assert_eq!(Url::parse_or_path("./s3:bucket"), Ok(Url::File(here.join("s3:bucket"))));
        for text in ["s3:bucket/x", "sftp:host:/x", "C:\\x:y/..", "http://x"] {
            let got = Url::parse_or_path(text);
            let path = text.starts_with("C:");
            assert_eq!(
                matches!(got, Err(UrlError::UnknownScheme { .. } | UrlError::NoHost | UrlError::Web)),
                !path,
                "{text}: {got:?}"
            );
        }
        assert_eq!(Url::parse_or_path(""), Err(UrlError::Empty));
        assert_eq!(Url::parse_or_path("/a\x1b[2J"), Err(UrlError::BadByte));
    }

    #[test]
    fn what_was_meant_as_another_place_becomes_no_folder() {
        for text in [r"\\nas\backup", r"\nasbackup", "//no-such-nas/backup", r"D:\backup", "d:/backup", "E:"] {
            assert_eq!(Url::parse_or_path(text), Err(UrlError::LikeWindows), "{text}");
        }
        for text in [" s3://host/bucket", "\u{feff}/mnt/usb", "“/mnt/usb”", "/mnt/usb ", "s3：//host/bucket"] {
            assert_eq!(Url::parse_or_path(text), Err(UrlError::Pasted), "{text}");
        }
        assert_eq!(Url::parse_or_path("~/backup"), Err(UrlError::Tilde));
        assert_eq!(Url::parse_or_path("~ann/backup"), Err(UrlError::Tilde));
        for text in ["$HOME/backup", "/media/${USER}/usb", r"%USERPROFILE%\backup"] {
            assert_eq!(Url::parse_or_path(text), Err(UrlError::Variable), "{text}");
        }
        for text in ["/mnt/c$/backup", "//tmp/backup", r"./\\nas", "/mnt/my disk", "./~"] {
            assert!(matches!(Url::parse_or_path(text), Ok(Url::File(_))), "{text}");
        }
    }
}
