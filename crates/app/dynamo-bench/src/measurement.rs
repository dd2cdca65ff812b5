//! The loads of a benchmark: the records that must exist, and then the measured operations.

use std::convert::Infallible;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use crate::arguments::BenchArguments;
use crate::load::{Load, Turn};
use crate::recorder::Recorder;
use crate::target::Target;
use crate::workload::{Class, Operation, Workload};

/// Writes all records. If a write fails, returns the kind of the first error.
pub(crate) async fn write_records(
    arguments: &BenchArguments,
    target: &Target,
    mut workload: Workload,
) -> Result<(), String> {
    let insert =
        |turn: Turn| target.perform(turn.number, Class::Insert, turn.number, workload.value());
    let load = Load::closed(arguments.clients as usize);
    load.play(|turn| turn.number < arguments.records, insert).await
}

/// Warms up until `measure_from`, and records the operations that are due from then on.
pub(crate) async fn record_operations(
    arguments: &BenchArguments,
    target: &Target,
    mut workload: Workload,
    measure_from: Instant,
) -> Recorder {
    let BenchArguments { clients, rate, duration, operations, .. } = *arguments;
    let load = match rate {
        Some(rate) => Load::even(rate.into(), clients as usize),
        None => Load::closed(clients as usize),
    };
    let mut measured = 0;
    let goes_on = |turn: Turn| {
        measured += u64::from(turn.due >= measure_from);
        turn.due < measure_from + duration && operations.is_none_or(|most| measured <= most)
    };
    let recorder = Mutex::new(Recorder::default());
    let operate = |turn: Turn| {
        let (Operation { class, record }, value) = (workload.next(), workload.value());
        let recorder = &recorder;
        async move {
            let result = target.perform(turn.number, class, record, value).await;
            if turn.due >= measure_from {
                let mut recorder = recorder.lock().unwrap_or_else(PoisonError::into_inner);
                recorder.record(class, turn.latency(), result);
            }
            Ok::<_, Infallible>(())
        }
    };
    let Ok(()) = load.play(goes_on, operate).await;
    recorder.into_inner().unwrap_or_else(PoisonError::into_inner)
}
