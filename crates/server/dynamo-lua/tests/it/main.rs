//! Scripts through the public API.

mod conversions;
mod harness;
mod isolation;
mod like_redis;
mod limits;
mod round_trips;
