//! What passes between a script, its host and its client.

use bytes::Bytes;
use dynamo_lua::{Resp, Script, Value, check, declares_no_writes, run_within, sha1_hex};

use crate::harness::{AMPLE_TIME, Commands, bulk, eval, eval_on, script};

#[test]
fn keys_and_arguments_reach_the_host_unchanged() {
    let text =
        Bytes::from("redis.call('get', KEYS[1], ARGV[1], 7) redis.setresp(3) redis.call'ping'");
    let (key, argument) = (Bytes::from("k"), Bytes::from_static(b"\0\xff\r\n"));
    let (keys, arguments) = (std::slice::from_ref(&key), std::slice::from_ref(&argument));
    let mut host = Commands::default();
    let run = run_within(Script { keys, arguments, ..script(&text) }, &mut host, AMPLE_TIME);
    assert_eq!(run.result, Ok(Value::Null));
    let first = vec!["get".into(), key, argument, "7".into()];
    assert_eq!(host.calls, [(first, Resp::Two), (vec!["ping".into()], Resp::Three)]);
}

#[test]
fn a_client_of_resp2_gets_only_its_types() {
    let reply = eval("redis.setresp(3) return {false, {double=0.1}, {map={a=true}}, {set={b=1}}}");
    let expected = vec![
        Value::Integer(0),
        bulk("0.10000000000000001"),
        Value::Array(vec![bulk("a"), Value::Integer(1)]),
        Value::Array(vec![bulk("b")]),
    ];
    assert_eq!(reply, Ok(Value::Array(expected)));
}

#[test]
fn the_types_of_resp3_pass_through_a_script() {
    let stored = Value::Array(vec![
        Value::Bool(false),
        Value::Double(1.5),
        Value::Set(vec![bulk("a")]),
        Value::Map(vec![(bulk("b"), Value::Integer(2))]),
        Value::Status("OK".into()),
        Value::Error("WRONGTYPE no".into()),
    ]);
    let mut host = Commands { stored: Some(stored.clone()), ..Commands::default() };
    let text = Bytes::from("redis.setresp(3) return redis.call('get')");
    let script = Script { resp: Resp::Three, ..script(&text) };
    assert_eq!(run_within(script, &mut host, AMPLE_TIME).result, Ok(stored));
}

#[test]
fn nothing_catches_a_refusal_of_the_host() {
    for attempt in [
        "redis.pcall('refuse')",
        "pcall(redis.call, 'refuse')",
        "pcall(pcall, redis.pcall, 'refuse')",
        "xpcall(function() redis.call('refuse') end, function() redis.call('ping') end)",
        "xpcall(error, function() redis.call('refuse') end)",
        "pcall(string.gsub, 'refuse', '.+', redis.pcall)",
    ] {
        let mut host = Commands::default();
        let result = eval_on(&mut host, &format!("{attempt} return redis.call('ping')"), &[]);
        assert_eq!(result.unwrap_err().code, "CROSSSLOT", "{attempt}");
        assert_eq!(host.calls.len(), 1, "{attempt}");
    }
}

#[test]
fn a_missing_function_of_redis_is_unsupported() {
    for name in ["loadstring", "collectgarbage", "coroutine.wrap", "redis.acl_check_cmd"] {
        let refusal = eval(&format!("pcall({name}, 'x')")).unwrap_err();
        assert_eq!(refusal.code, "UNSUPPORTED");
        assert!(refusal.text.contains(name), "{refusal:?}");
    }
}

#[test]
fn an_error_table_without_a_text_is_an_error_too() {
    let Ok(Value::Error(text)) = eval("error({})") else { panic!("the script must fail") };
    assert!(text.starts_with(b"ERR unknown error script: "));
}

#[test]
fn concatenation_keeps_more_digits_than_tostring() {
    let reply = eval("local n = 0.1 + 0.2 return tostring(n) .. ' ' .. n");
    assert_eq!(reply, Ok(bulk("0.3 0.30000000000000004")));
}

#[test]
fn check_compiles_without_running() {
    assert_eq!(check(&"error('x')".into()).result, Ok(Value::Status("OK".into())));
    let error =
        "ERR Error compiling script (new function): user_script:1: unexpected symbol near '+'";
    assert_eq!(check(&"+".into()).result, Ok(Value::Error(error.into())));
}

#[test]
fn only_a_valid_shebang_declares_no_writes() {
    assert!(declares_no_writes(b"#!lua flags=allow-oom,no-writes\nreturn 1"));
    assert!(!declares_no_writes(b"#!lua flags=allow-oom\nreturn 'no-writes'"));
    assert!(!declares_no_writes(b"#!js flags=no-writes\nreturn 1"));
    assert!(!declares_no_writes(b"return 1"));
}

#[test]
fn a_digest_covers_all_parts() {
    let digest = sha1_hex(&mut [&b"a"[..], b"", b"bc"].into_iter());
    assert_eq!(digest, "a9993e364706816aba3e25717850c26c9cd0d89d");
}
