//! What one node has sampled inside the protocol for a bucket with an SLA.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The samples of one node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Samples {}
