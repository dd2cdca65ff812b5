//! The parameters that routes share. `target` and `objects` parse them.

use dynamo_messages::feed::FEED_WAIT_MS_MAX;
use dynamo_types::limits::{BUCKET_BYTES_MAX, KEY_BYTES_MAX, LIST_LIMIT_MAX, TIMEOUT_MS_MAX};
use utoipa::openapi::path::ParameterIn::{self, Header, Path, Query};
use utoipa::openapi::path::{Parameter, ParameterBuilder};
use utoipa::openapi::{ObjectBuilder, Ref, RefOr, Required, Schema, Type};
use utoipa::{IntoParams, ToSchema as _};

use super::schemas::{QuorumSize, number, text};
use crate::objects::IDEMPOTENCY_KEY_BYTES_MAX;

/// Declares groups of parameters for the `params` of `#[utoipa::path]`.
macro_rules! groups {
    ($($group:ident { $($place:ident $name:literal: $schema:expr, $about:literal;)* })*) => {$(
        pub(crate) struct $group;

        impl IntoParams for $group {
            fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
                vec![$(parameter($place, $name, $schema.into(), $about),)*]
            }
        }
    )*};
}

groups! {
    InBucket {
        Path "bucket": bucket(),
            "A bucket exists as soon as it is used. With `@` it is typed, with `:` linearizable, and \
             with `+` grouped.";
    }
    InPlainBucket {
        Path "bucket": name_after(""),
            "A bucket exists as soon as it is used. With `:`, it is linearizable.";
    }
    InTypedBucket {
        Path "bucket": name_after("@"),
            "A typed bucket. It exists as soon as it is used. With `@:`, it is linearizable.";
    }
    InTransactionBucket {
        Path "bucket": bucket_name(r":\+"),
            "A linearizable grouped bucket. It exists as soon as it is used.";
    }
    OfKey {
        Path "key": key(), "Any bytes, percent-encoded. The limit on its length counts bytes.";
    }
    OfIndex {
        Path "index": text().pattern(Some("^[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}$")), "The name of the index.";
    }
    Timeout {
        Query "timeout_ms": number(1, TIMEOUT_MS_MAX.into()), "How long the client waits.";
    }
    QuorumSizes {
        Query "r": quorum_size(), "The answers that a read waits for, instead of the bucket's.";
        Query "w": quorum_size(), "The copies that a write waits for, instead of the bucket's.";
    }
    ObjectQuorum {
        Query "quorum": one_of(&["strict", "local", "any"]),
            "`strict` counts no fallbacks. `local` and `any` replace the bucket's setting, and \
             `local` excludes `r` and `w`. A linearizable bucket refuses `local`, `r` and `w`.";
    }
    StrictQuorum {
        Query "quorum": one_of(&["strict"]), "Counts no fallbacks.";
    }
    Cursor {
        Query "cursor": text(),
            "The `cursor` of the previous page. Repeat the other parameters, except `after`.";
    }
    AfterKey {
        Query "after": key(),
            "Begin after this key. To get the next page, prefer `cursor`: `next` is percent-encoded, \
             so a client that encodes parameters must decode it first.";
    }
    SortedRange {
        Query "order": one_of(&["asc", "desc"]), "Sort the keys as unsigned bytes.";
        Query "from": key(), "The inclusive lower bound, in both directions. It requires `order`.";
        Query "below": key(), "The exclusive upper bound, in both directions. It requires `order`.";
    }
    WithValues {
        Query "values": ObjectBuilder::new().schema_type(Type::Boolean),
            "Also return the keys' values, in `objects`.";
    }
    AtOneInstant {
        Query "snapshot": ObjectBuilder::new().schema_type(Type::Boolean),
            "Read all keys at one instant. This needs a bucket whose name begins with `:+`, and at \
             most 32 different keys that are equal up to their first `/`.";
    }
    PageOfKeys {
        Query "prefix": text().max_length(Some(KEY_BYTES_MAX)), "Only keys that begin with it.";
        Query "limit": number(1, LIST_LIMIT_MAX.into()), "Keys in a page; 100 by default.";
    }
    Following {
        Query "cursor": text(), "The `cursor` of the page before. Without it, the feed begins now.";
        Query "wait_ms": number(0, FEED_WAIT_MS_MAX.into()),
            "How long to wait for a first key; 0 by default.";
        Query "key": key(), "Only this key.";
    }
    AllBuckets {
        Query "all": ObjectBuilder::new().schema_type(Type::Boolean),
            "Also list buckets without settings, and all sizes. The other parameters need it.";
        Query "after": bucket(), "Begin after this bucket: the `next` of the page before.";
    }
    Expiry {
        Query "expiry_ms": number(1, u64::MAX), "The value expires this long after the write.";
        Query "expires_at": text().pattern(Some(EXPIRES_AT)),
            "A time in UTC (RFC 3339), or `never`. It excludes `expiry_ms`.";
    }
    Replaces {
        Header "Dynamo-Context": text(),
            "The context of an earlier answer for this key. The write replaces what it covers.";
    }
    ReadConditions {
        Header "If-Match": text(),
            "In a linearizable bucket: ETags, one of which the value must have.";
        Header "If-None-Match": text(),
            "In a linearizable bucket: the ETags of the versions that the client has already.";
    }
    WriteConditions {
        Header "If-Match": text().pattern(Some(r#"^(\*|"[1-9][0-9]{0,18}-[0-9a-f]{16}")$"#)),
            "Only in a linearizable bucket: the ETag that the value must have, or `*` for any value.";
        Header "If-None-Match": one_of(&["*"]),
            "Only in a linearizable bucket: the key must have no value. It excludes If-Match.";
    }
    Deadline {
        Header "Dynamo-Deadline": text().pattern(Some("^(none|[0-9]{1,19})$")),
            "Milliseconds since 1970 in the cluster time, from which the node no longer starts the \
             request, or `none`. With either, the response has Dynamo-Time.";
    }
    Retries {
        Header "Idempotency-Key":
            text().min_length(Some(1)).max_length(Some(IDEMPOTENCY_KEY_BYTES_MAX)),
            "The same for all attempts at one write, which then takes effect once.";
        Header "Dynamo-Attempt": number(1, u32::MAX.into()),
            "The number of this attempt. 1 promises that no earlier attempt exists.";
    }
}

/// Matches only days that exist. The last two lines of dates are the 29th of February.
pub(super) const EXPIRES_AT: &str = "^(never|(\
    (19[7-9][0-9]|[2-9][0-9]{3})-\
    ((0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])|(0[13-9]|1[0-2])-(29|30)|(0[13578]|1[02])-31)|\
    (19([79][26]|8[048])|[2-9][0-9](0[48]|[2468][048]|[13579][26]))-02-29|\
    ([2468][048]|[3579][26])00-02-29\
    )T([01][0-9]|2[0-3]):[0-5][0-9]:[0-5][0-9](\\.[0-9]{1,9})?Z)$";

fn parameter(place: ParameterIn, name: &str, schema: RefOr<Schema>, about: &str) -> Parameter {
    let required = if place == Path { Required::True } else { Required::False };
    let parameter = ParameterBuilder::new().name(name).parameter_in(place).required(required);
    parameter.schema(Some(schema)).description(Some(about)).build()
}

fn bucket() -> ObjectBuilder {
    name_after("@?")
}

fn name_after(prefix: &str) -> ObjectBuilder {
    bucket_name(&format!(r"{prefix}:?\+?"))
}

fn bucket_name(prefixes: &str) -> ObjectBuilder {
    text().pattern(Some(format!("^{prefixes}[A-Za-z0-9._-]+$"))).max_length(Some(BUCKET_BYTES_MAX))
}

fn key() -> ObjectBuilder {
    text().min_length(Some(1)).max_length(Some(KEY_BYTES_MAX))
}

fn quorum_size() -> Ref {
    Ref::from_schema_name(QuorumSize::name())
}

fn one_of(names: &[&str]) -> ObjectBuilder {
    text().enum_values(Some(names.iter().copied()))
}
