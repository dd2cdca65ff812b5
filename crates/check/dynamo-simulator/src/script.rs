//! A calm cluster that a test drives by hand, for histories that are worth replaying step by step.
//!
//! [`Script::new`] has the delays of a healthy network and disk, and each request waits for its
//! answer. [`Script::lockstep`] has no delays, so a test can hold single messages, loads and stores
//! and look at the nodes in between.

mod changes;
mod faults;
mod inspection;
mod lockstep;
mod requests;
mod setup;
mod traffic;

use core::time::Duration;

use dynamo_types::{Bucket, Instant, ObjectName};

use crate::cluster::Cluster;
use crate::requests::object;

pub use changes::{join, leave, remove, reweight};
pub use lockstep::Asked;
pub use requests::Shown;
pub(crate) use setup::calm;
pub use traffic::Traffic;

pub use crate::cluster::{Faults, Seen};

/// A cluster that a test drives step by step. Nothing fails in it except what the script causes.
///
/// # Panics
/// A method panics if a node that it names does not run, or does not answer its request. Clusters with
/// delays need at least three nodes.
///
/// A script panics when it is dropped, if the simulator has seen an anomaly, such as a request answered twice.
#[derive(Debug)]
pub struct Script {
    cluster: Cluster,
    requests: u128,
    /// Records sent in exchanges by the processes that [`Script::crash`] has ended.
    sent_before: u64,
    /// Whether transfers were cancelled, and no change was committed since.
    cancelled: bool,
}

impl Script {
    /// Lets time pass in steps until a condition holds. Returns whether it did so within the time.
    pub fn wait_for(
        &mut self,
        within: Duration,
        step: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> bool {
        let until = self.cluster.now + within;
        while !condition(self) {
            if self.cluster.now >= until {
                return false;
            }
            self.wait(step);
        }
        true
    }

    /// How long the script has run in virtual time.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.cluster.now.saturating_since(Instant::ZERO)
    }

    /// Lets time pass until this long after the beginning.
    pub fn wait_until(&mut self, since_start: Duration) {
        self.cluster.advance_to(Instant::ZERO + since_start);
    }

    /// Lets time pass.
    pub fn wait(&mut self, time: Duration) {
        self.cluster.pass(time);
        self.finish_step();
    }

    /// Records an anomaly, as the simulator does when it sees one.
    pub fn report_anomaly(&mut self, description: String) {
        self.cluster.report_anomaly(description);
    }

    /// In lockstep, runs everything that follows from a step.
    fn finish_step(&mut self) {
        if self.cluster.options.lockstep {
            self.cluster.run_until_idle();
        }
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        // A second panic would abort the process and hide the first.
        if !std::thread::panicking() {
            let anomalies = self.cluster.anomalies();
            assert!(anomalies.is_empty(), "the script met anomalies: {anomalies:#?}");
        }
    }
}

/// The name of a key. All keys of a script are in one bucket.
///
/// # Panics
/// If the key is empty or too long.
#[must_use]
pub fn name(key: &str) -> ObjectName {
    object(Bucket::new("plain").expect("a good name"), key.to_owned())
}
