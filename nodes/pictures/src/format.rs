//! The formats that have a picture.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Jpeg,
    Png,
    Gif,
    Webp,
    Avif,
    Heic,
    Pdf,
}

/// A program of the system that makes a PNG of a format which Zoneward cannot decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Converter {
    pub program: &'static str,
    /// Debian's package of it.
    pub package: &'static str,
    /// Its arguments before and after the size.
    pub(crate) options: &'static [&'static str],
    pub(crate) files: &'static [&'static str],
}

impl Format {
    /// By the first bytes of a file.
    pub fn of_content(bytes: &[u8]) -> Option<Self> {
        let has = |at: usize, mark: &[u8]| bytes.get(at..).is_some_and(|rest| rest.starts_with(mark));
        let all = [
            (Self::Jpeg, has(0, b"\xff\xd8\xff")),
            (Self::Png, has(0, b"\x89PNG\r\n\x1a\n")),
            (Self::Gif, has(0, b"GIF87a") || has(0, b"GIF89a")),
            (Self::Webp, has(0, b"RIFF") && has(8, b"WEBP")),
            (Self::Avif, has(4, b"ftypavi")),
            (Self::Heic, has(4, b"ftyphei") || has(4, b"ftypmif1")),
            (Self::Pdf, bytes.trim_ascii_start().starts_with(b"%PDF-")),
        ];
        all.into_iter().find_map(|(format, fits)| fits.then_some(format))
    }

    /// A guess, for a list that has read no content.
    pub fn of_name(name: &str) -> Option<Self> {
        match &*name.rsplit_once('.')?.1.to_ascii_lowercase() {
            "jpg" | "jpeg" | "jfif" => Some(Self::Jpeg),
            "png" => Some(Self::Png),
            "gif" => Some(Self::Gif),
            "webp" => Some(Self::Webp),
            "avif" => Some(Self::Avif),
            "heic" | "heif" | "hif" => Some(Self::Heic),
            "pdf" => Some(Self::Pdf),
            _ => None,
        }
    }

    /// Its media type, if browsers show it and it can hold no script.
    pub fn in_browsers(self) -> Option<&'static str> {
        match self {
            Self::Jpeg => Some("image/jpeg"),
            Self::Png => Some("image/png"),
            Self::Gif => Some("image/gif"),
            Self::Webp => Some("image/webp"),
            Self::Avif => Some("image/avif"),
            Self::Heic | Self::Pdf => None,
        }
    }

    pub fn converter(self, size: crate::Size) -> Option<Converter> {
        match self {
            Self::Avif | Self::Heic => Some(Converter {
                program: "heif-thumbnailer",
                package: "heif-thumbnailer",
                options: if size == crate::Size::Tile { &["-s"] } else { &["-p", "-s"] },
                files: &["/proc/self/fd/0", "/proc/self/fd/1"],
            }),
            Self::Pdf => Some(Converter {
                program: "pdftoppm",
                package: "poppler-utils",
                options: &["-png", "-singlefile", "-scale-to"],
                files: &["/proc/self/fd/0"],
            }),
            Self::Jpeg | Self::Png | Self::Gif | Self::Webp => None,
        }
    }
}
