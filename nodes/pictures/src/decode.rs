//! Decodes a picture to a wanted size.

use std::io::{BufReader, Cursor, Read};

use exif::{Exif, In, Tag};
use jpeg_decoder::{CodingProcess, ImageInfo, PixelFormat};

use crate::raster::Raster;
use crate::{PictureFormat, PictureSize, Result};

/// Bytes of all decoded pixels. A JPEG is decoded at an eighth of its width, so it may be much larger.
const PIXELS_LEN_MAX: usize = 160 << 20;
/// Pixels of the longer side of a camera's own thumbnail that is used.
const EMBEDDED_SIDE_MIN: usize = 160;
/// Some cameras omit it. With it, a truncated file shows as much as it has, as in a browser.
const JPEG_END: &[u8] = b"\xff\xd9";
const TOO_LARGE: &str = "the picture has too many pixels";

type Jpeg<'a> = jpeg_decoder::Decoder<BufReader<&'a mut dyn Read>>;

/// Reads no more of a JPEG than it needs.
pub fn decode(input: &mut dyn Read, size: PictureSize) -> Result<Raster> {
    let mut bytes = Vec::new();
    input.take(16).read_to_end(&mut bytes)?;
    let of_whole_file = match PictureFormat::of_content(&bytes) {
        Some(PictureFormat::Jpeg) => return jpeg(&mut bytes.chain(input).chain(JPEG_END), size),
        Some(PictureFormat::Png) => png,
        Some(PictureFormat::Gif) => gif,
        Some(PictureFormat::Webp) => webp,
        _ => return Err(t!("this file is not an image").into()),
    };
    input.read_to_end(&mut bytes)?;
    of_whole_file(&bytes, size.side())
}

/// A converter has rotated the pixels already. It still copies the photo's Exif data, which would rotate them again.
pub fn decode_converted(input: &mut dyn Read, size: PictureSize) -> Result<Raster> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes)?;
    Ok(png_as_stored(&bytes, size.side())?.0)
}

fn number(exif: &Exif, tag: Tag, of: In) -> Option<u32> {
    exif.get_field(tag, of)?.value.get_uint(0)
}

fn exif(raw: &[u8]) -> Option<Exif> {
    // Many cameras write a nonconforming field.
    let read =
        exif::Reader::new().continue_on_error(true).read_raw(raw.strip_prefix(b"Exif\0\0").unwrap_or(raw).to_vec());
    read.or_else(|e| e.distill_partial_result(drop)).ok()
}

fn upright(raster: Raster, exif: Option<Exif>) -> Raster {
    raster.upright(exif.and_then(|exif| number(&exif, Tag::Orientation, In::PRIMARY)).unwrap_or(1))
}

fn jpeg(input: &mut dyn Read, size: PictureSize) -> Result<Raster> {
    let mut decoder = Jpeg::new(BufReader::new(input));
    decoder.read_info()?;
    let exif = decoder.exif_data().and_then(exif);
    let thumbnail = match &exif {
        Some(exif) if size == PictureSize::Tile => embedded(exif, &decoder),
        _ => None,
    };
    let raster = match thumbnail {
        Some(thumbnail) => thumbnail,
        None => jpeg_pixels(decoder, size.side())?,
    };
    Ok(upright(raster, exif))
}

/// The camera's own thumbnail. One with another aspect ratio has black bars, or shows the photo before cropping or
/// rotation.
fn embedded(exif: &Exif, photo: &Jpeg<'_>) -> Option<Raster> {
    let start = number(exif, Tag::JPEGInterchangeFormat, In::THUMBNAIL)?;
    let mut bytes = exif.buf().get(start as usize..)?;
    let small = jpeg_pixels(Jpeg::new(BufReader::new(&mut bytes)), PictureSize::Tile.side()).ok()?;
    let whole = photo.info()?;
    let fitting_height = small.width * usize::from(whole.height) / usize::from(whole.width.max(1));
    Some(small).filter(|s| s.width.max(s.height) >= EMBEDDED_SIDE_MIN && s.height.abs_diff(fitting_height) <= 2)
}

