//! Every limit ends a script with a refusal, and the next script runs.

use std::time::Duration;

use bytes::Bytes;
use dynamo_lua::{Host, Refusal, Resp, TEXT_BYTES_MAX, Value, check, run, run_within};

use crate::harness::{Commands, eval, eval_on, script};

/// What the crate promises to need at most: half of a thread's default stack.
const STACK_BYTES: usize = 1 << 20;

#[track_caller]
fn assert_aborted(result: Result<Value, Refusal>, limit: &str, text: &str) {
    let text = &text[..text.len().min(200)];
    let Err(refusal) = result else { panic!("{text} gave {:.200}", format!("{result:?}")) };
    assert_eq!(refusal.code, "ABORTED", "{text}");
    assert!(refusal.text.contains(limit), "{text} gave {refusal:?}");
    assert_eq!(eval("return 1"), Ok(Value::Integer(1)), "after {text}");
}

#[track_caller]
fn assert_all_aborted(limit: &str, texts: &[&str]) {
    texts.iter().for_each(|text| assert_aborted(eval(text), limit, text));
}

fn on_small_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(test);
    thread.expect("a thread starts").join().expect("the test passes");
}

#[test]
fn slow_work_runs_out_of_time() {
    let long = "local s = ('0'):rep(2^20) local t = {} for i = 1, 4000 do t[i] = s end";
    let shared = "local t = {} for i = 1, 15 do t = {t, t, t, t, t, t, t, t} end";
    for text in [
        "while true do end",
        "repeat until false",
        "while true do pcall(function() while true do end end) end",
        "local function f() while true do xpcall(f, f) end end xpcall(function() for _ in type, 1 do end end, f)",
        "while true do redis.pcall('ping') end",
        "return ('a'):rep(100):find(('a*'):rep(20) .. 'b')",
        "return ('b'):rep(2^18):match('[' .. ('a'):rep(2^18) .. 'b]*c')",
        "return ('('):rep(2^18):gsub('%b()', '')",
        "for _ in ('a'):rep(2^18):gmatch('a-b') do end",
        "return ('a'):rep(2^20):find(('a'):rep(2^19) .. 'b', 1, true)",
        "return ('a'):rep(2^12):gsub('', ('%0'):rep(2^16))",
        &format!("{long} t[1] = s .. 1 for i = 2, 4000, 2 do t[i] = t[1] end table.sort(t)"),
        &format!("{long} table.sort(t, math.pow)"),
        &format!("{long} return math.max(unpack(t))"),
        &format!("{long} return bit.bor(unpack(t))"),
        &format!("{long} return string.char(unpack(t))"),
        &format!("{long} return ('%d'):rep(4000):format(unpack(t))"),
        &format!("{long} return struct.pack(('b'):rep(4000), unpack(t))"),
        &format!("{shared} return cmsgpack.pack(t)"),
        &format!("{shared} return cjson.encode(t)"),
        "cjson.encode_sparse_array(false, 0) return cjson.encode({[2^30] = 1})",
    ] {
        let result = run(script(&text.to_owned().into()), &mut Commands::default()).result;
        assert_aborted(result, "10 ms of CPU time", text);
    }
}

/// Each script would take minutes if only its final return checked the budget.
#[test]
fn a_run_of_operators_is_interrupted() {
    let time = Duration::from_millis(100);
    for statement in
        ["x=s+s ", "if x then x=s+s end ", "x=x and s+s or -s ", "for i=s,s,s do break end "]
    {
        let text = format!("local s, x = ('0'):rep(2^23), 1 {}", statement.repeat(2000));
        let run = run_within(script(&text.clone().into()), &mut Commands::default(), time);
        assert_aborted(run.result, "CPU time", &text);
    }
    // With longer strings, the garbage could reach the limit of memory first.
    let joins = format!("local s, x = ('0'):rep(2^19), 1 {}", "x=s..s ".repeat(2000));
    let run = run_within(script(&joins.clone().into()), &mut Commands::default(), time / 20);
    assert_aborted(run.result, "CPU time", &joins);
}

