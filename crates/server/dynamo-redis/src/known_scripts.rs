//! Recognises the Lua scripts of common libraries by their digests.
//!
//! To add a script, give it a [`Script`] and a row in [`KNOWN`]. `tr -d ' \t\r\n' | sha1sum` and
//! `sha1sum` print its two digests.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};

/// Loaded scripts that are not in [`KNOWN`] as they are. An application has a few, and a client
/// loads a forgotten one again.
const LOADED_MAX: usize = 256;

/// What a known script does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Script {
    /// Counts a hit in a fixed window. Arguments: the window in milliseconds.
    Hit,
    /// The same. Arguments: `1` if each hit renews the window, and the window.
    RenewingHit,
    /// The same, but it keeps a count that has no deadline.
    KeepingHit,
    /// Reads the count and the time that is left.
    Peek,
    /// Adds points, and replies with the time that is left too. Arguments: points, and seconds.
    Consume,
    /// Adds to a fixed window. Arguments: seconds, and the amount.
    AddToWindow,
    /// Deletes all keys that match the pattern which stands in place of the key.
    DeleteMatching,
    /// Increments a key only if it exists. Argument: the amount.
    IncrementExisting,
    /// Increments a key. Argument: the amount.
    Increment,
    /// Deletes a lock if the caller holds it. Argument: the holder.
    Release,
    /// Sets the time that is left of such a lock. Arguments: the holder, and milliseconds.
    Renew,
    /// The same, unless the lock has no deadline. With the third argument `0`, it adds to that time.
    Extend,
}

/// Each script with the SHA-1 of its text without white space, and that of its text as the library
/// sends it. The second lets `EVALSHA` work on a node that the client has never seen.
#[rustfmt::skip]
const KNOWN: &[(Script, &str, &str)] = &[
    // rate-limit-redis 6, then 4.3 to 5, then 4.2, then all of these.
    (Script::Hit, "a974551c4f74ccf648558ffad23f1351a7245945", "895b92e1712734e1b464999be23953485475357b"),
    (Script::RenewingHit, "428629da7fbee2d912ee6c35b9fac77c21da13b0", "81dbecea94d2d10514719b20ed51faf711529d9d"),
    (Script::KeepingHit, "b55464b7f98114392d877b31a16f4ce3642f0dac", "3f424a504987d231baa2e19159bb5def8ad32f87"),
    (Script::Peek, "dd7ee88758cc431cb9c58497ca3b531bfa5ac01e", "6aeb97ed6086dcdeafdc6fda3999a0d0e38ec96a"),
    // rate-limiter-flexible 2.4 to 11.
    (Script::Consume, "4e43312e6f9e5719667467b613d1292163dbb99e", "a1de965f42e177aa339706bd580f049065eca79a"),
    // limits 3.13 to 5, which Flask-Limiter uses.
    (Script::AddToWindow, "8a3f78546d7bb9b0f135ef571391f23083f4494d", "628bd136a573a06b346879695681af12ccef300f"),
    (Script::DeleteMatching, "dfc5d6aa506fc6cd244f5ab37f6d0dc707c4657f", "f2994557f1daca13bfef97c2a31ca4b174e031ca"),
    // django-redis 5.4 to 7.
    (Script::IncrementExisting, "280c81bd93d75c279dc0f3c5cb43208a5421dd76", "f4a7da3e5d8ea3b46642af08427151cae0190400"),
    (Script::Increment, "67d4d606295e3ec2d0af09176074a741d7204446", "4d15273b16b10c15e1d9202cbe93c959ab7d250b"),
    // The locks of `docs/use/redis.md`, with double and with single quotes.
    (Script::Release, "8495ec8158ab82a537af96feaa2f098671909b2f", "b70c2384248f88e6b75b9f89241a180f856ad852"),
    (Script::Release, "588c09aae54753afd325984e748a4e18801f6735", "ae3671744a5dbb24ea37ef607b8b10ac7856d43e"),
    (Script::Renew, "69c83c2c72f194f785721733b61d8e231462a0f3", "36e94d1c6e02fcefaa7ee5d79eee614dbac55f10"),
    (Script::Renew, "54dbf8d5b825beba1c79c099bd30cabbb42c44b9", "0be193f9697b4b30826e1bc553c0064e0e04668c"),
    // redis-py 8.2, then the two scripts that differ in 5.2.
    (Script::Release, "1179e693b29fda653472cdbc3d5eb3ba1316ffd4", "c3f8721cbb97f72bc19e972846bd7aaf91901658"),
    (Script::Renew, "bb65483f89683aae15c6bbadc31ea4d93ad1cce4", "86adac77e1e4eac7090cbbe12386ad98a2b4124c"),
    (Script::Extend, "3c23d0c3217ccc6db36edeb9c55e329605309d07", "f335028e570b0f7f958d558097d9857b8dd9b09b"),
    (Script::Renew, "44f9927bdcb1e8eac2b677d9aff29ef04afdca7a", "1cac51482acf5858da00f6d685d68f886cd6b6b2"),
    (Script::Extend, "e1fe8513294e5629adf82de9a2d3c50099b005a0", "a4e8783852e6b949f9ef3a97212805108459a890"),
];

