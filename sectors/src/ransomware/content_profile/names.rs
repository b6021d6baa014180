//! What the name of a file says about its content.

use crate::beneath::split;

/// Extensions of files that programs write in place: disks, mail stores, encrypted volumes and databases.
const IN_PLACE: &str = "img raw qcow qcow2 vmdk vdi vhd vhdx avhdx hds pst ost hc tc luks ibd mdf fdb mdb accdb";

/// Extensions of uncompressed pictures, sounds and arrays of numbers.
const SAMPLES: &str = "bmp tif tiff ppm pgm pnm tga psd exr dcm nii fits wav aif aiff au pcm yuv npy h5";

/// Extensions of documents that are archives of their text and pictures. An edit changes only some of the members.
const DOCUMENTS: &str = "docx xlsx pptx docm xlsm odt ods odp odg doc xls ppt pages numbers";

/// The content that an extension promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpectedContent {
    Text,
    /// A format with a signature. Programs write such a file from start to end.
    Signature,
    /// An old Office file. Without its signature, it is RTF, HTML or CSV.
    SignatureOrText,
    /// A format that is always encrypted, and has a signature.
    Vault,
    /// A user's file, in a format that begins in many ways.
    Document,
    /// Compressed, and without a signature.
    Noise,
}

fn promise(ending: &[u8]) -> Option<ExpectedContent> {
    let mut buffer = [0; 8];
    let lower = buffer.get_mut(..ending.len())?;
    lower.copy_from_slice(ending);
    lower.make_ascii_lowercase();
    match &*lower {
        b"jpg" | b"jpeg" | b"png" | b"gif" | b"webp" | b"heic" | b"heif" | b"avif" | b"tif" | b"tiff" | b"psd" => {}
        b"dng" | b"cr2" | b"cr3" | b"nef" | b"arw" | b"orf" | b"rw2" | b"raf" => {}
        b"pdf" | b"docx" | b"xlsx" | b"pptx" | b"docm" | b"xlsm" | b"odt" | b"ods" | b"odp" | b"odg" | b"epub" => {}
        b"zip" | b"7z" | b"rar" | b"gz" | b"tgz" | b"xz" | b"bz2" | b"zst" => {}
        b"mp4" | b"m4a" | b"m4v" | b"mov" | b"mkv" | b"webm" | b"avi" | b"wav" | b"flac" | b"ogg" | b"opus" => {}
        b"txt" | b"md" | b"csv" | b"rtf" | b"tex" | b"eml" | b"vcf" | b"ics" | b"svg" | b"html" | b"htm" | b"xml"
        | b"json" | b"yaml" | b"yml" | b"toml" | b"sql" | b"css" | b"js" | b"py" | b"rs" | b"go" | b"c" | b"h"
        | b"cpp" | b"cs" | b"java" | b"php" | b"sh" => return Some(ExpectedContent::Text),
        b"doc" | b"xls" | b"ppt" | b"msg" => return Some(ExpectedContent::SignatureOrText),
        b"kdbx" => return Some(ExpectedContent::Vault),
        b"pst" | b"mp3" | b"aac" | b"wma" | b"wmv" | b"mpg" | b"mts" | b"bmp" | b"dwg" | b"xcf" | b"tar"
        | b"sqlite" => return Some(ExpectedContent::Document),
        b"br" | b"lzma" | b"z" | b"zz" => return Some(ExpectedContent::Noise),
        _ => return None,
    }
    Some(ExpectedContent::Signature)
}

/// The extensions of a path's last name, from the right.
pub(super) fn endings(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let name = split(path).1;
    let first_dot = name.iter().position(|b| *b == b'.').unwrap_or(name.len());
    name[first_dot..].rsplit(|b| *b == b'.').filter(|ending| !ending.is_empty())
}

pub(crate) fn promised(path: &[u8]) -> Option<ExpectedContent> {
    endings(path).next().and_then(promise)
}

/// The name by which a file is judged. In a source of one file, the path inside is empty.
pub fn judged_name<'a>(source: &'a [u8], path: &'a [u8]) -> &'a [u8] {
    if path.is_empty() { source } else { path }
}

/// Whether a name says what its file holds, as `a.jpg` and `b.txt` do.
pub fn has_known_ending(path: &[u8]) -> bool {
    promised(path).is_some_and(|promise| promise != ExpectedContent::Noise)
}

/// Whether an unknown extension follows a known one, as in `a.jpg.locked`.
pub(super) fn has_added_ending(path: &[u8]) -> bool {
    promised(path).is_none() && endings(path).any(|ending| promise(ending).is_some())
}

/// Whether any extension promises content that is not encrypted.
pub(super) fn promises_plain_content(path: &[u8]) -> bool {
    endings(path).filter_map(promise).any(|promise| promise != ExpectedContent::Vault)
}

fn has_ending_among(path: &[u8], list: &str) -> bool {
    let Some(ending) = endings(path).next() else { return false };
    list.split(' ').any(|known| ending.eq_ignore_ascii_case(known.as_bytes()))
}

pub fn is_named_in_place(path: &[u8]) -> bool {
    has_ending_among(path, IN_PLACE)
}

pub(crate) fn is_named_document(path: &[u8]) -> bool {
    has_ending_among(path, DOCUMENTS)
}

/// Whether it is named like a picture, a recording or a compressed archive. Those are rarely edited.
pub(crate) fn is_named_finished(path: &[u8]) -> bool {
    matches!(promised(path), Some(ExpectedContent::Signature | ExpectedContent::Noise)) && !is_named_document(path)
}

pub(crate) fn holds_samples(path: &[u8]) -> bool {
    has_ending_among(path, SAMPLES)
}

/// Whether it is named like a loose object of Git, which is compressed and has no signature.
pub(super) fn is_git_object(path: &[u8]) -> bool {
    let (folder, name) = split(path);
    matches!(name.len(), 38 | 62) && split(folder).1.len() == 2
}
