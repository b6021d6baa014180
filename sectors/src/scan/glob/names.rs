//! Searches many file names at once for those that the last component of a pattern matches.

use super::{Excludes, GlobComponent, GlobToken};

impl Excludes {
    /// The positions of the names with which a matching path can end. A zero byte follows each of the `names`.
    pub fn candidates(&self, names: &[u8]) -> Vec<usize> {
        let text = std::str::from_utf8(names).ok();
        let last = self.patterns.iter().filter_map(|p| p.components.last());
        let last: Vec<&GlobComponent> = last.filter(|c| text.is_none_or(|text| c.may_occur_in(text))).collect();
        if last.is_empty() {
            return Vec::new();
        }
        let Some(names) = names.strip_suffix(&[0]) else { return Vec::new() };
        let all = names.split(|b| *b == 0).enumerate();
        all.filter(|(_, name)| last.iter().any(|c| c.fits(name))).map(|(i, _)| i).collect()
    }
}

impl GlobComponent {
    /// Whether the text has each run of plain characters that a match needs.
    fn may_occur_in(&self, text: &str) -> bool {
        let plain = |t: &GlobToken| if let GlobToken::Char(c) = t { Some(*c) } else { None };
        match self {
            Self::Any => true,
            Self::Name(name) => text.contains(&*String::from_utf8_lossy(name)),
            Self::Glob(tokens) => {
                let mut runs = tokens.split(|t| plain(t).is_none());
                runs.all(|run| text.contains(&run.iter().filter_map(plain).collect::<String>()))
            }
        }
    }
}
