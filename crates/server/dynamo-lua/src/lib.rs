//! Runs the Lua scripts of Redis 7.0 in a sandbox, on Luau.
//!
//! [`run`] blocks its thread for about [`TIME_MAX`] at most. The script reaches data only through
//! its [`Host`], and sees nothing of other scripts. Each thread keeps one interpreter, which needs
//! up to 1 MiB of the thread's stack.
//!
//! ```
//! use bytes::Bytes;
//! use dynamo_lua::{Host, Refusal, Resp, Script, Value};
//!
//! struct Counter(i64);
//!
//! impl Host for Counter {
//!     fn call(&mut self, _words: Vec<Bytes>, _resp: Resp) -> Result<Value, Refusal> {
//!         self.0 += 1;
//!         Ok(Value::Integer(self.0))
//!     }
//! }
//!
//! let text = Bytes::from("return redis.call('INCR', KEYS[1]) * 2");
//! let keys = [Bytes::from("hits")];
//! let script = Script { text: &text, keys: &keys, arguments: &[], seed: 1, resp: Resp::Two };
//! assert_eq!(dynamo_lua::run(script, &mut Counter(20)).result, Ok(Value::Integer(42)));
//! ```
//!
//! # How the budget holds
//!
//! Luau lets its embedder interrupt a script only at calls, returns and the ends of loops. Three
//! parts bound the work between two interrupts:
//!
//! - `syntax` bounds the nesting of the text, and adds calls to long runs of operators.
//! - `globals` allows only those built-ins of Luau that take at most linear time.
//! - `library` replaces the other built-ins with functions that check the budget as they work.

mod budget;
mod cache;
mod call;
mod clock;
mod digest;
mod failure;
mod from_lua;
mod globals;
mod interpreter;
mod library;
mod limits;
mod number;
mod script;
mod shebang;
mod state;
mod syntax;
mod to_lua;
mod value;

pub use digest::sha1_hex;
pub use limits::{TEXT_BYTES_MAX, TIME_MAX};
pub use script::{Host, Refusal, Run, Script, check, run, run_within};
pub use shebang::declares_no_writes;
pub use value::{Resp, Value};
