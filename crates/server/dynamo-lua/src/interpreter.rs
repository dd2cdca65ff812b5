//! One Luau state, which compiles and runs the scripts of one thread in turn.

use std::rc::Rc;
use std::time::Duration;

use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Function, Lua, LuaOptions, MultiValue, StdLib, VmState};

use crate::cache::Cache;
use crate::globals::Globals;
use crate::limits::{Limit, MEMORY_BYTES_MAX};
use crate::state::State;
use crate::syntax::{self, SyntaxError};
use crate::{Host, Refusal, Script, TEXT_BYTES_MAX, Value};
use crate::{failure, from_lua, library, shebang, to_lua};

/// The memory that an interpreter may keep between scripts: a full cache, and as much garbage.
const IDLE_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Interpreter {
    cache: Cache,
    globals: Globals,
    state: Rc<State>,
    lua: Lua,
}

impl Interpreter {
    pub(crate) fn new() -> mlua::Result<Self> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        let state = Rc::new(State::new());
        let globals = Globals::new(&lua, &state)?;
        // The first exception of a process loads the tables for unwinding, which takes
        // milliseconds. No script should pay for that.
        lua.load("pcall(error)").exec()?;
        let interrupted = Rc::clone(&state);
        lua.set_interrupt(move |_| interrupted.budget.check().map(|()| VmState::Continue));
        Ok(Self { cache: Cache::default(), globals, state, lua })
    }

    /// Prepares the next script, which begins at the CPU time `started`.
    pub(crate) fn reset(&self, started: Duration, time: Duration, seed: u64) {
        self.state.reset(started, time, seed);
        // What earlier scripts left behind does not count.
        let limit = self.lua.used_memory() + MEMORY_BYTES_MAX;
        self.lua.set_memory_limit(limit).expect("the state uses mlua's allocator");
    }

    pub(crate) fn check(&mut self, text: &[u8]) -> Result<Value, Refusal> {
        let compiled = self.compile(text);
        self.conclude(compiled.map(|compiled| compiled.err().unwrap_or(Value::status(b"OK"))))
    }

    pub(crate) fn run(
        &mut self,
        script: Script<'_>,
        host: &mut dyn Host,
    ) -> Result<Value, Refusal> {
        let result = self.compile(script.text).and_then(|compiled| match compiled {
            Ok(function) => self.call(&function, script, host),
            Err(error) => Ok(error),
        });
        self.conclude(result)
    }

    /// Frees what a large script left behind. Returns false if the interpreter stays large, as
    /// after its stack has grown, and must be dropped.
    pub(crate) fn shrink(&self) -> bool {
        if self.lua.used_memory() <= IDLE_BYTES_MAX {
            return true;
        }
        let collected =
            self.globals.set_input(None, None).and_then(|()| self.lua.gc_collect()).is_ok();
        collected && self.lua.used_memory() <= IDLE_BYTES_MAX / 2
    }

    /// The inner error is the reply to a text that is not a script.
    fn compile(&mut self, text: &[u8]) -> mlua::Result<Result<Function, Value>> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(self.state.budget.refuse(Limit::Text));
        }
        if let Some(function) = self.cache.get(text) {
            return Ok(Ok(function));
        }
        let body = match shebang::parse(text) {
            Ok(parsed) => parsed.body,
            Err(message) => return Ok(Err(Value::error(format!("ERR {message}").as_bytes()))),
        };
        let source = match syntax::translate(body) {
            Ok(source) => source,
            Err(SyntaxError::Invalid(message)) => return Ok(Err(compile_error(&message))),
            Err(SyntaxError::Exceeds(limit)) => return Err(self.state.budget.refuse(limit)),
        };
        // Higher levels call built-ins without an interrupt, and take longer to compile.
        let bytecode = match Compiler::new().set_optimization_level(0).compile(source) {
            Ok(bytecode) => bytecode,
            Err(mlua::Error::SyntaxError { message, .. }) => {
                return Ok(Err(compile_error(&message)));
            }
            Err(error) => return Err(error),
        };
        let chunk = self.lua.load(bytecode).set_mode(ChunkMode::Binary).set_name("@user_script");
        let function = chunk.set_environment(self.globals.table().clone()).into_function()?;
        self.cache.insert(text, function.clone());
        // Otherwise a long script would fail or not, depending on the cache.
        self.state.budget.start_again();
        Ok(Ok(function))
    }

    fn call(
        &self,
        function: &Function,
        script: Script<'_>,
        host: &mut dyn Host,
    ) -> mlua::Result<Value> {
        let (lua, state) = (&self.lua, &*self.state);
        let (keys, arguments) = to_lua::input(lua, &state.budget, script.keys, script.arguments)?;
        self.globals.set_input(Some(keys), Some(arguments))?;
        let (succeeded, value) = lua.scope(|scope| {
            let command = scope.create_function_mut(|lua, words: MultiValue| {
                library::run_command(lua, state, host, &words)
            })?;
            self.globals.run(function, command)
        })?;
        if succeeded {
            from_lua::reply(state, &value, script.resp)
        } else {
            failure::reply(lua, state, value, script.text)
        }
    }

    /// A refusal overrides whatever the script made of it.
    fn conclude(&self, result: mlua::Result<Value>) -> Result<Value, Refusal> {
        match self.state.budget.take_refusal() {
            Some(refusal) => Err(refusal),
            None => result.map_err(|error| failure::refusal(&error)),
        }
    }
}

/// `message` begins with the number of the line.
fn compile_error(message: &str) -> Value {
    let text = format!("ERR Error compiling script (new function): user_script:{message}");
    Value::error(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::{IDLE_BYTES_MAX, Interpreter};
    use crate::{Host, Refusal, Resp, Script, Value, clock};

    struct NoCommands;

    impl Host for NoCommands {
        fn call(&mut self, _: Vec<Bytes>, _: Resp) -> Result<Value, Refusal> {
            Ok(Value::Null)
        }
    }

    #[test]
    fn an_interpreter_is_small_after_a_large_script() {
        let mut interpreter = Interpreter::new().unwrap();
        let text = Bytes::from("for i = 1, 20 do ARGV[i] = ('x'):rep(2^20 + i) end");
        let script = Script { text: &text, keys: &[], arguments: &[], seed: 0, resp: Resp::Two };
        interpreter.reset(clock::cpu_time(), Duration::MAX, 0);
        assert_eq!(interpreter.run(script, &mut NoCommands), Ok(Value::Null));
        assert!(interpreter.lua.used_memory() > IDLE_BYTES_MAX);
        assert!(interpreter.shrink());
        assert!(interpreter.lua.used_memory() < 1 << 20);
    }
}
