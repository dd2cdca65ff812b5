//! Tests failure detection under virtual time, and the gossip of members.

mod gossip;
mod properties;
mod swim;
mod world;
