//! The exclude rules of a folder that depend on what is on the disk, and not only on a path.

use serde::{Deserialize, Serialize};

use crate::records::Source;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExcludeFilters {
    /// Files with more bytes are excluded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub larger_than: Option<u64>,
    /// Marker files, as `NAME` or `NAME:HEADER`. Of a folder that holds one, only the markers are stored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub if_present: Vec<String>,
    /// A file of this name has patterns for the folder that holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore_file_name: Option<String>,
}

impl ExcludeFilters {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The name of each marker file, and the text with which it must begin.
    pub fn markers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.if_present.iter().map(|marker| marker.split_once(':').unwrap_or((marker, "")))
    }

    /// The names of the files that decide what is excluded in their folder.
    pub fn rule_files(&self) -> impl Iterator<Item = &str> {
        self.markers().map(|(name, _)| name).chain(self.ignore_file_name.as_deref())
    }
}

impl Source {
    /// Whether it has exclude rules that a node of the previous feature level cannot apply.
    pub fn has_filters_or_negation(&self) -> bool {
        !self.filters.is_empty() || self.excludes.iter().any(|pattern| pattern.starts_with('!'))
    }
}
