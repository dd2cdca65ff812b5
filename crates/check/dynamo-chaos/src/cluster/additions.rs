//! Nodes that an operator makes with `dynamo-node add-node`, in a cluster without the proxy.

use std::path::PathBuf;

use anyhow::Result;
use dynamo_checker::history::HostIndex;

use super::{Cluster, NodeProgram, number};

impl Cluster {
    /// Makes the files of a node with a new identity. `node` is the next index, or that of a stopped
    /// node whose name the new one takes. The new node gets the addresses that were planned for
    /// `address_of`, and the addresses of `seeds` as its seeds.
    pub(crate) fn add(
        &mut self,
        node: HostIndex,
        address_of: HostIndex,
        seeds: &[HostIndex],
    ) -> Result<()> {
        self.nodes.add_as(number(node), number(address_of))?;
        self.nodes.turn_on_ready_file(number(node))?;
        if !seeds.is_empty() {
            let seeds = seeds.iter().map(|seed| self.advertised(*seed).to_string());
            self.nodes.add_setting(number(node), "seeds", seeds.collect::<Vec<_>>())?;
        }
        let address = self.nodes.quic(number(address_of));
        if let Some(advertised) = self.advertised.get_mut(node.index()) {
            *advertised = address;
        } else {
            self.advertised.push(address);
        }
        Ok(())
    }

    /// Lets a node serve Redis clients at the TCP port with the number of its UDP port, so that they
    /// find it again after a restart.
    pub(crate) fn serve_redis_at_own_port(&mut self, node: HostIndex, program: &NodeProgram) {
        let setting = format!("redis.address={}", self.advertised(node));
        self.set_program(node, &program.clone().with_settings([setting]));
    }

    /// The file by which an operator revokes a node.
    pub(crate) fn certificate(&self, node: HostIndex) -> PathBuf {
        self.nodes.file(number(node), "identity/certificate.pem")
    }
}