#[test]
fn the_time_of_commands_counts() {
    struct Slow(usize);

    impl Host for Slow {
        fn call(&mut self, _: Vec<Bytes>, _: Resp) -> Result<Value, Refusal> {
            self.0 += 1;
            // An endless script uses a whole budget of this thread's time.
            let endless = run(script(&"while true do end".into()), &mut Commands::default());
            assert_eq!(endless.result.map_err(|refusal| refusal.code), Err("ABORTED"));
            Ok(Value::Null)
        }
    }

    let (text, mut host) = ("redis.call('a') redis.call('b')", Slow(0));
    assert_aborted(run(script(&text.into()), &mut host).result, "CPU time", text);
    assert!(host.0 < 2);
}

#[test]
fn no_script_catches_the_limit_on_memory() {
    let grow = "function() local s = 'x' while true do s = s .. s end end";
    assert_all_aborted(
        "64 MiB of memory",
        &[
            &format!("({grow})()"),
            &format!("pcall({grow})"),
            &format!("xpcall({grow}, tostring)"),
            &format!("xpcall(error, {grow})"),
            &format!("pcall(string.gsub, 'a', 'a', {grow})"),
            "local t = {} while true do pcall(function() t[#t + 1] = ('x'):rep(2^22 + #t) end) end",
            "local s, t = ('x'):rep(60000) for i = 1, 1e9 do t = {t, {s:byte(1, 7000)}} end",
        ],
    );
}

#[test]
fn a_large_value_is_refused() {
    let parts = "local s = ('x'):rep(2^20) local t = {} for i = 1, 17 do t[i] = s end";
    assert_all_aborted(
        "16 MiB",
        &[
            "pcall(string.rep, 'x', 2^40)",
            &format!("{parts} return t"),
            &format!("{parts} return {{map = t}}"),
            &format!("{parts} redis.pcall('echo', unpack(t))"),
            &format!("{parts} table.concat(t)"),
            &format!("{parts} cmsgpack.pack(t)"),
            &format!("{parts} struct.pack(('s'):rep(17), unpack(t))"),
            &format!("{parts} string.format(('%s'):rep(17), unpack(t))"),
            &format!("{parts} string.gsub(('a'):rep(17), 'a', s)"),
            "local t = {1, 1, 1, 1, 1, 1, 1, 1, 1, 1} for i = 1, 40 do t = {t, t} end return t",
        ],
    );
    let large = Bytes::from(vec![0; 17 << 20]);
    assert_aborted(
        eval_on(&mut Commands::default(), "", std::slice::from_ref(&large)),
        "16 MiB",
        "ARGV",
    );
    let mut host = Commands { stored: Some(Value::Bulk(large)), ..Commands::default() };
    assert_aborted(eval_on(&mut host, "redis.pcall('get')", &[]), "16 MiB", "a reply");
}

#[test]
fn a_long_text_is_refused() {
    assert_eq!(eval(&" ".repeat(TEXT_BYTES_MAX)), Ok(Value::Null));
    let text = " ".repeat(TEXT_BYTES_MAX + 1);
    assert_aborted(eval(&text), "64 KiB", "a long text");
    assert_aborted(check(&text.into()).result, "64 KiB", "a long text");
}

#[test]
fn a_text_with_too_many_different_words_is_refused() {
    let text = |count| {
        let strings: Vec<String> = (0..count).map(|number| format!("'{number}'")).collect();
        format!("return #{{{0}, {0}}}", strings.join(","))
    };
    assert_eq!(eval(&text(2000)), Ok(Value::Integer(4000)));
    assert_all_aborted("2000 different names", &[&text(2001)]);
}

#[test]
fn an_assignment_to_too_many_fields_is_refused() {
    let text = |count| format!("local t = {{}} {}t.b = 1 return t.a", "t.a, ".repeat(count));
    assert_eq!(eval(&text(1)), Ok(Value::Integer(1)));
    assert!(eval(&text(15)).is_ok());
    assert_all_aborted("16 fields", &[&text(16)]);
}

