//! A script sees nothing of other scripts, and nothing of Luau beyond the allow list.

use bytes::Bytes;
use dynamo_lua::{Script, Value, run_within};

use crate::harness::{AMPLE_TIME, Commands, bulk, eval, eval_on, script};

#[test]
fn every_shared_table_is_read_only() {
    let text = "
        local seen, count = {[KEYS] = true, [ARGV] = true}, 0
        local function visit(t)
            if type(t) ~= 'table' or seen[t] then return end
            seen[t], count = true, count + 1
            assert(not pcall(rawset, t, 'x', 1))
            assert(not pcall(rawset, t, next(t), nil))
            assert(not pcall(setmetatable, t, {}))
            assert(not pcall(table.insert, t, 1))
            visit(getmetatable(t))
            for _, value in pairs(t) do visit(value) end
        end
        visit(_G)
        visit(getmetatable(''))
        return count";
    assert_eq!(eval(text), Ok(Value::Integer(12)));
}

#[test]
fn the_globals_are_those_of_the_allow_list() {
    let names = "local t = {} for name in pairs(_G) do t[#t + 1] = name end \
                 table.sort(t) return table.concat(t, ' ')";
    let expected = "ARGV KEYS _G _VERSION __checkpoint assert bit cjson cmsgpack collectgarbage \
                    coroutine error gcinfo getmetatable ipairs load loadstring math next pairs \
                    pcall rawequal rawget rawset redis select setmetatable string struct table \
                    tonumber tostring type unpack xpcall";
    assert_eq!(eval(names), Ok(bulk(expected)));
    assert_eq!(eval("return ('').split or table.create or math.clamp"), Ok(Value::Null));
}

#[test]
fn a_script_leaves_no_state_behind() {
    let probe = "return {#KEYS, #ARGV, cjson.encode(1 / 3), math.random(1e9), false}";
    let before = eval(probe);
    let changes =
        "KEYS[1] = 'k' cjson.encode_number_precision(2) math.randomseed(9) redis.setresp(3)";
    for end in ["return 1", "error('x')", "redis.call('refuse')"] {
        let changed = eval_on(&mut Commands::default(), &format!("{changes} {end}"), &["a".into()]);
        assert_ne!(changed, before);
        assert_eq!(eval(probe), before);
    }
}

#[test]
fn the_seed_decides_the_random_numbers() {
    let text = Bytes::from("return math.random(1e9)");
    let draw = |seed| {
        run_within(Script { seed, ..script(&text) }, &mut Commands::default(), AMPLE_TIME).result
    };
    assert_eq!(draw(1), draw(1));
    assert_ne!(draw(1), draw(2));
    assert_ne!(draw(1), draw(1 | 1 << 63));
}

#[test]
fn the_garbage_of_one_script_takes_no_memory_from_the_next() {
    let text = "local t = {} for i = 1, 5 do t[i] = ('x'):rep(10 * 2^20 + i) end return #t";
    for _ in 0..3 {
        assert_eq!(eval(text), Ok(Value::Integer(5)));
    }
}

#[test]
fn bytecode_is_a_syntax_error() {
    let text = Bytes::from(mlua::chunk::Compiler::new().compile("return 1").unwrap());
    let result = run_within(script(&text), &mut Commands::default(), AMPLE_TIME).result;
    assert!(matches!(result, Ok(Value::Error(text)) if text.starts_with(b"ERR Error compiling")));
}
