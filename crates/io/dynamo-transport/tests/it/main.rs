//! Endpoints over real QUIC on loopback, for what the unit tests beside the code cannot show.
#![expect(clippy::unwrap_used, reason = "a helper of a test may fail like the test itself")]

mod admission;
mod copies;
mod frames;
mod golden;
mod hostile;
mod links;
mod pressure;
mod properties;
mod raw;
mod refusals;
mod shutdown;
mod world;
