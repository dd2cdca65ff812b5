//! One Dynamo node as a process: wires the crates of `crates/server/` together.
//!
//! Start with [`run`]. It reads the operator's files with `dynamo-config`, starts `dynamo-runtime`
//! and the listener of `dynamo-http`, and stops them at a signal. [`arguments`] is the command line.
//!
//! The re-exports keep the released paths of items that those crates define.

pub mod arguments;
pub mod logging;
mod processor;
mod reload;
pub mod run;
mod service_manager;
pub mod shutdown;
mod watch;

pub use dynamo_config::{access, config_file, genesis_file, identity_files, settings};
pub use dynamo_init as init;
pub use dynamo_runtime::{formats, run_marker};
pub use dynamo_service::{clock, input};

/// The HTTP interface.
pub mod http {
    pub use dynamo_http::{HttpFacts, HttpServer, HttpState, problem};
    pub use dynamo_service::MemberNames;
}

/// The figures that `/metrics` shows.
pub mod metrics {
    pub use dynamo_http::HttpMetrics;
    pub use dynamo_service::metrics::{
        Histogram, NodeSources, Outcome, RequestMetrics, Series, TransportCounters,
    };
}

/// The state of the whole cluster.
pub mod overview {
    pub use dynamo_overview::Overview;
}
