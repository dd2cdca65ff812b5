//! The read-only environment of scripts, built from an allow list.

use std::rc::Rc;

use mlua::chunk::Compiler;
use mlua::{Function, Lua, LuaString, Table, Value as LuaValue};

use crate::call::{self, Call, Results};
use crate::limits::RESULTS_MAX;
use crate::state::State;
use crate::syntax::CHECKPOINT;
use crate::{Refusal, failure, library};

/// The built-ins of Luau that scripts use unchanged, by library. Each takes at most linear time in
/// one string or table, converts at most three strings to numbers, and calls no function in a loop.
const ALLOWED: [(&str, &str); 4] = [
    (
        "_G",
        "assert error getmetatable ipairs next pairs rawequal rawget rawset select setmetatable \
         tonumber type",
    ),
    ("string", "len lower reverse upper"),
    ("table", "getn insert maxn remove"),
    (
        "math",
        "abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 \
         modf pi pow rad sin sinh sqrt tan tanh",
    ),
];

/// The functions of Redis 7.0 that scripts lack here, by library. A call of one is refused.
const UNSUPPORTED: [(&str, &str); 5] = [
    ("_G", "collectgarbage gcinfo load loadstring"),
    ("coroutine", "create resume running status wrap yield"),
    ("string", "dump"),
    ("redis", "acl_check_cmd"),
    ("cjson", "new"),
];

pub(crate) struct Globals {
    table: Table,
    /// The function that `prelude.lua` returns.
    runner: Function,
    /// The names `KEYS` and `ARGV`, which every script sets.
    input_names: [LuaString; 2],
}

impl Globals {
    pub(crate) fn new(lua: &Lua, state: &Rc<State>) -> mlua::Result<Self> {
        let table = lua.create_table()?;
        table.raw_set("_G", &table)?;
        table.raw_set("_VERSION", "Lua 5.1")?;
        library::install(lua, state, &table)?;
        allow_built_ins(lua, &table)?;
        refuse_unsupported(lua, state, &table)?;
        let runner = load_prelude(lua, state, &table)?;
        seal(lua, state, &table)?;
        let input_names = [lua.create_string("KEYS")?, lua.create_string("ARGV")?];
        Ok(Self { table, runner, input_names })
    }

    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    pub(crate) fn set_input(
        &self,
        keys: Option<Table>,
        arguments: Option<Table>,
    ) -> mlua::Result<()> {
        let [keys_name, arguments_name] = &self.input_names;
        self.table.set_readonly(false);
        let keys = self.table.raw_set(keys_name, keys);
        let arguments = self.table.raw_set(arguments_name, arguments);
        self.table.set_readonly(true);
        keys.and(arguments)
    }

    /// Calls a script, whose commands go to `command`. Returns true and the script's first result,
    /// or false and its error.
    pub(crate) fn run(
        &self,
        script: &Function,
        command: Function,
    ) -> mlua::Result<(bool, LuaValue)> {
        self.runner.call((script, command))
    }
}

fn allow_built_ins(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    for (library, names) in ALLOWED {
        let from: Table = lua.globals().raw_get(library)?;
        let to = library::table(lua, globals, library)?;
        for name in names.split(' ') {
            to.raw_set(name, from.raw_get::<LuaValue>(name)?)?;
        }
    }
    Ok(())
}

fn refuse_unsupported(lua: &Lua, state: &Rc<State>, globals: &Table) -> mlua::Result<()> {
    for (library, names) in UNSUPPORTED {
        let table = library::table(lua, globals, library)?;
        for name in names.split(' ') {
            let path = if library == "_G" { name.into() } else { format!("{library}.{name}") };
            let text = format!("scripts cannot call {path}; rewrite the script without it");
            let refusal = Refusal { code: "UNSUPPORTED", text };
            let refuse = move |call: &Call<'_>| Err(call.budget().refuse(refusal.clone()));
            table.raw_set(name, call::function(lua, state, name, refuse)?)?;
        }
    }
    Ok(())
}

fn load_prelude(lua: &Lua, state: &Rc<State>, globals: &Table) -> mlua::Result<Function> {
    let helpers = lua.create_table()?;
    helpers.raw_set("CHECKPOINT", CHECKPOINT)?;
    helpers.raw_set("RESULTS_MAX", RESULTS_MAX)?;
    helpers.raw_set("caught", call::function(lua, state, "pcall", failure::caught)?)?;
    helpers.raw_set("note_line", call::function(lua, state, "error", failure::note_line)?)?;
    helpers.raw_set("number_text", call::function(lua, state, "tostring", number_text)?)?;
    // Without line numbers, an error within the prelude is attributed to the script's line.
    let compiler = Compiler::new().set_debug_level(0);
    let prelude = lua.load(include_str!("prelude.lua")).set_name("=library").set_compiler(compiler);
    // Lets the prelude use Luau's fast calls of built-ins. No script can reach these globals.
    lua.globals().set_safeenv(true);
    prelude.call((globals, helpers))
}

fn number_text(call: &Call<'_>) -> Results {
    call.returns(call.string(1)?)
}

/// Makes everything read-only that scripts share: the globals, the libraries and their metatables.
fn seal(lua: &Lua, state: &Rc<State>, globals: &Table) -> mlua::Result<()> {
    let of_strings = lua.create_table_from([("__index", globals.raw_get::<Table>("string")?)])?;
    of_strings.set_readonly(true);
    lua.set_type_metatable::<LuaString>(Some(of_strings));

    let unknown = call::function(lua, state, "__index", unknown_global)?;
    let of_globals = lua.create_table_from([("__index", unknown)])?;
    of_globals.set_readonly(true);
    globals.set_metatable(Some(of_globals))?;

    // `_G` is one of the values.
    globals.for_each(|_: LuaValue, value: LuaValue| {
        if let LuaValue::Table(library) = value {
            library.set_readonly(true);
        }
        Ok(())
    })
}

fn unknown_global(call: &Call<'_>) -> Results {
    Err(match call.as_string(call.value(2))? {
        Some(name) => call.error(format_args!(
            "Script attempted to access nonexistent global variable '{}'",
            failure::excerpt(&name.as_bytes())
        )),
        None => call.error("Second argument to luaProtectedTableError must be a string or number"),
    })
}