#[test]
fn a_checkpoint_does_not_join_two_statements() {
    for operators in 0..8 {
        let sum = "a + ".repeat(operators);
        let text =
            format!("local a, n = 1, 0 local x = {sum}a * 1 (function() n = 1 end)() return n");
        assert_eq!(eval(&text), Ok(Value::Integer(1)), "{text}");
    }
}

#[test]
fn no_script_replaces_the_checkpoint() {
    let Ok(Value::Error(error)) = eval("local __checkpoint = tonumber") else { panic!("it ran") };
    assert!(error.ends_with(b"reserved name near '__checkpoint'"), "{error:?}");
}

#[test]
fn deep_data_is_refused() {
    on_small_stack(|| {
        assert_all_aborted(
            "100 levels",
            &[
                "local t = {} t[1] = t return t",
                "local t = {} t.map = {[t] = t} return t",
                "local t = {} t.a = t pcall(cjson.encode, t)",
                "pcall(cjson.decode, ('['):rep(1e5))",
                "pcall(cjson.decode, ('{\"a\":'):rep(1e5))",
                "pcall(cmsgpack.unpack, ('\\145'):rep(1e5))",
            ],
        );
        let text = "('a'):rep(1000):find(('a?'):rep(1000))";
        assert_aborted(eval(text), "split the pattern", text);
    });
}

#[test]
fn a_text_of_any_depth_compiles_or_is_refused() {
    on_small_stack(|| {
        for (start, before, middle, after, end) in [
            ("return ", "(", "1", ")", ""),
            ("return ", "{", "", "}", ""),
            ("return ", "- ", "x", "", ""),
            ("return ", "", "x", "+x", ""),
            ("return ", "", "x", "..x", ""),
            ("return ", "", "x", ".x", ""),
            ("return ", "x+f(", "x", ")", ""),
            ("return ", "{a=x+", "x", "}", ""),
            ("return ", "(", "x", "+1+1+1+1)", ""),
            ("return ", "function() return ", "", " end", ""),
            ("", "do ", "", " end", ""),
            ("if x then ", "elseif x then ", "", "", "end"),
        ] {
            let text = |depth| {
                format!("{start}{}{middle}{}{end}", before.repeat(depth), after.repeat(depth))
            };
            let compiles = |depth: &usize| check(&text(*depth).into()).result.is_ok();
            let deepest = (5..1000).step_by(5).take_while(compiles).last().unwrap();
            assert!((35..=200).contains(&deepest), "{before}{after}: {deepest}");
            assert_eq!(check(&text(35).into()).result, Ok(Value::Status("OK".into())));
            assert_aborted(eval(&text(2500)), "200 levels", before);
        }
    });
}

#[test]
fn endless_recursion_is_refused() {
    on_small_stack(|| {
        assert_all_aborted(
            "overflowed its stack",
            &[
                "local function f() return 1 + f() end f()",
                "local function f() pcall(f) end f()",
                "local function f() xpcall(error, f) end f()",
                "local function f() string.gsub('a', 'a', f) end f()",
                "local function f() table.sort({1, 2}, f) end f()",
                "local function f() cjson.decode('[[]]') table.sort({1, 2}, f) end f()",
                "local t = setmetatable({}, {__index = function(t, k) return t[k] end}) return t.x",
                "tostring(setmetatable({}, {__tostring = function(t) return tostring(t) end}))",
                "local json = ('['):rep(99) .. (']'):rep(99)
                 local function f()
                     cjson.encode(cjson.decode(json)); json:find(('.?'):rep(190)); json:gsub('.', f)
                 end
                 f()",
            ],
        );
    });
}

#[test]
fn the_time_that_the_host_calls_its_own_does_not_count() {
    struct Slow(Duration);

    impl Host for Slow {
        fn call(&mut self, _: Vec<Bytes>, _: Resp) -> Result<Value, Refusal> {
            self.0 = run(script(&"while true do end".into()), &mut Commands::default()).took;
            Ok(Value::Null)
        }

        fn take_own_time(&mut self) -> Duration {
            self.0
        }
    }

    let text = "redis.call('a') redis.call('b') return 1".into();
    assert_eq!(run(script(&text), &mut Slow(Duration::ZERO)).result, Ok(Value::Integer(1)));
}
