//! Access control: permissions, and the tokens that grant them over HTTP.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use thiserror::Error;

/// What a credential allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Reads of objects, listings, settings and the cluster.
    Read,
    /// Puts and deletes.
    Write,
    /// Settings of buckets, and changes of the members.
    Admin,
}

impl Permission {
    /// The name in the configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    /// The permission of that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Read, Self::Write, Self::Admin].into_iter().find(|p| p.name() == name)
    }
}

/// A token and what its bearer may do. Only the token's digest is kept, so that neither a log line
/// nor a core file shows it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// A name for the log.
    pub principal: String,
    /// What the bearer may do.
    pub permissions: BTreeSet<Permission>,
    digest: blake3::Hash,
}

impl Credential {
    /// Hashes the token. The credential does not keep the token itself.
    #[must_use]
    pub fn new(principal: String, token: &[u8], permissions: BTreeSet<Permission>) -> Self {
        Self { principal, permissions, digest: blake3::hash(token) }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential")
            .field("principal", &self.principal)
            .field("permissions", &self.permissions)
            .finish_non_exhaustive()
    }
}

/// Refuses a token that no client could send in a header. The reason never quotes the token.
pub(crate) fn check_token(token: &str) -> Result<(), &'static str> {
    if token.trim_ascii() != token {
        Err("the token begins or ends with white space; remove it")
    } else if token.contains(['\r', '\n']) {
        Err("the token has several lines; write one token on one line")
    } else if token.chars().any(|c| c.is_ascii_control() && c != '\t') {
        Err("the token has control characters; make one with `openssl rand -hex 32`")
    } else {
        Ok(())
    }
}

/// Whether a request may proceed, and if not, why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// The request may proceed.
    Granted,
    /// The request has no token, or one that matches no credential.
    Unknown,
    /// The token is valid, but lacks the permission.
    Forbidden {
        /// The name of the token's credential, for the log.
        principal: String,
    },
}

/// A running node refuses to give up its last token: a truncated configuration file must not open
/// it to everyone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("cannot remove all of http.tokens while the node runs; restart it to serve without tokens")]
pub struct LastTokenRemoved;

/// All credentials of a server. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct AccessTable {
    credentials: Arc<RwLock<Vec<Credential>>>,
}

impl AccessTable {
    /// Without credentials, the table grants every request.
    #[must_use]
    pub fn new(credentials: Vec<Credential>) -> Self {
        Self { credentials: Arc::new(RwLock::new(credentials)) }
    }

    /// Replaces all credentials at once. Requests that were already admitted continue.
    ///
    /// # Errors
    /// The table has credentials and the new list is empty. The table then stays as it is.
    pub fn replace(&self, credentials: Vec<Credential>) -> Result<(), LastTokenRemoved> {
        let mut current = self.credentials.write().unwrap_or_else(PoisonError::into_inner);
        if credentials.is_empty() && !current.is_empty() {
            return Err(LastTokenRemoved);
        }
        *current = credentials;
        Ok(())
    }

    /// Whether the table has no credentials, and so grants every request.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.credentials().is_empty()
    }

    /// Whether a credential has the permission, and a token whose digest meets the condition.
    pub fn grants_any(&self, needed: Permission, fits: impl Fn(&blake3::Hash) -> bool) -> bool {
        let grants =
            |entry: &Credential| entry.permissions.contains(&needed) && fits(&entry.digest);
        self.credentials().iter().any(grants)
    }

    fn credentials(&self) -> RwLockReadGuard<'_, Vec<Credential>> {
        self.credentials.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides whether a request may proceed. It compares the token's digest with every entry in
    /// constant time, so that the duration reveals nothing about any token.
    #[must_use]
    pub fn decide(&self, bearer: Option<&[u8]>, needed: Permission) -> Access {
        let credentials = self.credentials();
        if credentials.is_empty() {
            return Access::Granted;
        }
        let Some(bearer) = bearer else { return Access::Unknown };
        let digest = blake3::hash(bearer);
        let mut found = None;
        for credential in credentials.iter() {
            if credential.digest == digest {
                found = Some(credential);
            }
        }
        match found {
            None => Access::Unknown,
            Some(credential) if credential.permissions.contains(&needed) => Access::Granted,
            Some(credential) => Access::Forbidden { principal: credential.principal.clone() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_gives_its_own_permissions_and_no_others() {
        let reader = Credential::new("reader".into(), b"secret", [Permission::Read].into());
        assert!(!format!("{reader:?}").contains("secret"));
        let table = AccessTable::new(vec![reader]);
        let forbidden = Access::Forbidden { principal: "reader".into() };
        assert_eq!(table.decide(Some(b"secret"), Permission::Read), Access::Granted);
        assert_eq!(table.decide(Some(b"secret"), Permission::Write), forbidden);
        assert_eq!(table.decide(Some(b"secret2"), Permission::Read), Access::Unknown);
        assert_eq!(table.decide(None, Permission::Read), Access::Unknown);
    }

    #[test]
    fn without_credentials_every_request_is_granted() {
        assert_eq!(AccessTable::default().decide(None, Permission::Admin), Access::Granted);
    }
}
