//! Runs Lua scripts for the node, encodes their replies, and keeps them to half of a thread's time.

use std::cell::Cell;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use dynamo_datatypes::{Interpreter, Score, Script, ScriptKey, ScriptRun};
use dynamo_lua::{Refusal, Resp, Run, Value};
use dynamo_service::clock::Clock;
use dynamo_types::{Bucket, Instant, WallTime};

use crate::commands::Calls;
use crate::error::Error;
use crate::key_counts::databases;
use crate::numbers::score_text;
use crate::reply::{Reply, Version, bulk, line};
use crate::store::PAUSE_MIN;

/// By how much scripts may run ahead of their half. With the script that passes this mark, they hold the
/// thread for well under 100 ms at a time.
const BURST: Duration = Duration::from_millis(25);

/// A script counts with at most this multiple of its processor time, because its long commands take time too.
const STRETCH_MAX: u32 = 4;

static DATABASES: LazyLock<Vec<(u32, Bucket)>> = LazyLock::new(|| databases().collect());

thread_local! {
    /// When this thread will have given other work as much time as its scripts have taken, counted from
    /// the start of the clock.
    static EVEN_AT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The interpreter of the scripts that Redis clients send.
#[derive(Debug, Clone, Copy)]
pub struct LuaInterpreter {
    clock: Clock,
    /// The number of the database whose scripts it runs.
    database: Option<u32>,
}

impl LuaInterpreter {
    /// All interpreters of a process must have the same clock, because they share each thread's time.
    #[must_use]
    pub fn new(clock: Clock) -> Self {
        Self { clock, database: None }
    }

    pub(crate) fn in_bucket(self, bucket: &str) -> Self {
        let database = DATABASES.iter().find(|(_, it)| it.as_str() == bucket);
        Self { database: database.map(|(number, _)| *number), ..self }
    }

    /// Runs a script that has no key, as soon as this thread has time for it.
    pub(crate) async fn run_without_key(
        self,
        script: &Script,
        patience: Duration,
    ) -> Result<Bytes, Error> {
        let deadline = self.uptime() + patience;
        while !self.has_time() {
            if self.uptime() >= deadline {
                return Err(Error::no_time_for_scripts());
            }
            tokio::time::sleep(PAUSE_MIN).await;
        }
        Ok(self.interpret(script, None, self.clock.now().wall).reply)
    }

    /// The encoded error of a text that does not compile. A thread without time leaves that to the first run.
    pub(crate) fn syntax_error(self, text: &Bytes) -> Option<Bytes> {
        let Run { result, took } = self.has_time().then(|| dynamo_lua::check(text))?;
        self.charge(took);
        result
            .ok()
            .filter(|value| matches!(value, Value::Error(_)))
            .map(|error| encoded(&error, Version::Resp2))
    }

    fn interpret(
        self,
        script: &Script,
        key: Option<&mut ScriptKey<'_>>,
        now: WallTime,
    ) -> ScriptRun {
        let (version, resp) = if script.reply_format == Version::Resp3 as u8 {
            (Version::Resp3, Resp::Three)
        } else {
            (Version::Resp2, Resp::Two)
        };
        let Script { text, keys, arguments, seed, .. } = script;
        let input = dynamo_lua::Script { text, keys, arguments, seed: *seed, resp };
        let began = self.uptime();
        let Run { result, took } =
            dynamo_lua::run(input, &mut Calls::new(script, (self.database, key), now, self.clock));
        // On a busy machine, the waits for a processor must not count as time that other work has had.
        self.charge(self.uptime().saturating_sub(began).clamp(took, took * STRETCH_MAX));
        match result {
            Ok(value) => ScriptRun::ended(encoded(&value, version), took),
            Err(Refusal { code, text }) => ScriptRun::refused(
                encoded(&Value::Error(format!("{code} {text}").into()), version),
                took,
            ),
        }
    }

    fn charge(self, took: Duration) {
        let began = self.uptime().saturating_sub(took);
        EVEN_AT.set(EVEN_AT.get().max(began) + took * 2);
    }

    fn uptime(self) -> Duration {
        self.clock.monotonic().saturating_since(Instant::ZERO)
    }
}

impl Interpreter for LuaInterpreter {
    fn has_time(&self) -> bool {
        EVEN_AT.get() <= self.uptime() + BURST
    }

    fn run(&self, script: &Script, key: &mut ScriptKey<'_>) -> ScriptRun {
        let now = key.now();
        self.interpret(script, Some(key), now)
    }

    fn for_bucket(&self, bucket: &str) -> Option<Arc<dyn Interpreter>> {
        Some(Arc::new(self.in_bucket(bucket)))
    }
}

fn encoded(value: &Value, version: Version) -> Bytes {
    let mut output = BytesMut::new();
    encode(value, version, &mut output);
    output.freeze()
}

/// `dynamo-lua` bounds the depth of a value, and gives it only the types of the client's protocol.
fn encode(value: &Value, version: Version, output: &mut BytesMut) {
    match value {
        Value::Null => Reply::Null.encode(version, output),
        Value::Bool(flag) => line(output, b'#', if *flag { 't' } else { 'f' }),
        Value::Integer(number) => line(output, b':', number),
        Value::Double(number) => {
            line(output, b',', Score::new(*number).map_or_else(|| "nan".to_owned(), score_text))
        }
        Value::Bulk(bytes) => bulk(output, b'$', bytes),
        Value::Status(text) | Value::Error(text) => {
            output.put_u8(if matches!(value, Value::Status(_)) { b'+' } else { b'-' });
            // What follows a line break would be read as the next reply.
            output.extend(
                text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }),
            );
            output.put_slice(b"\r\n");
        }
        Value::Array(elements) | Value::Set(elements) => {
            line(output, if matches!(value, Value::Set(_)) { b'~' } else { b'*' }, elements.len());
            elements.iter().for_each(|element| encode(element, version, output));
        }
        Value::Map(pairs) => {
            line(output, b'%', pairs.len());
            for part in pairs.iter().flat_map(|(name, value)| [name, value]) {
                encode(part, version, output);
            }
        }
    }
}
