//! Questions that a person answers with yes or no.

use super::{keys, node};
use crate::cli::Global;
use crate::output::{Out, show};
use crate::passphrase;
use crate::words::local;

/// True if a person watches, and no script gave the passphrase.
pub(super) fn is_person(g: &Global, out: Out) -> bool {
    node::is_watched(out) && !passphrase::is_given(g.passphrase_file.as_deref(), keys::VARIABLE)
}

/// Asks, and waits for a line. Input that cannot be read counts as no.
pub(super) fn agrees(question: &str) -> bool {
    show(&format!("{} ", local(question)));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok() && is_yes(&answer)
}

pub(super) fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes" | "是")
}
