//! Scripts give the replies that Redis 7.0.15 gave.
//!
//! `like_redis.txt` alternates a script and its reply in RESP3. In a script, `¶` ends a line. In a
//! reply, a space stands for the protocol's line end, and `SHA` for the script's digest.

use bytes::Bytes;
use dynamo_lua::{Resp, Script, Value, run_within, sha1_hex};

use crate::harness::{AMPLE_TIME, Commands, script};

#[test]
fn scripts_reply_as_in_redis() {
    let lines: Vec<&str> = include_str!("like_redis.txt").lines().collect();
    let mut differences = Vec::new();
    for case in lines.chunks(2) {
        let text = Bytes::from(case[0].replace('¶', "\n"));
        let script = Script { resp: Resp::Three, ..script(&text) };
        let reply = match run_within(script, &mut Commands::default(), AMPLE_TIME).result {
            Ok(reply) => encode(&reply).replace(&sha1_hex(&mut [&*text].into_iter()), "SHA"),
            Err(refusal) => format!("{refusal:?}"),
        };
        if reply.trim() != case[1].trim() {
            differences.push(format!("{}\n  Redis: {}\n  here:  {reply}", case[0], case[1].trim()));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn encode(value: &Value) -> String {
    let all = |values: &[Value]| values.iter().map(encode).collect::<String>();
    match value {
        Value::Null => "_ ".into(),
        Value::Bool(boolean) => if *boolean { "#t " } else { "#f " }.into(),
        Value::Integer(integer) => format!(":{integer} "),
        Value::Double(double) => format!(",{double} "),
        Value::Bulk(bytes) => format!("${} {} ", bytes.len(), bytes.escape_ascii()),
        Value::Status(text) => format!("+{} ", text.escape_ascii()),
        Value::Error(text) => format!("-{} ", text.escape_ascii()),
        Value::Array(values) => format!("*{} {}", values.len(), all(values)),
        Value::Set(values) => format!("~{} {}", values.len(), all(values)),
        Value::Map(entries) => {
            let pairs: String = entries.iter().map(|(key, it)| encode(key) + &encode(it)).collect();
            format!("%{} {pairs}", entries.len())
        }
    }
}
