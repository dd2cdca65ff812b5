//! Creates, lists, drops and queries secondary indexes.

use std::time::Duration;

use dynamo_messages::index::Index;
use dynamo_messages::{Invalid, Reply, Request};
use dynamo_terms::{Definition, check_name};
use dynamo_types::{Bucket, NodeId, RequestId};
use tokio::time::sleep;

use super::Client;
use crate::error::{DescribeError, FindError, IndexError};
use crate::operation::Find;

/// The pause between two looks at a build.
const BUILD_PAUSE: Duration = Duration::from_millis(200);
/// How many consecutive errors end the wait for a build. A node may be restarting, or lack the definition so far.
const BUILD_ERRORS_MAX: u32 = 25;

impl Client {
    /// Finds the objects whose JSON values match conditions on the fields of an index. Each page contacts most
    /// nodes of the cluster.
    ///
    /// ```no_run
    /// # async fn example(client: dynamo_client::Client, users: dynamo_client::Bucket)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// client.create_index(&users, "by-city", ["city", "age"]).await?;
    /// client.wait_for_index(&users, "by-city").await?;
    /// let mut adults = client.find(&users, "by-city").equal("Oslo").from(18);
    /// while let Some(page) = adults.next_page().await? {
    ///     page.iter().for_each(|user| println!("{} is {}", user.key, user.term[1]));
    /// }
    /// # Ok(()) }
    /// ```
    pub fn find(&self, bucket: &Bucket, index: &str) -> Find {
        Find::new(self, bucket.clone(), index)
    }

    /// Creates an index on fields such as `address.city` or `tags[]`. Returns once a majority of the members has
    /// stored its definition; the nodes then [index the existing values](Self::wait_for_index). This needs the
    /// role `admin`, and a cluster of format 7.
    ///
    /// # Errors
    /// See [`IndexError`]. Repeating the call does no harm.
    pub async fn create_index(
        &self,
        bucket: &Bucket,
        name: &str,
        fields: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), IndexError> {
        let fields = Definition::new(fields).map_err(invalid)?;
        let fields = fields.fields().map(String::from).collect();
        self.change_index(name, Request::PutIndex(Index::new(bucket.clone(), name.into(), fields)))
            .await
    }

    /// Drops an index, if it exists. Returns once a majority of the members has stored that.
    ///
    /// # Errors
    /// See [`IndexError`]. Repeating the call does no harm.
    pub async fn drop_index(&self, bucket: &Bucket, name: &str) -> Result<(), IndexError> {
        self.change_index(name, Request::DropIndex { bucket: bucket.clone(), name: name.into() })
            .await
    }

    /// Waits until enough replicas have built an index to answer queries. That takes as long as the bucket needs, so
    /// wrap the call in a timeout to give up earlier. The build then continues.
    ///
    /// # Errors
    /// An invalid request, or any other error that lasts for several seconds.
    pub async fn wait_for_index(&self, bucket: &Bucket, name: &str) -> Result<(), FindError> {
        let (probe, mut errors) = (self.find(bucket, name), 0);
        loop {
            match probe.is_ready().await {
                Ok(true) => return Ok(()),
                Ok(false) => errors = 0,
                Err(error @ FindError::Invalid { .. }) => return Err(error),
                Err(error) if errors == BUILD_ERRORS_MAX => return Err(error),
                Err(_) => errors += 1,
            }
            sleep(BUILD_PAUSE).await;
        }
    }

    /// Returns the indexes of one bucket, or of all, sorted by bucket and name.
    ///
    /// # Errors
    /// See [`DescribeError`]. A node of a release without indexes refuses this as [`Invalid::Unsupported`].
    pub async fn indexes(&self, bucket: Option<&Bucket>) -> Result<Vec<Index>, DescribeError> {
        self.indexes_of(None, bucket).await
    }

    /// Like [`indexes`](Self::indexes), but asks only `node`, whose definitions may be stale.
    ///
    /// # Errors
    /// See [`indexes`](Self::indexes).
    pub async fn indexes_at(
        &self,
        node: NodeId,
        bucket: Option<&Bucket>,
    ) -> Result<Vec<Index>, DescribeError> {
        self.indexes_of(Some(node), bucket).await
    }

    async fn indexes_of(
        &self,
        only: Option<NodeId>,
        bucket: Option<&Bucket>,
    ) -> Result<Vec<Index>, DescribeError> {
        match self.describe(Request::ListIndexes { bucket: bucket.cloned() }, only).await? {
            Reply::Indexes(indexes) => Ok(indexes),
            _ => Err(DescribeError::Unexpected),
        }
    }

    async fn change_index(&self, name: &str, request: Request) -> Result<(), IndexError> {
        check_name(name).map_err(invalid)?;
        let id = RequestId(0);
        let answered = self.call(self.options_for_settings(), |_| request.clone()).await;
        match answered.map_err(|failed| IndexError::of(failed, id))?.1 {
            Reply::Indexes(_) => Ok(()),
            Reply::IndexRefused { detail, .. } => Err(IndexError::Exists { detail }),
            _ => Err(IndexError::OutcomeUnknown { reached: 0, needed: 0, request: id }),
        }
    }
}

fn invalid(error: impl std::fmt::Display) -> IndexError {
    IndexError::Invalid { reason: Invalid::Settings, detail: error.to_string() }
}
