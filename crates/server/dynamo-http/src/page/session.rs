//! The cookie of a browser that has signed in. It opens the page and no other route.
//!
//! The cookie holds its expiry time and a seal. The seal covers that time and the token's digest,
//! under a key from the cluster secret. So every node with that token accepts the cookie, none stores
//! it, and removing the token ends the session.

use std::sync::Arc;

use dynamo_config::access::{Access, AccessTable, Credential, Permission};
use http::HeaderMap;
use http::header::{COOKIE, ORIGIN};

use crate::state::HttpState;

const PREFIX: &str = "dynamo-session=";
/// A long working day.
const LIFETIME_SECONDS: u64 = 12 * 3_600;

pub(super) struct Sessions<'a> {
    access: &'a AccessTable,
    key: [u8; 32],
    /// Seconds since 1970.
    now: u64,
}

impl<'a> Sessions<'a> {
    pub(super) fn of(state: &'a HttpState) -> Self {
        let key = blake3::derive_key("dynamo page session", &state.facts.secret.0);
        Self { access: &state.access, key, now: state.clock.now().wall.0 / 1_000_000 }
    }

    /// The value of `Set-Cookie`, if the token may see the page.
    pub(super) fn begin(&self, token: &[u8], is_secure: bool) -> Option<String> {
        (self.access.decide(Some(token), Permission::Monitor) == Access::Granted).then(|| {
            let end = self.now + LIFETIME_SECONDS;
            let value = format!("{end}.{}", self.seal(end, &blake3::hash(token)));
            cookie(&value, LIFETIME_SECONDS, is_secure)
        })
    }

    /// The credential with which a request may see the page, as it is now.
    pub(super) fn reader(&self, headers: &HeaderMap) -> Option<Arc<Credential>> {
        let lines = headers.get_all(COOKIE).iter().map(|line| line.as_bytes());
        let mut cookies = lines.flat_map(|line| line.split(|byte| *byte == b';'));
        let session = cookies.find_map(parse).filter(|(end, _)| self.now < *end);
        // `Hash` compares in constant time.
        let fits = |digest: &_| session.is_some_and(|(end, seal)| self.seal(end, digest) == seal);
        self.access.find(fits).filter(|found| found.check(Permission::Monitor, None).is_ok())
    }

    fn seal(&self, end: u64, token: &blake3::Hash) -> blake3::Hash {
        blake3::keyed_hash(&self.key, &[&end.to_le_bytes()[..], token.as_bytes()].concat())
    }
}

/// The value of `Set-Cookie` that makes a browser forget its session.
pub(super) fn end(is_secure: bool) -> String {
    cookie("", 0, is_secure)
}

/// Whether the browser uses HTTPS, to this node or to a proxy in front of it.
pub(super) fn is_secure(state: &HttpState, headers: &HeaderMap) -> bool {
    let origin = headers.get(ORIGIN).map(|origin| origin.as_bytes());
    state.tls.get().is_some() || origin.is_some_and(|origin| origin.starts_with(b"https://"))
}

fn cookie(value: &str, seconds: u64, is_secure: bool) -> String {
    let secure = if is_secure { "; Secure" } else { "" };
    format!("{PREFIX}{value}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Strict{secure}")
}

fn parse(cookie: &[u8]) -> Option<(u64, blake3::Hash)> {
    let (end, seal) = str::from_utf8(cookie).ok()?.trim().strip_prefix(PREFIX)?.split_once('.')?;
    Some((end.parse().ok()?, blake3::Hash::from_hex(seal).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(token: &str, permission: Permission) -> AccessTable {
        AccessTable::new(vec![Credential::new("a".into(), token.as_bytes(), [permission].into())])
    }

    #[test]
    fn a_session_ends_with_its_time_its_token_or_its_permission() {
        let reader = table("secret", Permission::Read);
        let at = |access, key, now| Sessions { access, key: [key; 32], now };
        let sent = |text: &str| HeaderMap::from_iter([(COOKIE, text.parse().unwrap())]);
        let cookie = format!("other=1; {}", at(&reader, 1, 0).begin(b"secret", false).unwrap());
        assert!(at(&reader, 1, LIFETIME_SECONDS - 1).reader(&sent(&cookie)).is_some());
        assert!(at(&reader, 1, LIFETIME_SECONDS).reader(&sent(&cookie)).is_none());
        assert!(at(&reader, 2, 0).reader(&sent(&cookie)).is_none(), "another cluster");
        assert!(at(&reader, 1, 0).reader(&sent(&cookie.replace("=43200.", "=99999."))).is_none());
        let changed = [table("another", Permission::Read), table("secret", Permission::Write)];
        for access in &changed {
            assert!(at(access, 1, 0).reader(&sent(&cookie)).is_none());
            assert_eq!(at(access, 1, 0).begin(b"secret", false), None);
        }
    }
}
