//! Access control: permissions, the credentials that grant them, and the table of tokens.

mod buckets;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, LazyLock, PoisonError, RwLock, RwLockReadGuard};

use thiserror::Error;

use crate::identity_files::ClusterSecret;
pub use buckets::BucketScope;

/// What a credential allows. No permission includes another, except that `Read` includes `Monitor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Reads of objects, listings, settings and the cluster.
    Read,
    /// Puts and deletes.
    Write,
    /// Settings of buckets, and changes of the members.
    Admin,
    /// The metrics and the overview, but no data.
    Monitor,
    /// Lua scripts of Redis clients, as far as the other permissions allow their commands.
    Script,
}

impl Permission {
    /// Every permission.
    pub const ALL: [Self; 5] = [Self::Read, Self::Write, Self::Admin, Self::Monitor, Self::Script];

    /// The name in the configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
            Self::Monitor => "monitor",
            Self::Script => "script",
        }
    }

    /// The permission of that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|p| p.name() == name)
    }
}

/// Who a client is, and what it may do. Of a token only the digest is kept, so that neither a log
/// line nor a core file shows it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// A name for the log.
    pub principal: String,
    /// What the client may do.
    pub permissions: BTreeSet<Permission>,
    buckets: BucketScope,
    /// `None` if the client needs no token.
    digest: Option<blake3::Hash>,
}

/// Why a known client may not make a request. The text is for that client.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Forbidden {
    /// The credential lacks this permission.
    #[error("lacks the permission `{}`", .0.name())]
    Permission(Permission),
    /// The credential names other buckets.
    #[error("may not use this bucket")]
    Bucket,
    /// The credential names buckets, and the request concerns all of them.
    #[error("is limited to some buckets, and may not change the cluster")]
    Cluster,
}

impl Credential {
    /// Hashes the token. The credential does not keep the token itself.
    #[must_use]
    pub fn new(principal: String, token: &[u8], permissions: BTreeSet<Permission>) -> Self {
        Self::without_token(principal, permissions).with_token(token)
    }

    /// The same rights for another token.
    #[must_use]
    pub fn with_token(self, token: &[u8]) -> Self {
        Self { digest: Some(blake3::hash(token)), ..self }
    }

    /// For a client that has proved its name in another way, such as by a certificate.
    #[must_use]
    pub fn without_token(principal: String, permissions: BTreeSet<Permission>) -> Self {
        Self { principal, permissions, buckets: BucketScope::default(), digest: None }
    }

    /// Limits the credential to these buckets.
    #[must_use]
    pub fn limited_to(self, buckets: BucketScope) -> Self {
        Self { buckets, ..self }
    }

    /// The buckets that the client may know of. A listener leaves the others out of its answers.
    #[must_use]
    pub fn buckets(&self) -> &BucketScope {
        &self.buckets
    }

    /// Checks a request, which may name a bucket.
    ///
    /// Without a bucket, [`Permission::Admin`] changes the cluster. That can lose the data of any
    /// bucket, so a credential that is limited to some buckets does not allow it.
    pub fn check(&self, needed: Permission, bucket: Option<&str>) -> Result<(), Forbidden> {
        match bucket {
            _ if !self.has(needed) => Err(Forbidden::Permission(needed)),
            Some(bucket) if !self.buckets.contains(bucket) => Err(Forbidden::Bucket),
            None if needed == Permission::Admin && self.buckets.is_limited() => {
                Err(Forbidden::Cluster)
            }
            Some(_) | None => Ok(()),
        }
    }

    fn has(&self, needed: Permission) -> bool {
        let is_listed = |permission| self.permissions.contains(&permission);
        is_listed(needed) || needed == Permission::Monitor && is_listed(Permission::Read)
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential")
            .field("principal", &self.principal)
            .field("permissions", &self.permissions)
            .field("buckets", &self.buckets)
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

/// The credential of every client of a node without tokens.
static ANONYMOUS: LazyLock<Arc<Credential>> = LazyLock::new(|| {
    Arc::new(Credential::without_token("anonymous".to_owned(), Permission::ALL.into()))
});

/// All tokens of a node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct AccessTable {
    credentials: Arc<RwLock<Vec<Arc<Credential>>>>,
}

impl AccessTable {
    /// Without credentials, the table grants every request.
    #[must_use]
    pub fn new(credentials: Vec<Credential>) -> Self {
        Self { credentials: Arc::new(RwLock::new(credentials.into_iter().map(Arc::new).collect())) }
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
        *current = credentials.into_iter().map(Arc::new).collect();
        Ok(())
    }

