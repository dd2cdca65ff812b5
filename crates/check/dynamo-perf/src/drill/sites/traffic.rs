//! The trials that count the bytes between sites: a join, and gets of large values.

use anyhow::{Result, ensure};
use bytes::Bytes;
use dynamo_chaos::http::Query;
use dynamo_checker::history::HostIndex;

use super::Layout;
use crate::drill::{FIRST, Step, object};

const LARGE_BYTES: usize = 1 << 20;
/// Enough keys that each node is a replica of some and, if it can be, not of others.
const LARGE_KEYS: usize = 8;
const JOIN_PATIENCE_SECONDS: u32 = 120;

impl Layout<'_> {
    /// The bytes that nodes have sent so far: to other sites, and in all.
    fn bytes(&self) -> (u64, u64) {
        let proxy = self.drill.cluster.proxy();
        (self.network.bytes_across(&proxy), proxy.counters().bytes)
    }

    fn report_share(&mut self, trial: &str, across: u64, all: u64) {
        let [across, all] = [across, all].map(|bytes| bytes as f64 / 1e6);
        let percent = 100.0 * across / all;
        let figure = format!("{trial}: {across:.1} of {all:.1} MB crossed sites, {percent:.1} %");
        // Gossip and hedges cross sites too, and a slow machine sends more of both.
        self.report_speed(&figure, percent < 10.0, "under a tenth of the bytes may cross sites");
    }

    /// A node joins the first site. All traffic between nodes counts, not only records. Votes and
    /// hashes cross sites for each partition, so the share depends on how full the partitions are.
    pub(super) async fn join(&mut self) -> Result<()> {
        let objects: Vec<_> =
            (0..self.drill.options.keys()).map(|key| object("stock", key)).collect();
        let size = self.options.size.unwrap_or(self.drill.options.sized(384 << 10, 4 << 10));
        self.store(&objects, &Bytes::from(vec![b's'; size])).await?;
        let new = [HostIndex(2 * self.sites)];
        self.drill.start_joining(&new).await?;
        let before = self.bytes();
        self.drill.commit(FIRST, Step::Join, &new).await?;
        let has_ended = async || self.drill.check_ended(Step::Join, &new).await;
        let took = self.drill.wait(JOIN_PATIENCE_SECONDS, has_ended).await?;
        let after = self.bytes();
        self.report_share(
            &format!("a join of {took:.1} s"),
            after.0 - before.0,
            after.1 - before.1,
        );
        self.drill.finish(Step::Join, &new).await
    }

    /// Every node serves every value. The bytes between sites are compared with those served.
    pub(super) async fn large_gets(&mut self) -> Result<()> {
        let objects: Vec<_> =
            (0..self.drill.options.sized(LARGE_KEYS, 1)).map(|key| object("photos", key)).collect();
        let value = Bytes::from(vec![b'p'; LARGE_BYTES]);
        self.store(&objects, &value).await?;
        let (before, mut served) = (self.bytes().0, 0);
        for object in &objects {
            for node in self.drill.cluster.members() {
                let query = Query { r: Some(1), ..Query::default() };
                let (values, _) = self.drill.get(node, object, query).await?;
                ensure!(values == [value.clone()], "{object} has another value at {node}");
                served += LARGE_BYTES as u64;
            }
        }
        // Answers that came too late for their gets are still on their way.
        dynamo_chaos::clock::pass(10 * self.network.round_trip).await;
        self.report_share("gets of 1 MiB with r=1", self.bytes().0 - before, served);
        Ok(())
    }
}
