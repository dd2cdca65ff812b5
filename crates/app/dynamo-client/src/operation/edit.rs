//! Read, merge, change and write, in plain and linearizable buckets.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use dynamo_messages::SiblingReply;
use dynamo_types::{Expiry, ObjectName};

use super::modify::{Rewrite, rewrite_options};
use crate::client::Client;
use crate::error::ModifyError;

/// Converts between stored bytes and the application's type.
pub(crate) struct Codec<T> {
    pub(crate) decode: fn(&Bytes) -> Result<T, ModifyError>,
    pub(crate) encode: fn(&T) -> Result<Bytes, ModifyError>,
}

impl Codec<Bytes> {
    pub(crate) const RAW: Self = Self { decode: |it| Ok(it.clone()), encode: |it| Ok(it.clone()) };
}

/// A read-merge-write under construction: see [`Client::edit`]. Await it to run it.
#[must_use = "nothing is read or written until it is awaited"]
pub struct Edit<T, F, M> {
    rewrite: Rewrite,
    codec: Codec<T>,
    change: F,
    merge: M,
}

impl<T, F: FnMut(Option<T>) -> Option<T>, M: FnMut(T, T) -> T> Edit<T, F, M> {
    pub(crate) fn new(
        client: &Client,
        name: ObjectName,
        codec: Codec<T>,
        change: F,
        merge: M,
    ) -> Self {
        Self { rewrite: Rewrite::new(client, name), codec, change, merge }
    }

    rewrite_options!();

    /// Returns the value that was written, or `None` if `change` returned `None`.
    ///
    /// # Errors
    /// See [`ModifyError`].
    pub async fn send(self) -> Result<Option<T>, ModifyError> {
        let Self { rewrite, codec, mut change, mut merge } = self;
        let mut written = None;
        let new_value = |siblings: &[SiblingReply]| {
            let values = siblings.iter().map(|sibling| (codec.decode)(&sibling.value));
            let values = values.collect::<Result<Vec<T>, _>>()?;
            written = change(values.into_iter().reduce(&mut merge));
            written.as_ref().map(codec.encode).transpose()
        };
        rewrite.run(new_value).await?;
        Ok(written)
    }
}

impl<T, F, M> fmt::Debug for Edit<T, F, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Edit").field("name", &self.rewrite.name).finish_non_exhaustive()
    }
}

/// Functions that borrow from their caller need [`Edit::send`].
impl<T, F, M> IntoFuture for Edit<T, F, M>
where
    T: Send + 'static,
    F: FnMut(Option<T>) -> Option<T> + Send + 'static,
    M: FnMut(T, T) -> T + Send + 'static,
{
    type Output = Result<Option<T>, ModifyError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
