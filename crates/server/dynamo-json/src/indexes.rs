//! The definition of a secondary index.

use dynamo_messages::index::Index;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A secondary index of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Index)]
pub struct IndexBody {
    /// The name by which queries select it.
    pub name: String,
    /// The paths of the indexed fields, in the order in which they sort.
    pub fields: Vec<String>,
}

impl From<Index> for IndexBody {
    fn from(Index { name, fields, .. }: Index) -> Self {
        Self { name, fields }
    }
}
