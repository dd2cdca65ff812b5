//! The seam between the listeners and the runtime.

pub mod clock;
pub mod input;
mod member_names;
pub mod metrics;
pub mod permissions;
pub mod problem;
pub mod quota;

pub use member_names::MemberNames;
