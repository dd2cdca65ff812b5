//! Reads fields of JSON bodies so that an error names the field and the values that it takes.
//!
//! Serde's own errors name a Rust type and no field. Each function here suits
//! `#[serde(deserialize_with = "…")]`; an optional field also needs `default`.

use dynamo_datatypes::Kind;
use dynamo_types::{BucketPolicy, Degraded, Durability, Profile, QuorumScope, Reconciliation};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

use crate::short_errors::{self, excerpt};

/// A field that takes one of a few names.
#[derive(Debug)]
pub struct Choice<T: 'static> {
    field: &'static str,
    all: &'static [T],
    name: fn(T) -> &'static str,
}

/// The profile of a bucket.
pub const PROFILE: Choice<Profile> =
    Choice { field: "profile", all: &Profile::ALL, name: Profile::name };

/// What a linearizable bucket shows as its profile.
pub const LINEARIZABLE: &str = "linearizable";

/// What clients see of concurrent versions.
pub const RECONCILIATION: Choice<Reconciliation> = Choice {
    field: "reconciliation",
    all: &[Reconciliation::Siblings, Reconciliation::LastWriteWins],
    name: Reconciliation::name,
};

/// When a copy counts as stored.
pub const DURABILITY: Choice<Durability> = Choice {
    field: "durability",
    all: &[Durability::Synced, Durability::Buffered],
    name: Durability::name,
};

/// The type of a typed value.
pub(crate) const KIND: Choice<Kind> = Choice { field: "type", all: &Kind::ALL, name: Kind::name };

const QUORUM: Choice<QuorumScope> = Choice {
    field: "quorum",
    all: &[QuorumScope::Any, QuorumScope::Local],
    name: QuorumScope::name,
};

const DEGRADED: Choice<Degraded> = Choice {
    field: "degraded mode",
    all: &[Degraded::Refuse, Degraded::Serve],
    name: Degraded::name,
};

/// The policy with these names. A field that is left out is that of `default`.
pub fn policy(
    default: BucketPolicy,
    quorum: Option<&str>,
    degraded: Option<&str>,
) -> Result<BucketPolicy, String> {
    let quorum = quorum.map_or(Ok(default.quorum), |name| QUORUM.find(name))?;
    let degraded = degraded.map_or(Ok(default.degraded), |name| DEGRADED.find(name))?;
    Ok(default.with_quorum(quorum).with_degraded(degraded))
}

impl<T: Copy> Choice<T> {
    /// The value with this name. An error lists all names.
    pub fn find(&self, given: &str) -> Result<T, String> {
        let found = self.all.iter().copied().find(|value| (self.name)(*value) == given);
        let field = self.field;
        found.ok_or_else(|| {
            format!("there is no {field} `{}`; use {}", excerpt(given), self.names())
        })
    }

    fn names(&self) -> String {
        let names: Vec<_> = self.all.iter().map(|value| (self.name)(*value)).collect();
        format!("one of {}", names.join(", "))
    }
}

macro_rules! schemas {
    ($($schema:ident: $choice:ident $(+ $further:ident)?,)*) => {$(
        #[doc = concat!("Stands for the names of `", stringify!($choice), "` in the OpenAPI description.")]
        #[derive(Debug)]
        pub struct $schema;

        impl ToSchema for $schema {}

        impl PartialSchema for $schema {
            fn schema() -> RefOr<Schema> {
                let names = $choice.all.iter().map(|value| ($choice.name)(*value));
                $(let names = names.chain([$further]);)?
                ObjectBuilder::new().schema_type(Type::String).enum_values(Some(names)).into()
            }
        }
    )*};
}

schemas! {
    ProfileName: PROFILE + LINEARIZABLE,
    ReconciliationName: RECONCILIATION,
    DurabilityName: DURABILITY,
    QuorumName: QUORUM,
    DegradedName: DEGRADED,
}

macro_rules! fields {
    ($($field:ident: $takes:expr,)*) => {$(
        #[doc = concat!("Reads the field `", stringify!($field), "`.")]
        pub fn $field<'de, D: Deserializer<'de>, T: DeserializeOwned>(json: D) -> Result<T, D::Error> {
            let mut given = Value::deserialize(json)?;
            make_integers(&mut given);
            short_errors::deserialize(&given).map_err(|_| {
                let (field, takes) = (stringify!($field), $takes);
                D::Error::custom(format!("`{field}` must be {takes}, not {}", describe(&given)))
            })
        }
    )*};
}

fields! {
    profile: PROFILE.names(),
    reconciliation: RECONCILIATION.names(),
    durability: DURABILITY.names(),
    quorum: QUORUM.names(),
    degraded: DEGRADED.names(),
    r: "a whole number from 1 to n",
    w: "a whole number from 1 to n",
    expiry_ms: "a whole number of milliseconds from 1, or null",
    changes_ms: "a whole number of milliseconds from 1000 to 2592000000 (30 days), or null",
    bucket: "the name of the bucket",
    n: "the cluster's number of replicas",
    limits: "the cluster's `value_bytes_max` and `siblings_max`, as a GET shows them",
    version: "a whole number",
    node: "the name or id of a node",
    zone: "the name of a zone",
    weight: "a whole number from 1",
    plan: "the id of a plan",
    given_up: "a list of the names or ids of nodes",
    commit: "true or false",
    replication: "a whole number from 1 to 7",
    by: "a whole number of at most 64 bits",
    start: "a whole number of at most 64 bits",
    stop: "a whole number of at most 64 bits",
    offset: "a whole number from 0",
    limit: "a whole number from 0",
}

/// Turns numbers such as `2.0` into integers, as which JSON Schema counts them.
fn make_integers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            // Both bounds are excluded, because integers just beyond them are rounded to them.
            let fits = |float: f64| (i64::MIN as f64) < float && float < u64::MAX as f64;
            if let Some(whole) = number.as_f64().filter(|it| it.fract() == 0.0 && fits(*it)) {
                *number = if whole < 0.0 { (whole as i64).into() } else { (whole as u64).into() };
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(make_integers),
        _ => {}
    }
}

/// A value for an error message. Lists and objects may be long, so it only names their kind.
fn describe(value: &Value) -> String {
    match value {
        Value::Array(_) => "this list".to_owned(),
        Value::Object(_) => "this object".to_owned(),
        Value::String(text) => Value::from(excerpt(text)).to_string(),
        scalar => scalar.to_string(),
    }
}