/// The most bytes that the decoder fills. It looks at its own limit only afterwards.
fn jpeg_len(whole: ImageInfo, (width, height): (u16, u16)) -> u64 {
    let channels = whole.pixel_format.pixel_bytes() as u64;
    let samples = u64::from(whole.width) * u64::from(whole.height) * channels;
    match whole.coding_process {
        CodingProcess::DctSequential => u64::from(width) * u64::from(height) * channels,
        // A coefficient of 16 bits for each sample, at any scale.
        CodingProcess::DctProgressive => samples * 2,
        // A difference of 32 bits and a value of 16.
        CodingProcess::Lossless => samples * 6,
    }
}

fn jpeg_pixels(mut decoder: Jpeg<'_>, side: u16) -> Result<Raster> {
    decoder.read_info()?;
    let whole = decoder.info().ok_or("the picture is empty")?;
    let (width, height) = decoder.scale(side, side)?;
    if jpeg_len(whole, (width, height)) > PIXELS_LEN_MAX as u64 {
        return Err(TOO_LARGE.into());
    }
    let mut bytes = decoder.decode()?;
    match decoder.info().map(|info| info.pixel_format) {
        Some(PixelFormat::L8 | PixelFormat::RGB24) => {}
        Some(PixelFormat::CMYK32) => {
            let light = |ink: u8, black: u8| (u16::from(!ink) * u16::from(!black) / 255) as u8;
            bytes =
                bytes.as_chunks::<4>().0.iter().flat_map(|inks| [0, 1, 2].map(|n| light(inks[n], inks[3]))).collect();
        }
        _ => return Err(t!("cannot preview a lossless JPEG with this bit depth").into()),
    }
    Raster::shrunk(&bytes, (width.into(), height.into()), side)
}

fn room(len: Option<usize>) -> Result<Vec<u8>> {
    Ok(vec![0; len.filter(|len| *len <= PIXELS_LEN_MAX).ok_or(TOO_LARGE)?])
}

fn png(file: &[u8], side: u16) -> Result<Raster> {
    let (raster, exif) = png_as_stored(file, side)?;
    Ok(upright(raster, exif))
}

fn png_as_stored(file: &[u8], side: u16) -> Result<(Raster, Option<Exif>)> {
    let mut decoder = png::Decoder::new(Cursor::new(file));
    decoder.set_transformations(png::Transformations::normalize_to_color8());
    let mut reader = decoder.read_info()?;
    let mut bytes = room(reader.output_buffer_size())?;
    let frame = reader.next_frame(&mut bytes)?;
    let raster = Raster::shrunk(&bytes[..frame.buffer_size()], (frame.width as usize, frame.height as usize), side)?;
    Ok((raster, reader.info().exif_metadata.as_deref().and_then(exif)))
}

fn gif(file: &[u8], side: u16) -> Result<Raster> {
    let mut options = gif::DecodeOptions::new();
    options.set_color_output(gif::ColorOutput::RGBA);
    options.set_memory_limit(gif::MemoryLimit::Bytes((PIXELS_LEN_MAX as u64).try_into()?));
    let mut decoder = options.read_info(file)?;
    let frame = decoder.read_next_frame()?.ok_or("the picture is empty")?;
    Raster::shrunk(&frame.buffer, (frame.width.into(), frame.height.into()), side)
}

fn webp(file: &[u8], side: u16) -> Result<Raster> {
    let mut decoder = image_webp::WebPDecoder::new(Cursor::new(file))?;
    let mut bytes = room(decoder.output_buffer_size())?;
    decoder.read_image(&mut bytes)?;
    let (width, height) = decoder.dimensions();
    let raster = Raster::shrunk(&bytes, (width as usize, height as usize), side)?;
    Ok(upright(raster, decoder.exif_metadata()?.as_deref().and_then(exif)))
}
