//! Clients that renew values, and the evidence by which the checker judges their renewals.

use core::time::Duration;

use dynamo_checker::evidence::Renewal;
use dynamo_checker::history::{HostIndex, KeyIndex};
use dynamo_messages::{Reply, Request};
use dynamo_types::{Expiry, Instant};

use super::Cluster;
use crate::markers::Marker;
use crate::options::ExpiryKnobs;
use crate::workload::Goal;

impl ExpiryKnobs {
    /// The longest renewal, except for those that outlast the run.
    pub(super) fn short_renewal_max(&self) -> Duration {
        2 * self.short
    }
}

impl Cluster {
    /// Begins a renewal, if values expire and the client draws one. Returns whether it has.
    pub(super) fn begin_renewal(&mut self, client: usize, drawn: KeyIndex) -> bool {
        let Some(knobs) = self.options.expiry else { return false };
        let random = &mut self.clients[client].random;
        if !random.chance(self.options.workload.renewals_per_mille) {
            return false;
        }
        let brief: Vec<KeyIndex> = self.evidence.times_to_live.keys().copied().collect();
        let key = if random.chance(700) { *random.pick(&brief) } else { drawn };
        let expiry = match random.below(20) {
            0 => Expiry::Never,
            1 => Expiry::After(knobs.long),
            _ => {
                // Only whole milliseconds travel.
                let time = random.duration(knobs.short / 2, knobs.short_renewal_max());
                Expiry::After(Duration::new(time.as_secs(), time.subsec_millis() * 1_000_000))
            }
        };
        let (name, options) = (self.key(key).name.clone(), self.draw_options(client, true));
        self.begin(client, Goal::Renew(key), Request::Renew { name, expiry, options });
        true
    }

    pub(super) fn note_renewal(
        &mut self,
        host: HostIndex,
        key: KeyIndex,
        invoked: Instant,
        reply: Reply,
    ) {
        self.operations.ok += 1;
        let (partition, ended) = (self.key(key).partition, self.right_time());
        match reply {
            Reply::Renewed { version, expires_at: until, receipt }
                if let Some(write) = self.observer.write_of(partition, key, version) =>
            {
                self.markers.hit(Marker::Renewed);
                self.evidence.renewals.push(Renewal { write, invoked, ended, until, receipt });
            }
            Reply::NotRenewed { values } if values != 1 => {}
            reply => self.report_anomaly(format!("{host} answers a renewal with {reply:?}")),
        }
    }
}
