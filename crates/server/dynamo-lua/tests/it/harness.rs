//! A host with a few commands, and shorthands that run scripts on it.

use std::time::Duration;

use bytes::Bytes;
use dynamo_lua::{Host, Refusal, Resp, Script, Value, run_within};

/// No script of the tests comes near it, even on a slow machine.
pub(crate) const AMPLE_TIME: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Commands {
    pub(crate) calls: Vec<(Vec<Bytes>, Resp)>,
    /// The reply to `get`.
    pub(crate) stored: Option<Value>,
}

impl Host for Commands {
    fn call(&mut self, words: Vec<Bytes>, resp: Resp) -> Result<Value, Refusal> {
        self.calls.push((words.clone(), resp));
        Ok(match &*words[0] {
            b"echo" => Value::Bulk(words[1].clone()),
            b"ping" => Value::Status("PONG".into()),
            b"get" => self.stored.clone().unwrap_or(Value::Null),
            b"refuse" => return Err(Refusal { code: "CROSSSLOT", text: "another key".into() }),
            _ => Value::Error("ERR Unknown Redis command called from script".into()),
        })
    }
}

pub(crate) fn script(text: &Bytes) -> Script<'_> {
    Script { text, keys: &[], arguments: &[], seed: 1, resp: Resp::Two }
}

pub(crate) fn eval(text: &str) -> Result<Value, Refusal> {
    eval_on(&mut Commands::default(), text, &[])
}

pub(crate) fn eval_on(
    host: &mut dyn Host,
    text: &str,
    arguments: &[Bytes],
) -> Result<Value, Refusal> {
    let text = Bytes::from(text.to_owned());
    run_within(Script { arguments, ..script(&text) }, host, AMPLE_TIME).result
}

pub(crate) fn bulk(text: &str) -> Value {
    Value::Bulk(text.to_owned().into())
}
