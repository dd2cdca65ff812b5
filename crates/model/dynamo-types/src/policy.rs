//! How a bucket's requests behave across sites and during faults, and what they must achieve.

use crate::name::Bucket;
use crate::sla::Sla;

/// The settings of a bucket that go beyond [`BucketSettings`](crate::BucketSettings). Both are
/// stored together, under one version. Any policy but the default needs format 3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct BucketPolicy {
    /// Whose answers a get or a put waits for.
    pub quorum: QuorumScope,
    /// What a get or a put does if it cannot reach its quorum.
    pub degraded: Degraded,
    /// What the bucket's requests must achieve. Nodes measure only buckets that have one.
    pub sla: Option<Sla>,
}

impl BucketPolicy {
    /// The policy of a bucket without settings. Redis clients cannot ask for a lower quorum, so their
    /// buckets serve on both sides of a split.
    #[must_use]
    pub fn default_for(bucket: &Bucket) -> Self {
        let degraded = if bucket.is_redis() { Degraded::Serve } else { Degraded::Refuse };
        Self::default().with_degraded(degraded)
    }

    /// This policy with another `quorum`.
    #[must_use]
    pub fn with_quorum(self, quorum: QuorumScope) -> Self {
        Self { quorum, ..self }
    }

    /// This policy with another `degraded`.
    #[must_use]
    pub fn with_degraded(self, degraded: Degraded) -> Self {
        Self { degraded, ..self }
    }

    /// This policy with another `sla`, or without one.
    #[must_use]
    pub fn with_sla(self, sla: Option<Sla>) -> Self {
        Self { sla, ..self }
    }
}

/// The replicas that make up a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum QuorumScope {
    /// Any r or w of the key's replicas, in whichever zones they are.
    #[default]
    Any,
    /// A majority of the key's replicas in the zone of the node that receives the request. If that
    /// zone cannot form one, the request proceeds as with [`Any`](Self::Any).
    Local,
}

impl QuorumScope {
    /// The name in HTTP and the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Local => "local",
        }
    }

    /// The scope of that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Any, Self::Local].into_iter().find(|scope| scope.name() == name)
    }
}

/// What a request does if it cannot reach its quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Degraded {
    /// It fails.
    #[default]
    Refuse,
    /// It completes with the nodes that it reaches, and its answer says so.
    Serve,
}

impl Degraded {
    /// The name in HTTP and the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Refuse => "refuse",
            Self::Serve => "serve",
        }
    }

    /// The behaviour of that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Refuse, Self::Serve].into_iter().find(|degraded| degraded.name() == name)
    }
}

/// The quorum with which a get or a put has completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum QuorumMet {
    /// A majority of the key's replicas in the request's zone.
    Local,
    /// The r or w of the request or its bucket.
    #[default]
    Regular,
    /// Less than that, as [`Degraded::Serve`] allows.
    Degraded,
}

impl QuorumMet {
    /// The name in HTTP and the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Regular => "regular",
            Self::Degraded => "degraded",
        }
    }
}
