//! TLS 1.2 and 1.3 over TCP, for the listeners of a node and for its load generator.
//!
//! A server reads a [`Certificate`] and gives it to an [`Acceptor`]. A client uses a [`Connector`].
//! Both return a [`Stream`], which can also be a plain socket, so one code path serves both kinds.
//! Clients present no certificate. [`outside`] reaches the servers of other programs.

mod acceptor;
mod certificate;
mod connector;
pub mod outside;
mod stream;
#[cfg(test)]
mod tests;

pub use acceptor::{AcceptError, Acceptor};
pub use certificate::{Certificate, CertificateError};
pub use connector::Connector;
pub use stream::Stream;