    /// The principals whose token or rights [`replace`](Self::replace) would change, for the log.
    #[must_use]
    pub fn changes(&self, new: &[Credential]) -> Vec<String> {
        let old: Vec<_> = self.credentials().iter().map(|old| Credential::clone(old)).collect();
        let names = |list: &[Credential], entry: &Credential| {
            list.iter().any(|other| other.principal == entry.principal)
        };
        let differing = old.iter().chain(new).filter(|c| !(old.contains(c) && new.contains(c)));
        let changes = differing.map(|entry| match (names(&old, entry), names(new, entry)) {
            (false, _) => format!("added {}", entry.principal),
            (_, false) => format!("removed {}", entry.principal),
            (true, true) => format!("changed {}", entry.principal),
        });
        changes.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The principal of each token in force, by a [fingerprint](ClusterSecret::fingerprint) of the token and
    /// its rights. Neither names nor the order of entries affect a fingerprint.
    #[must_use]
    pub fn fingerprints(&self, secret: &ClusterSecret) -> BTreeMap<String, String> {
        let credentials = self.credentials();
        // As in `find`, the last entry of a token wins.
        let by_token: BTreeMap<_, _> =
            credentials.iter().filter_map(|it| Some((*it.digest?.as_bytes(), it))).collect();
        let entry = |(digest, credential): ([u8; 32], &Arc<Credential>)| {
            let granted = Permission::ALL.into_iter().filter(|it| credential.has(*it));
            let words: Vec<&str> = granted
                .map(|it| -> &str { it.name() })
                .chain([""])
                .chain(credential.buckets.patterns())
                .collect();
            let bytes = [&digest[..], words.join(" ").as_bytes()].concat();
            (secret.fingerprint(&bytes), credential.principal.clone())
        };
        by_token.into_iter().map(entry).collect()
    }

    /// Whether the table has no credentials, and so grants every request.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.credentials().is_empty()
    }

    /// The credential of a token; `None` if the token is missing or unknown.
    #[must_use]
    pub fn identify(&self, token: Option<&[u8]>) -> Option<Arc<Credential>> {
        let digest = token.map(blake3::hash);
        self.find(|known| Some(*known) == digest)
    }

    /// What a client that keeps its connection may do now: a reload may have changed or removed its
    /// token, or closed an open node.
    #[must_use]
    pub fn refresh(&self, credential: &Credential) -> Option<Arc<Credential>> {
        self.find(|known| Some(*known) == credential.digest)
    }

    /// The last credential whose token has a digest that fits. An open table knows everybody.
    ///
    /// Every entry is tried, and digests compare in constant time, so that the duration reveals
    /// nothing about any token.
    pub fn find(&self, fits: impl Fn(&blake3::Hash) -> bool) -> Option<Arc<Credential>> {
        let credentials = self.credentials();
        let mut found = credentials.is_empty().then(|| &*ANONYMOUS);
        for credential in credentials.iter() {
            if credential.digest.as_ref().is_some_and(&fits) {
                found = Some(credential);
            }
        }
        found.cloned()
    }

    /// [`identify`](Self::identify) and [`Credential::check`] at once, for a request without a bucket.
    #[must_use]
    pub fn decide(&self, bearer: Option<&[u8]>, needed: Permission) -> Access {
        match self.identify(bearer) {
            None => Access::Unknown,
            Some(credential) if credential.check(needed, None).is_ok() => Access::Granted,
            Some(credential) => Access::Forbidden { principal: credential.principal.clone() },
        }
    }

    fn credentials(&self) -> RwLockReadGuard<'_, Vec<Arc<Credential>>> {
        self.credentials.read().unwrap_or_else(PoisonError::into_inner)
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
    fn a_reload_is_summed_up_and_reaches_clients_that_are_signed_in() {
        let token = |name: &str, permission| {
            Credential::new(name.into(), name.as_bytes(), [permission].into())
        };
        let table = AccessTable::default();
        let anonymous = table.identify(None).unwrap();
        table.replace(["a", "b", "c"].map(|name| token(name, Permission::Read)).into()).unwrap();
        assert_eq!(table.refresh(&anonymous), None);

        let [b, c] = [b"b", b"c"].map(|name| table.identify(Some(name)).unwrap());
        let new = [("a", Permission::Read), ("b", Permission::Write), ("d", Permission::Read)];
        let new = new.map(|(name, permission)| token(name, permission));
        assert_eq!(table.changes(&new), ["added d", "changed b", "removed c"]);
        table.replace(new.into()).unwrap();
        assert_eq!(table.refresh(&b).unwrap().permissions, [Permission::Write].into());
        assert_eq!(table.refresh(&c), None);
    }

    #[test]
    fn a_fingerprint_depends_on_the_secret_the_token_and_its_rights_alone() {
        let of = |secret, name: &str, token: &str, permissions: &[Permission], buckets: &[&str]| {
            let replaced = Credential::new("replaced".into(), token.as_bytes(), BTreeSet::new());
            let credential = Credential::new(
                name.into(),
                token.as_bytes(),
                permissions.iter().copied().collect(),
            )
            .limited_to(BucketScope::parse(buckets).unwrap());
            let table = AccessTable::new(vec![replaced, credential]);
            Vec::from_iter(table.fingerprints(&ClusterSecret([secret; 32])).into_keys())
        };
        let (read, buckets) = (&[Permission::Read], &["a", "b"]);
        let usual = of(1, "shop", "token", read, buckets);
        assert_eq!(usual.len(), 1);
        assert_eq!(
            usual,
            of(1, "x", "token", &[Permission::Monitor, Permission::Read], &["b", "a"])
        );
        assert_ne!(usual, of(2, "shop", "token", read, buckets));
        assert_ne!(usual, of(1, "shop", "other", read, buckets));
        assert_ne!(usual, of(1, "shop", "token", &[Permission::Write], buckets));
        assert_ne!(usual, of(1, "shop", "token", read, &["a"]));
    }

    #[test]
    fn without_credentials_every_request_is_granted() {
        assert_eq!(AccessTable::default().decide(None, Permission::Admin), Access::Granted);
    }
}
