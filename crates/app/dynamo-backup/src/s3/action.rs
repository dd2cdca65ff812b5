//! The four requests of a backup, and their signed URLs.

use std::time::Duration;

use bytes::Bytes;
use rusty_s3::{Bucket, Credentials, S3Action};

/// How long a signature is valid. Servers allow their clock to differ from ours by as much.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);

/// A request, with the key of its object.
#[derive(Clone, Copy)]
pub(super) enum Action<'a> {
    Get(&'a str),
    Put(&'a str, &'a Bytes),
    Delete(&'a str),
    /// `after` is the token of the previous page.
    List {
        prefix: &'a str,
        after: Option<&'a str>,
    },
}

impl Action<'_> {
    /// Returns the method and the URL. The signature covers the headers, except `If-Match`.
    pub(super) fn sign(
        self,
        bucket: &Bucket,
        keys: &Credentials,
        headers: &[(&'static str, &str)],
    ) -> (&'static str, String) {
        match self {
            Self::Get(key) => sign(bucket.get_object(Some(keys), key), headers),
            Self::Put(key, _) => sign(bucket.put_object(Some(keys), key), headers),
            Self::Delete(key) => sign(bucket.delete_object(Some(keys), key), headers),
            Self::List { prefix, after } => {
                let mut list = bucket.list_objects_v2(Some(keys));
                list.with_prefix(prefix);
                list.with_delimiter("/");
                if let Some(token) = after {
                    list.with_continuation_token(token);
                }
                sign(list, headers)
            }
        }
    }

    pub(super) fn body(self) -> Bytes {
        if let Self::Put(_, bytes) = self { bytes.clone() } else { Bytes::new() }
    }
}

fn sign<'a, A: S3Action<'a>>(
    mut action: A,
    headers: &[(&'static str, &str)],
) -> (&'static str, String) {
    // A gateway may add or remove the quotes of an `ETag`.
    for (name, value) in headers.iter().filter(|(name, _)| *name != "if-match") {
        action.headers_mut().insert(*name, (*value).to_owned());
    }
    (A::METHOD.to_str(), action.sign(SIGNATURE_LIFETIME).into())
}
