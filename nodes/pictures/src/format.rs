//! The formats that have a picture.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PictureFormat {
    Jpeg,
    Png,
    Gif,
    Webp,
    Avif,
    Heic,
    Pdf,
    Film,
}

/// A program of the system that makes a PNG of a format which Zoneward cannot decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Converter {
    pub program: &'static str,
    /// Debian's package of it.
    pub package: &'static str,
    /// [`SIDE`] in one stands for the pixels of the longer side.
    pub(crate) arguments: &'static [&'static str],
}

pub(crate) const SIDE: &str = "SIDE";
const INPUT: &str = "/proc/self/fd/0";
const OUTPUT: &str = "/proc/self/fd/1";

/// The first frame, rotated as the video specifies. A playlist is refused, because it would name other files.
#[rustfmt::skip]
const FFMPEG: &[&str] = &[
    "-nostdin", "-v", "error", "-threads", "1", "-format_whitelist", "mov,matroska,avi", "-i", INPUT,
    "-map", "0:v:0", "-frames:v", "1", "-filter_threads", "1", "-vf", "scale=SIDE:SIDE:force_original_aspect_ratio=decrease",
    "-threads", "1", "-pix_fmt", "rgb24", "-c:v", "png", "-f", "image2pipe", "pipe:1",
];

impl PictureFormat {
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
            // Sound and Canon's raw photos have the same container.
            (Self::Film, has(4, b"ftyp") && !has(8, b"M4A") && !has(8, b"M4B") && !has(8, b"crx")),
            (Self::Film, has(0, b"\0\0\0\x08wide") || has(0, b"\x1a\x45\xdf\xa3")),
            (Self::Film, has(0, b"RIFF") && has(8, b"AVI ")),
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
            "mov" | "mp4" | "m4v" | "3gp" | "mkv" | "webm" | "avi" => Some(Self::Film),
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
            Self::Heic | Self::Pdf | Self::Film => None,
        }
    }

    pub fn converter(self, size: crate::PictureSize) -> Option<Converter> {
        match self {
            Self::Avif | Self::Heic => Some(Converter {
                program: "heif-thumbnailer",
                package: "heif-thumbnailer",
                arguments: match size {
                    crate::PictureSize::Tile => &["-s", SIDE, INPUT, OUTPUT],
                    crate::PictureSize::Screen => &["-p", "-s", SIDE, INPUT, OUTPUT],
                },
            }),
            Self::Pdf => Some(Converter {
                program: "pdftoppm",
                package: "poppler-utils",
                arguments: &["-png", "-singlefile", "-scale-to", SIDE, INPUT],
            }),
            Self::Film => Some(Converter { program: "ffmpeg", package: "ffmpeg", arguments: FFMPEG }),
            Self::Jpeg | Self::Png | Self::Gif | Self::Webp => None,
        }
    }
}
