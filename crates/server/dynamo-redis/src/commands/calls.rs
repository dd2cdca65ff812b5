//! `redis.call`: a script's commands, translated like those of a client and run on the script's key.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use dynamo_datatypes::{Script, ScriptKey};
use dynamo_lua::{Host, Refusal, Resp, Value};
use dynamo_service::clock::Clock;
use dynamo_service::problem::ProblemKind;
use dynamo_types::{Bucket, WallTime};

use super::{BY_NAME, Class, Handler, find};
use crate::arguments::Arguments;
use crate::error::{ABORTED, CROSS_SLOT, Error, UNSUPPORTED, quoted};
use crate::numbers::score_text;
use crate::plan::Plan;
use crate::queues::{Outcomes, Step};
use crate::reply::Reply;
use crate::seeds::Seeds;

/// A script cannot leave its key, so the bucket in its plans does not matter.
static ANY_BUCKET: LazyLock<Bucket> = LazyLock::new(|| Bucket::redis(0));

/// How often one call may name the script's key. Each time may read the whole value, and the budget is
/// checked only after the call.
const STEPS_MAX: usize = 4;

/// Commands of this many steps have only the update's budget to answer to. Shorter ones count against the
/// script's time, so that a loop of them ends like any other.
const LONG_STEPS_MIN: usize = 4_000;

/// Answers the calls of one script.
pub(crate) struct Calls<'a, 'k> {
    script: &'a Script,
    /// `None` in a bucket that is no database.
    database: Option<u32>,
    /// `None` if the script has no key.
    key: Option<&'a mut ScriptKey<'k>>,
    now: WallTime,
    seeds: Seeds,
    clock: Clock,
    /// The time of the long commands of the current call.
    own_time: Duration,
}

impl<'a, 'k> Calls<'a, 'k> {
    pub(crate) fn new(
        script: &'a Script,
        (database, key): (Option<u32>, Option<&'a mut ScriptKey<'k>>),
        now: WallTime,
        clock: Clock,
    ) -> Self {
        Self {
            script,
            database,
            key,
            now,
            seeds: Seeds::new(script.seed),
            clock,
            own_time: Duration::ZERO,
        }
    }

    fn plan(&mut self, words: Vec<Bytes>) -> Result<Plan, Error> {
        let spec = find(&words).map_err(|error| match error.kind {
            ProblemKind::Unsupported => error,
            _ if BY_NAME.contains_key(&*quoted(&words[0]).to_ascii_lowercase()) => {
                Error::mistake("Wrong number of args calling Redis command from script")
            }
            _ => Error::mistake("Unknown Redis command called from script"),
        })?;
        if spec.name == "select" {
            return self.select(&words[1]);
        }
        let Handler::Data(plan) = spec.plan else {
            let detail =
                format!("'{}' cannot run in a script, which reaches only its own key", spec.name);
            return Err(Error::problem(ProblemKind::Unsupported, detail));
        };
        if self.script.is_read && spec.class == Class::Write {
            return Err(Error::mistake("Write commands are not allowed from read-only scripts."));
        }
        plan(Arguments::new(spec.name, words, ANY_BUCKET.clone(), self.now, self.seeds.next()))
    }

    /// Some libraries select the database that they are in already.
    fn select(&self, number: &[u8]) -> Result<Plan, Error> {
        if self.database.is_some_and(|own| own.to_string().as_bytes() == number) {
            return Ok(Plan::reply(Reply::OK));
        }
        let detail = format!(
            "a script cannot leave its database for database {}; select that one on the connection, \
             or give the library the connection's number",
            quoted(number)
        );
        Err(Error::problem(ProblemKind::Unsupported, detail))
    }

    fn is_declared(&self, step: &Step) -> bool {
        self.script.keys.first().is_some_and(|key| key == step.name.key.as_bytes())
    }

