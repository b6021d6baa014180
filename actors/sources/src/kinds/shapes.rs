//! The shapes that several kinds of sources share. Each implements [`crate::ready::SourceShape`].

pub(crate) mod dump;
pub(crate) mod images;
