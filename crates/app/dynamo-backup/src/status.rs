//! Routine status messages, which `--quiet` suppresses. Warnings and errors use [`reporter::note`].

use std::sync::atomic::{AtomicBool, Ordering};

use dynamo_bulk::reporter;

/// Applies to the whole process, like the stderr stream that it controls.
static IS_QUIET: AtomicBool = AtomicBool::new(false);

pub(crate) fn set_quiet(is_quiet: bool) {
    IS_QUIET.store(is_quiet, Ordering::Relaxed);
}

pub(crate) fn is_quiet() -> bool {
    IS_QUIET.load(Ordering::Relaxed)
}

pub(crate) fn note(text: &str) {
    if !is_quiet() {
        reporter::note(text);
    }
}
