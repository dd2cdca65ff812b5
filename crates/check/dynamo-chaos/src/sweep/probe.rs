//! The small gets beside a trial.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_types::{Bucket, Key, ObjectName};

use super::stage::Stage;
use crate::clock::pass;
use crate::http::{Answer, Query};

/// The pause between two gets. No stall that matters fits between them.
const PAUSE: Duration = Duration::from_millis(5);

pub(super) fn name() -> ObjectName {
    ObjectName {
        bucket: Bucket::new("probe").expect("a good name"),
        key: Key::new("k").expect("a good key"),
    }
}

/// Sends small gets until `work` has ended. Also returns the most CPU time that the node's serving thread has
/// taken during one of them. Unlike a latency, that does not count the waits for a processor.
pub(super) async fn beside<T>(
    stage: &Stage,
    work: impl Future<Output = T>,
) -> (T, Result<Duration>) {
    let has_ended = Cell::new(false);
    let work = async {
        let result = work.await;
        has_ended.set(true);
        result
    };
    let gets = async {
        let id = stage.cluster.process(1).context("the node does not run")?.child().id();
        let mut longest = Duration::ZERO;
        while !has_ended.get() {
            let before = main_thread_cpu(id)?;
            let answer = stage.http.get(stage.http_address(), &name(), Query::default()).await;
            longest = longest.max(main_thread_cpu(id)? - before);
            // A crowd of HTTP clients may take all places for requests, and a refusal is quick.
            let is_refused =
                matches!(&answer, Ok(Answer::Problem(problem)) if problem == "overloaded");
            ensure!(
                is_refused || matches!(answer, Ok(Answer::Object(..))),
                "a small get ends with {answer:?}"
            );
            pass(PAUSE).await;
        }
        Ok(longest)
    };
    tokio::join!(work, gets)
}

fn main_thread_cpu(process: u32) -> Result<Duration> {
    let figures = fs_err::read_to_string(format!("/proc/{process}/task/{process}/schedstat"))?;
    let nanos = figures.split(' ').next().and_then(|first| first.parse().ok());
    nanos.map(Duration::from_nanos).context("the scheduler reports no time")
}