    fn run(&mut self, steps: Vec<Step>) -> Result<Vec<Outcomes>, Refusal> {
        if let Some(step) = steps.iter().find(|step| !self.is_declared(step)) {
            let text = format!(
                "the script uses the key '{}', which is not its one declared key; nothing was applied",
                quoted(step.name.key.as_bytes())
            );
            return Err(Refusal { code: CROSS_SLOT, text });
        }
        if steps.len() > STEPS_MAX {
            let text = format!(
                "a call names the script's key at most {STEPS_MAX} times; nothing was applied"
            );
            return Err(Refusal { code: ABORTED, text });
        }
        let run = |step: Step| {
            let key = self.key.as_mut().ok_or_else(Error::mismatch)?;
            let (began, steps) = (self.clock.monotonic(), key.steps());
            let outcomes = key.call(step.commands);
            if key.steps() - steps >= LONG_STEPS_MIN {
                self.own_time += self.clock.monotonic().saturating_since(began);
            }
            Ok(outcomes)
        };
        Ok(steps.into_iter().map(run).collect())
    }
}

impl Host for Calls<'_, '_> {
    fn call(&mut self, words: Vec<Bytes>, resp: Resp) -> Result<Value, Refusal> {
        let reply = match self.plan(words) {
            Ok(Plan::Reply(reply)) => reply,
            Ok(Plan::Steps(steps, finish)) => finish(self.run(steps)?),
            Ok(Plan::Alone(_) | Plan::Sequence(_)) => Error::mismatch().into(),
            Err(error) => error.into(),
        };
        value_of(reply, resp)
    }

    fn take_own_time(&mut self) -> Duration {
        std::mem::take(&mut self.own_time)
    }
}

/// A reply as the script sees it. An error that Redis would not give ends the script, which does not
/// expect it, and might hide it.
fn value_of(reply: Reply, resp: Resp) -> Result<Value, Refusal> {
    let all = |replies: Vec<Reply>| {
        replies.into_iter().map(|one| value_of(one, resp)).collect::<Result<_, _>>()
    };
    let is_resp3 = resp == Resp::Three;
    Ok(match reply {
        Reply::Error(Error { code, text, kind: ProblemKind::InvalidParameter }) => {
            Value::Error(format!("{code} {text}").into())
        }
        Reply::Error(Error { text, kind, .. }) => {
            let code = if kind == ProblemKind::Unsupported { UNSUPPORTED } else { ABORTED };
            return Err(Refusal { code, text: text.into_owned() });
        }
        Reply::Status(status) => Value::Status(status.into()),
        Reply::Integer(number) => Value::Integer(number),
        Reply::Bulk(bytes) => Value::Bulk(bytes),
        Reply::Text(text) => Value::Bulk(text.into()),
        Reply::Null | Reply::NullArray => Value::Null,
        Reply::Double(score) if is_resp3 => Value::Double(score.get()),
        Reply::Double(score) => Value::Bulk(score_text(score).into()),
        Reply::Set(elements) if is_resp3 => Value::Set(all(elements)?),
        Reply::Array(elements) | Reply::Set(elements) => Value::Array(all(elements)?),
        Reply::Map(pairs) if is_resp3 => {
            let pair =
                |(name, value)| Ok::<_, Refusal>((value_of(name, resp)?, value_of(value, resp)?));
            Value::Map(pairs.into_iter().map(pair).collect::<Result<_, _>>()?)
        }
        Reply::Pairs(pairs) if is_resp3 => Value::Array(all(pairs
            .into_iter()
            .map(|pair| Reply::array(<[Reply; 2]>::from(pair)))
            .collect())?),
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            Value::Array(all(pairs.into_iter().flat_map(<[Reply; 2]>::from).collect())?)
        }
        Reply::ArrayHead(_) | Reply::Sequence(_) | Reply::Encoded(_) | Reply::Built(_) => {
            return value_of(Error::mismatch().into(), resp);
        }
    })
}
