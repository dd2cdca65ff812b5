//! The URL of a Redis server. It may hold a password, which no message may show.

use std::ffi::OsString;
use std::fmt;

use anyhow::{Context as _, bail, ensure};
use dynamo_client::Bucket;
use redis::{ConnectionAddr, IntoConnectionInfo as _};

/// Holds the password if the URL has none, as for `redis-cli`. Other users cannot see it in the list
/// of processes.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

const FORM: &str = "redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS";

/// A URL as it was typed. It is parsed later, because the parser of the command line would quote it
/// in its errors.
#[derive(Clone)]
pub struct RedisUrl(String);

/// What a URL says. It has no `Debug`, because of the password.
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) has_tls: bool,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) database: u32,
}

impl fmt::Debug for RedisUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisUrl").finish_non_exhaustive()
    }
}

impl RedisUrl {
    /// Takes any text that may be meant as a URL, even a mistyped one.
    pub fn recognise(text: &str) -> Option<Self> {
        text.contains([':', '@']).then(|| Self(text.to_owned()))
    }

    /// The bucket that Redis clients get when they select the URL's database.
    pub(crate) fn bucket(&self) -> anyhow::Result<Bucket> {
        Ok(Bucket::redis(self.parse()?.database))
    }

    /// The server's address and database, for messages.
    pub(crate) fn name(&self) -> anyhow::Result<String> {
        let Address { host, port, database, .. } = self.parse()?;
        Ok(format!("database {database} of {host}:{port}"))
    }

    pub(super) fn parse(&self) -> anyhow::Result<Address> {
        let rest = ["redis://", "rediss://"].iter().find_map(|scheme| self.0.strip_prefix(scheme));
        let rest = rest.with_context(|| format!("--from takes a format, or {FORM}"))?;
        // After such a character, the parser would take a part of the password for the host.
        let credentials = rest.rsplit_once('@').map_or("", |(credentials, _)| credentials);
        ensure!(
            !credentials.contains(['/', '?', '#']),
            "in the URL's password, write / as %2F, ? as %3F and # as %23, or put the password \
             into {PASSWORD_VARIABLE}"
        );
        ensure!(!rest.contains(['?', '#']), "the URL takes no options; write it as {FORM}");
        let info = format!("redis://{rest}").into_connection_info().ok();
        let info = info.with_context(|| format!("the URL is malformed; write it as {FORM}"))?;
        let (ConnectionAddr::Tcp(host, port), settings) = (info.addr(), info.redis_settings())
        else {
            bail!("the URL names no host; write it as {FORM}")
        };
        let user = settings.username().map(str::to_owned);
        let password = settings.password().map(str::to_owned);
        let password = password.or_else(|| std::env::var(PASSWORD_VARIABLE).ok());
        // The name may also be a misplaced password.
        ensure!(
            user.is_none() || password.is_some(),
            "the URL has a user without a password; write USER:PASSWORD@ or :PASSWORD@, or set \
             {PASSWORD_VARIABLE}"
        );
        let database =
            u32::try_from(settings.db()).context("the URL names an impossible database")?;
        let has_tls = self.0.starts_with("rediss:");
        Ok(Address { host: host.clone(), port: *port, has_tls, user, password, database })
    }
}

/// A message that may quote arguments, without the credentials of any URL among them.
pub fn without_passwords(message: String, arguments: impl IntoIterator<Item = OsString>) -> String {
    arguments.into_iter().fold(message, |message, argument| {
        let argument = argument.to_string_lossy();
        let rest = argument.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
        match rest {
            Some((credentials, _)) => message.replace(&format!("{credentials}@"), "…@"),
            None => message,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> RedisUrl {
        RedisUrl::recognise(text).unwrap()
    }

    #[test]
    fn the_database_chooses_the_bucket_and_the_name_has_no_password() {
        let full = url("rediss://ada:s%2Fcret@cache.test:6380/3");
        assert_eq!(full.name().unwrap(), "database 3 of cache.test:6380");
        assert_eq!(full.parse().unwrap().password.as_deref(), Some("s/cret"));
        assert_eq!(full.bucket().unwrap().as_str(), "@redis-3");
        assert_eq!(url("redis://cache.test").bucket().unwrap().as_str(), "@redis-0");
    }

    #[test]
    fn a_malformed_url_is_refused_without_its_password() {
        for text in [
            "redis:/:secret@cache.test",
            "http://:secret@cache.test",
            "redis://secret:1#2@cache.test",
            "redis://:secret@cache.test:port",
            "redis://:secret@cache.test/first",
            "redis://:secret@cache.test/-1",
            "redis://cache.test?password=secret",
        ] {
            let shown = format!("{:?} {:#}", url(text), url(text).bucket().unwrap_err());
            assert!(!shown.contains("secret"), "{shown}");
        }
    }
}
