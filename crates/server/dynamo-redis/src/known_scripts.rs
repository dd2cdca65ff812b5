//! Recognises the Lua scripts of common libraries by their digests.
//!
//! To add a script, give it a [`Script`] and a row in [`KNOWN`]. `tr -d ' \t\r\n' | sha1sum` and
//! `sha1sum` print its two digests.

use dynamo_lua::sha1_hex;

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
];

/// The known script that a library sends under this SHA-1.
pub(crate) fn named(name: &[u8]) -> Option<Script> {
    KNOWN.iter().find(|(.., sha1)| name.eq_ignore_ascii_case(sha1.as_bytes())).map(|row| row.0)
}

/// The known script with this text, whatever its white space.
pub(crate) fn with_text(text: &[u8]) -> Option<Script> {
    let compact = sha1_hex(&mut text.split(u8::is_ascii_whitespace));
    KNOWN.iter().find(|(_, known, _)| *known == compact).map(|row| row.0)
}
