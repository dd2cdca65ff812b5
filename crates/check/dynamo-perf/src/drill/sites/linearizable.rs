//! Measures uncontended compare-and-sets that a client sends to their key's home.

use std::net::SocketAddr;

use anyhow::{Result, bail};
use dynamo_chaos::calls::{Operation, Precondition, Reply};
use dynamo_chaos::clock;
use dynamo_chaos::http::{HttpClient, Options};
use dynamo_types::ObjectName;

use super::Layout;
use crate::drill::{object, percentile, say};

const BUCKET: &str = ":locks";
/// How many writes of a key follow its first one without a pause.
const BACK_TO_BACK: usize = 8;
/// How many writes of a key follow a pause, in which the home publishes the previous one.
const AFTER_PAUSE: usize = 3;
/// So many successive writes with one trip each show that no write waits for the previous one.
const STREAK: usize = 3;
/// A busy machine can break every streak of a key, so the drill tries up to this many keys.
const KEYS_MAX: usize = 100;

/// The only writer of a key.
struct Writer<'a> {
    http: &'a HttpClient,
    home: SocketAddr,
    name: ObjectName,
    condition: Precondition,
}

impl Writer<'_> {
    /// Replaces the last version, and returns the milliseconds that this took.
    async fn write(&mut self) -> Result<f64> {
        let (began, put) = (clock::now(), Operation::PutIf(1, self.condition));
        match self.http.perform(self.home, &self.name, put, &Options::default()).await {
            Ok(Reply { is_applied: true, version: Some(version), .. }) => {
                self.condition = Precondition::Version(version);
            }
            other => bail!("the home of {} answers its only writer with {other:?}", self.name),
        }
        Ok(1000.0 * clock::seconds_since(began))
    }
}

impl Layout<'_> {
    pub(super) async fn linearizable_writes(&mut self) -> Result<()> {
        let trip = 1000.0 * self.network.round_trip.as_secs_f64();
        let takes_one_trip = |time: &f64| *time < 2.0 * trip;
        let (mut first, mut back_to_back, mut after_pause) = (Vec::new(), Vec::new(), Vec::new());
        let (keys, mut has_streak) = (self.drill.options.sized(16, 2), false);
        while first.len() < if has_streak { keys } else { KEYS_MAX } {
            let mut writer = self.writer(first.len()).await?;
            first.push(writer.write().await?);
            let mut times = [0.0; BACK_TO_BACK];
            for time in &mut times {
                *time = writer.write().await?;
            }
            has_streak |= times.windows(STREAK).any(|streak| streak.iter().all(takes_one_trip));
            back_to_back.extend(times);
            for _ in 0..AFTER_PAUSE {
                clock::pass(2 * self.network.round_trip).await;
                after_pause.push(writer.write().await?);
            }
        }
        let first = percentile(first.into_iter(), 0.5);
        say!("{}: first linearizable write of a key: median {first:.1} ms", self.name());
        for (when, times) in [("back to back", back_to_back), ("after a pause", after_pause)] {
            let [least, median, p95] =
                [0.0, 0.5, 0.95].map(|share| percentile(times.iter().copied(), share));
            let figure =
                format!("linearizable write {when}: median {median:.1} ms, p95 {p95:.1} ms");
            self.report_speed(&figure, takes_one_trip(&p95), "it must take one trip between sites");
            // No site has a majority of the replicas.
            self.drill.demand(least >= trip, "a linearizable write must wait for another site");
        }
        self.drill.demand(has_streak, "successive linearizable writes must take one trip each");
        Ok(())
    }

    async fn writer(&self, key: usize) -> Result<Writer<'_>> {
        let (name, cluster) = (object(BUCKET, key), &self.drill.cluster);
        let home = cluster.address(cluster.home(&self.drill.explain(&name).await?)?)?;
        Ok(Writer { http: &self.drill.http, home, name, condition: Precondition::Absent })
    }
}
