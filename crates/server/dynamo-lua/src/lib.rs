//! Runs the Lua scripts of Redis 7.0 in a sandbox.

use std::time::Duration;

use bytes::Bytes;

/// The longest text of a script.
pub const TEXT_BYTES_MAX: usize = 64 << 10;

/// A version of the Redis protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resp {
    /** RESP2 */
    Two,
    /** RESP3 */
    Three,
}
/// A reply of a command or a script.
#[allow(missing_docs, reason = "the names are those of RESP")]
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    Integer(i64),
    Double(f64),
    Bulk(Bytes),
    Status(Bytes),
    Error(Bytes),
    Array(Vec<Value>),
    Set(Vec<Value>),
    Map(Vec<(Value, Value)>),
}
/// Ends a script.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub code: &'static str,
    pub text: String,
}
/// Runs commands.
pub trait Host {
    /** Runs one command. */
    fn call(&mut self, words: Vec<Bytes>, resp: Resp) -> Result<Value, Refusal>;
}
/// A script with its input.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Debug, Clone, Copy)]
pub struct Script<'a> {
    pub text: &'a Bytes,
    pub keys: &'a [Bytes],
    pub arguments: &'a [Bytes],
    pub seed: u64,
    pub resp: Resp,
}
/// The outcome of a script.
#[allow(missing_docs, reason = "the names say it")]
#[derive(Debug)]
pub struct Run {
    pub result: Result<Value, Refusal>,
    pub took: Duration,
}
/// Runs a script.
pub fn run(script: Script<'_>, _host: &mut dyn Host) -> Run {
    check(script.text)
}
/// Compiles a script.
pub fn check(_text: &Bytes) -> Run {
    Run {
        result: Err(Refusal { code: "UNSUPPORTED", text: "scripts are not available".into() }),
        took: Duration::ZERO,
    }
}
/// Whether the shebang line has the flag `no-writes`.
pub fn declares_no_writes(_text: &[u8]) -> bool {
    false
}
/// 40 lower-case hex digits.
pub fn sha1_hex(parts: &mut dyn Iterator<Item = &[u8]>) -> String {
    let mut context = ring::digest::Context::new(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY);
    parts.for_each(|part| context.update(part));
    context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
