//! Values as JSON, with the feature `serde`.

use dynamo_types::{Bucket, Key};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Client, name};
use crate::error::ModifyError;
use crate::operation::{Codec, Edit, Object, Put};

const CONTENT_TYPE: &str = "application/json";

impl Client {
    /// Like [`put`](Self::put), and stores the value as `application/json`. Requires the feature `serde`.
    ///
    /// # Errors
    /// The value cannot be represented in JSON.
    pub fn put_json<T: Serialize + ?Sized>(
        &self,
        bucket: &Bucket,
        key: &Key,
        value: &T,
    ) -> serde_json::Result<Put> {
        Ok(self.put(bucket, key, serde_json::to_vec(value)?).content_type(CONTENT_TYPE))
    }

    /// Like [`edit`](Self::edit), for JSON values. If any sibling is not a valid `T`, nothing is written.
    /// Requires the feature `serde`.
    ///
    /// ```no_run
    /// # use std::collections::BTreeSet;
    /// # use dynamo_client::{Bucket, Client, Key, ModifyError};
    /// # async fn add(client: Client, carts: Bucket, alice: Key) -> Result<(), ModifyError> {
    /// let add_milk = |cart: Option<BTreeSet<String>>| {
    ///     let mut cart = cart.unwrap_or_default();
    ///     cart.insert("milk".to_owned());
    ///     Some(cart)
    /// };
    /// client.edit_json(&carts, &alice, add_milk, |a, b| &a | &b).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn edit_json<T, F, M>(
        &self,
        bucket: &Bucket,
        key: &Key,
        change: F,
        merge: M,
    ) -> Edit<T, F, M>
    where
        T: Serialize + DeserializeOwned,
        F: FnMut(Option<T>) -> Option<T>,
        M: FnMut(T, T) -> T,
    {
        let codec = Codec {
            decode: |bytes| {
                serde_json::from_slice(bytes).map_err(|why| ModifyError::Decode(why.to_string()))
            },
            encode: |value| match serde_json::to_vec(value) {
                Ok(bytes) => Ok(bytes.into()),
                Err(why) => Err(ModifyError::Encode(why.to_string())),
            },
        };
        Edit::new(self, name(bucket, key), codec, change, merge).content_type(CONTENT_TYPE)
    }
}

impl Object {
    /// Parses each sibling as JSON, regardless of its content type. Requires the feature `serde`.
    ///
    /// # Errors
    /// A sibling is not a valid `T`.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<Vec<T>> {
        self.siblings.iter().map(|sibling| serde_json::from_slice(&sibling.value)).collect()
    }
}
