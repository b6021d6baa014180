//! Decoded pixels: shrinking, rotating and encoding them.

use jpeg_encoder::{ColorType, Encoder};

use crate::Result;

const QUALITY: u8 = 82;

/// Rows of red, green and blue.
#[derive(Debug)]
pub struct Raster {
    pub width: usize,
    pub height: usize,
    pub pixels: Vec<[u8; 3]>,
}

impl Raster {
    /// Averages rows of grey or RGB, each with or without alpha, until no side is longer than `side`. The background is
    /// white.
    pub fn shrunk(bytes: &[u8], (width, height): (usize, usize), side: u16) -> Result<Self> {
        let channels = bytes.len().checked_div(width * height).filter(|n| (1..=4).contains(n));
        let channels = channels.ok_or("the picture is empty")?;
        let longer = width.max(height);
        let fitted = |len: usize| (len * longer.min(side.into()) / longer).max(1);
        let mut small = Self { width: fitted(width), height: fitted(height), pixels: Vec::new() };
        let columns: Vec<usize> = (0..width).map(|x| x * small.width / width).collect();
        let mut sums = vec![[0u64; 4]; small.width];
        for (y, row) in bytes.chunks_exact(width * channels).enumerate().take(height) {
            for (pixel, column) in row.chunks_exact(channels).zip(&columns) {
                let alpha = if channels % 2 == 0 { u64::from(pixel[channels - 1]) } else { 255 };
                let sum = &mut sums[*column];
                for (colour, sum) in sum[..3].iter_mut().enumerate() {
                    *sum += u64::from(pixel[if channels < 3 { 0 } else { colour }]) * alpha + 255 * (255 - alpha);
                }
                sum[3] += 255;
            }
            if (y + 1) * small.height / height != y * small.height / height {
                small.pixels.extend(sums.iter().map(|sum| [0, 1, 2].map(|colour| (sum[colour] / sum[3]) as u8)));
                sums.fill([0; 4]);
            }
        }
        Ok(small)
    }

    /// Applies an orientation of Exif, 1 to 8.
    pub fn upright(self, orientation: u32) -> Self {
        let is_sideways = (5..=8).contains(&orientation);
        let swapped = |a, b| if is_sideways { (b, a) } else { (a, b) };
        let (width, height) = swapped(self.width, self.height);
        let pixel = |at: usize| {
            let (x, y) = swapped(at % width, at / width);
            let x = if matches!(orientation, 2 | 3 | 7 | 8) { self.width - 1 - x } else { x };
            let y = if matches!(orientation, 3 | 4 | 6 | 7) { self.height - 1 - y } else { y };
            self.pixels[y * self.width + x]
        };
        Self { width, height, pixels: (0..width * height).map(pixel).collect() }
    }

    pub fn to_jpeg(&self) -> Result<Vec<u8>> {
        let mut jpeg = Vec::new();
        let encoder = Encoder::new(&mut jpeg, QUALITY);
        encoder.encode(self.pixels.as_flattened(), self.width.try_into()?, self.height.try_into()?, ColorType::Rgb)?;
        Ok(jpeg)
    }
}