/// The scripts that clients may name by their SHA-1.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    /// Oldest first. An unknown script is kept too, so that `EVALSHA` can say why it does not run.
    loaded: Mutex<VecDeque<(String, Option<Script>)>>,
}

impl Scripts {
    /// Remembers a script. Returns its SHA-1, and what it does if it is known.
    pub(crate) fn load(&self, text: &[u8]) -> (String, Option<Script>) {
        let name = sha1([text]);
        if let Some(script) = self.find(name.as_bytes()) {
            return (name, script);
        }
        let compact = sha1(text.split(u8::is_ascii_whitespace));
        let script = KNOWN.iter().find(|(_, known, _)| *known == compact).map(|row| row.0);
        let mut loaded = self.loaded();
        if loaded.len() == LOADED_MAX {
            loaded.pop_front();
        }
        loaded.push_back((name.clone(), script));
        (name, script)
    }

    /// What the script with this SHA-1 does; `None` if it is neither known nor loaded.
    pub(crate) fn find(&self, name: &[u8]) -> Option<Option<Script>> {
        let is_named = |sha1: &str| name.eq_ignore_ascii_case(sha1.as_bytes());
        let known = KNOWN.iter().find(|(_, _, sha1)| is_named(sha1)).map(|row| Some(row.0));
        known.or_else(|| self.loaded().iter().find(|(sha1, _)| is_named(sha1)).map(|row| row.1))
    }

    /// Forgets the loaded scripts. The known ones stay.
    pub(crate) fn flush(&self) {
        self.loaded().clear();
    }

    fn loaded(&self) -> MutexGuard<'_, VecDeque<(String, Option<Script>)>> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn sha1<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.into_iter().for_each(|part| context.update(part));
    context.finish().as_ref().iter().fold(String::new(), |mut digits, byte| {
        write!(digits, "{byte:02x}").expect("a string grows as needed");
        digits
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_known_whatever_its_white_space_and_then_also_by_its_own_name() {
        let scripts = Scripts::default();
        let (name, script) = scripts.load(b"return\r\n\tredis.call( 'INCRBY' ,KEYS[1], ARGV[1] )");
        assert_eq!(script, Some(Script::Increment));
        assert_eq!(scripts.find(name.to_uppercase().as_bytes()), Some(script));
        scripts.flush();
        assert_eq!(scripts.find(name.as_bytes()), None);
        assert_eq!(scripts.find(KNOWN[0].2.as_bytes()), Some(Some(Script::Hit)));
    }

    #[test]
    fn only_the_latest_unknown_scripts_are_remembered() {
        let scripts = Scripts::default();
        let (first, script) = scripts.load(b"return 1");
        assert_eq!((&*first, script), ("e0e1f9fabfc9d4800c877a703b823ac0578ff8db", None));
        assert_eq!(scripts.find(first.as_bytes()), Some(None));
        for number in 0..LOADED_MAX {
            scripts.load(format!("return -{number}").as_bytes());
        }
        assert_eq!((scripts.find(first.as_bytes()), scripts.loaded().len()), (None, LOADED_MAX));
    }
}
