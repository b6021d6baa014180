//! A preview of one version of a file: a photo, or the beginning of a text.

use actix_web::web::Data;
use zoneward_base::message::Text;
use zoneward_ops::errors::table;
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_pictures::{PictureFormat, PictureSize};

use super::{chosen, put_back_on, stored_name};
use crate::api::download::{DownloadStart, beginning};
use crate::api::queries::alarms::AlarmView;
use crate::api::share::SourceShare;
use crate::api::{Api, Problem, pictures};

/// Bytes of a text that are shown.
const TEXT_LEN_MAX: usize = 32 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreviewedContent {
    Picture,
    Text {
        text: String,
        is_cut: bool,
    },
    /// A picture that cannot be made, with the reason.
    Unshown(Text),
    Other,
}

#[derive(Clone, Debug)]
pub struct ContentPreview {
    pub path: String,
    /// The checkpoint's number, or a time.
    pub on: String,
    /// When that was.
    pub at: String,
    pub size: u64,
    pub content: PreviewedContent,
    pub alarms: Vec<AlarmView>,
    pub put_back_on: Option<String>,
}

pub async fn content_preview(
    (api, share): (&Data<Api>, &SourceShare),
    of: &str,
    on: Option<&str>,
) -> Result<ContentPreview, Problem> {
    let state = api.now();
    let name = stored_name("of", of)?;
    let (checkpoint, when) = chosen(&state, on)?;
    let on = when.at_ms().and(on).map_or_else(|| checkpoint.seq.to_string(), str::to_owned);
    let DownloadStart { bytes, size, alarms } = beginning((api, share), of, Some(&on), TEXT_LEN_MAX).await?;
    let mut content = content(&bytes, size > bytes.len() as u64);
    if PictureFormat::of_content(&bytes).is_some_and(|format| format.in_browsers().is_none()) {
        match pictures::jpeg((api, share), of, Some(&on), PictureSize::Screen).await {
            Err(e) if e.failure.is(table::NO_PREVIEW) => {
                content = PreviewedContent::Unshown(e.failure.why.unwrap_or_default())
            }
            made => drop(made?),
        }
    }
    Ok(ContentPreview {
        path: show_path(&name),
        on,
        at: utc_time(when.at_ms().unwrap_or(checkpoint.date_ms())),
        size,
        content,
        alarms,
        put_back_on: put_back_on(api, share, &[name]),
    })
}

/// The content decides, and never the name.
fn content(bytes: &[u8], is_cut: bool) -> PreviewedContent {
    let text = match std::str::from_utf8(bytes) {
        _ if PictureFormat::of_content(bytes).is_some() => return PreviewedContent::Picture,
        Ok(text) => text.into(),
        // The cut may be in a character.
        Err(e) if is_cut && e.error_len().is_none() => String::from_utf8_lossy(&bytes[..e.valid_up_to()]),
        Err(_) => return PreviewedContent::Other,
    };
    let is_hidden = |c: char| c.is_control() && !"\n\r\t".contains(c);
    if text.contains('\0') {
        PreviewedContent::Other
    } else {
        PreviewedContent::Text { text: text.replace(is_hidden, "\u{fffd}"), is_cut }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_format_without_scripts_is_a_picture_and_a_cut_character_is_no_fault() {
        let text = |text: &str, is_cut| PreviewedContent::Text { text: text.into(), is_cut };
        assert_eq!(content(b"\xff\xd8\xff\xe0", true), PreviewedContent::Picture);
        assert_eq!(content(b"<svg onload=a()>\x1b", false), text("<svg onload=a()>\u{fffd}", false));
        assert_eq!(content(&"照片".as_bytes()[..5], true), text("照", true));
        assert_eq!(
            [&"照片".as_bytes()[..5], b"a\0b"].map(|bytes| content(bytes, false)),
            [PreviewedContent::Other, PreviewedContent::Other]
        );
    }
}
