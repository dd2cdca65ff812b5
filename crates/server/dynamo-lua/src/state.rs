//! Everything outside Lua that a script can change. Each script starts with a fresh state.

use std::cell::Cell;
use std::time::Duration;

use crate::Resp;
use crate::budget::Budget;
use crate::library::{JsonSettings, Random};

pub(crate) struct State {
    pub(crate) budget: Budget,
    /// The protocol that `redis.setresp` chose.
    pub(crate) resp: Cell<Resp>,
    pub(crate) random: Cell<Random>,
    pub(crate) json: Cell<JsonSettings>,
    /// The line of the error that ended the script.
    pub(crate) failed_line: Cell<Option<usize>>,
}

impl State {
    pub(crate) fn new() -> Self {
        Self {
            budget: Budget::new(),
            resp: Cell::new(Resp::Two),
            random: Cell::new(Random::new(0)),
            json: Cell::default(),
            failed_line: Cell::new(None),
        }
    }

    pub(crate) fn reset(&self, started: Duration, time: Duration, seed: u64) {
        // The pattern names every field, so that a new field cannot leak into the next script.
        let Self { budget, resp, random, json, failed_line } = self;
        budget.reset(started, time);
        resp.set(Resp::Two);
        random.set(Random::new(seed));
        json.take();
        failed_line.take();
    }
}
