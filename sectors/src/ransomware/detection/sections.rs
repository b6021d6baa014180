//! Compares the profiles of two versions of a file, section by section.

use crate::ransomware::content_profile::profile::{NOISE_LEVEL, Profile, SAMPLE_LEN, section_bounds};

/// The sections of a former version, counted by what became of them.
#[derive(Debug, Default)]
pub(super) struct SectionChanges {
    /// They were neither blank nor noise.
    pub structured: u32,
    /// They became much more random.
    pub randomised: u32,
    /// They became a little more random, or other noise.
    pub altered: u32,
    /// They were blank.
    pub filled: u32,
    /// They changed without becoming more random.
    pub edited: u32,
    /// Those of all changed sections that contain noise now.
    pub noisy: u32,
    /// The first section was edited, or another one became much less random.
    pub is_rewritten: bool,
    /// The sum of all rises of levels.
    pub rise: u32,
    /// The runs of randomised or altered sections, and the unchanged sections of noise after the first run.
    pub runs: u32,
    pub kept: u32,
    /// The last section became much more random, which appended bytes may have caused.
    pub is_end_randomised: bool,
    pub is_head_randomised: bool,
    pub is_head_noise: bool,
    /// The first section has changed, but not as noise would change it.
    pub has_new_header: bool,
}

impl SectionChanges {
    /// Each version is given as its profile and its size.
    pub fn between((then, former_size): (&Profile, u64), (now, size): (&Profile, u64)) -> Self {
        let is_head_noise = now.sections.first().is_some_and(|head| head.begins_with_noise());
        let mut all = Self { is_head_noise, ..Self::default() };
        let mut is_in_run = false;
        let count = then.sections.len().min(now.sections.len());
        let pairs = then.sections.iter().zip(&now.sections);
        for (index, ((old, new), (start, end))) in pairs.zip(section_bounds()).enumerate() {
            let is_blank = old.level() == 0;
            let rise = new.level().saturating_sub(old.level());
            let is_randomised = rise >= 5 && new.level() >= 13;
            // The samples of a part of a section cannot be compared with those of all of it.
            let is_partial = index + 1 == count && (size != former_size || end < former_size);
            let has_first_sample = start + SAMPLE_LEN as u64 <= former_size.min(size);
            if is_partial && !(has_first_sample && (old.begins_with_noise() || new.begins_with_noise())) {
                all.is_end_randomised = is_randomised && size != former_size;
                break;
            }
            all.structured += u32::from(!is_blank && old.level() < NOISE_LEVEL);
            if old == new {
                if old.begins_with_noise() && all.runs > 0 {
                    all.kept += 1;
                    is_in_run = false;
                }
                continue;
            }
            all.has_new_header |= index == 0 && !is_randomised && new.level() < NOISE_LEVEL;
            all.noisy += u32::from(new.level() == NOISE_LEVEL);
            if is_blank {
                all.filled += 1;
                continue;
            }
            all.rise += u32::from(rise);
            all.is_head_randomised |= index == 0 && is_randomised;
            let is_other_noise = new.level() == NOISE_LEVEL && (new.begins_with_noise() || !old.begins_with_noise());
            if !is_other_noise && rise < 2 {
                all.edited += 1;
                all.is_rewritten |= index == 0 || new.level() + 2 <= old.level();
                continue;
            }
            *if is_randomised { &mut all.randomised } else { &mut all.altered } += 1;
            all.runs += u32::from(!is_in_run);
            is_in_run = true;
        }
        all
    }

    pub fn changed(&self) -> u32 {
        self.randomised + self.altered + self.filled + self.edited
    }

    /// Whether at least so many sections became much more random, and few were edited. A picture that is put into
    /// padding randomises the section in which the padding begins.
    pub fn is_randomised(&self, count_min: u32) -> bool {
        let count_min = if self.filled > 0 && !self.is_head_randomised { count_min.max(3) } else { count_min };
        self.randomised >= count_min && self.edited <= self.randomised / 4
    }

    /// Narrow stripes raise many sections a little.
    pub fn has_risen(&self) -> bool {
        !self.is_rewritten && self.rise >= 16.max(3 * self.edited) && self.randomised + self.altered >= 3
    }

    /// A change in a compressed stream alters all that follows it, and new cover art alters one run of sections.
    pub fn is_striped(&self) -> bool {
        self.runs >= 2 && self.kept >= 3.max(self.altered / 3) && self.edited == 0
    }

    /// Whether something became more random, and no edit explains it.
    pub fn is_suspect(&self) -> bool {
        let is_explained = self.edited >= self.randomised.max(1) && (self.is_rewritten || self.rise < 6);
        (self.changed() > self.edited || self.is_end_randomised) && !is_explained
    }
}
