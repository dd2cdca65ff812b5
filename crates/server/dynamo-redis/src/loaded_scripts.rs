//! The scripts that this node's clients may name by their SHA-1.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use dynamo_lua::{TEXT_BYTES_MAX, sha1_hex};

use crate::known_scripts::{self, Script};

/// An application has a few scripts, and a forgotten one is fetched or loaded again. The texts take at
/// most 16 MiB.
pub(crate) const LOADED_MAX: usize = 256;

/// The latest scripts, oldest first.
#[derive(Debug, Default)]
pub(crate) struct LoadedScripts(Mutex<VecDeque<Loaded>>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Loaded {
    /// The SHA-1 of the text, in lower case.
    pub(crate) name: Arc<str>,
    /// `None` if the text is too long to run.
    pub(crate) text: Option<Bytes>,
    pub(crate) known: Option<Script>,
}

impl LoadedScripts {
    pub(crate) fn load(&self, text: &[u8]) -> Loaded {
        // Most clients send a script again and again, and a comparison is quicker than a digest.
        if let Some(loaded) = self.all().iter().find(|loaded| loaded.text.as_deref() == Some(text))
        {
            return loaded.clone();
        }
        let loaded = Loaded {
            name: sha1_hex(&mut [text].into_iter()).into(),
            // A copy, because the text is a part of the connection's buffer.
            text: (text.len() <= TEXT_BYTES_MAX).then(|| Bytes::copy_from_slice(text)),
            known: (text.len() <= TEXT_BYTES_MAX).then(|| known_scripts::with_text(text)).flatten(),
        };
        let mut all = self.all();
        all.retain(|other| other.name != loaded.name);
        if all.len() == LOADED_MAX {
            all.pop_front();
        }
        all.push_back(loaded.clone());
        loaded
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<Loaded> {
        self.all().iter().find(|loaded| name.eq_ignore_ascii_case(loaded.name.as_bytes())).cloned()
    }

    pub(crate) fn flush(&self) {
        self.all().clear();
    }

    fn all(&self) -> MutexGuard<'_, VecDeque<Loaded>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_known_whatever_its_white_space_and_then_also_by_its_own_name() {
        let scripts = LoadedScripts::default();
        let loaded = scripts.load(b"return\r\n\tredis.call( 'INCRBY' ,KEYS[1], ARGV[1] )");
        assert_eq!(loaded.known, Some(Script::Increment));
        assert_eq!(scripts.find(loaded.name.to_uppercase().as_bytes()).as_ref(), Some(&loaded));
        scripts.flush();
        assert_eq!(scripts.find(loaded.name.as_bytes()), None);
    }

    #[test]
    fn only_the_latest_scripts_are_remembered_and_no_text_that_is_too_long() {
        let scripts = LoadedScripts::default();
        let first = scripts.load(b"return 1");
        assert_eq!((&*first.name, first.known), ("e0e1f9fabfc9d4800c877a703b823ac0578ff8db", None));
        for number in 0..LOADED_MAX {
            scripts.load(format!("return -{number}").as_bytes());
        }
        assert_eq!((scripts.find(first.name.as_bytes()), scripts.all().len()), (None, LOADED_MAX));
        assert_eq!(scripts.load(&[b' '; TEXT_BYTES_MAX + 1]).text, None);
    }
}
