//! The parsers of what people type and save.

use std::fs;

use dynamo_cli::import_file::{self, Entry};
use dynamo_cli::ndjson::{Line, read_line, write_line};
use dynamo_messages::{ClientFrame, Failure, Reply, decode_client, encode_client};
use dynamo_node::settings::SETTINGS;
use dynamo_node::{config_file, genesis_file};
use percent_encoding::{CONTROLS, percent_encode};

use super::fuzz;
use crate::cluster::Cluster;
use crate::fake_node::FakeNode;
use crate::http_client::request;

#[test]
fn http_requests_are_refused_or_fit_to_be_sent_to_other_nodes() {
    // The status 507 shows that a request passed all checks.
    let node = FakeNode::start(|request| {
        let frame = ClientFrame::Request { id: 1, request };
        assert_eq!(decode_client(encode_client(&frame)), Ok(frame));
        Some(Reply::Failed(Failure::StorageFull))
    });
    let passes = |method: &str, target: &str, body: Option<&[u8]>| {
        let answer = request(node.address, method, target, &[("connection", "close")], body);
        assert!(answer.status < 500 || answer.status == 507, "{answer:?}");
        answer.status == 507
    };
    let targets = [
        "kv/carts/a%2Fb/%c3%a9?r=2&quorum=strict&timeout_ms=50000",
        "kv/carts?prefix=a+b&limit=10&after=k%00",
        "explain/carts/alice",
        "buckets/carts",
    ];
    fuzz("HTTP target", &targets, |target| {
        passes(
            "GET",
            &format!("/v1/{}", percent_encode(target, const { &CONTROLS.add(b' ') })),
            None,
        )
    });
    let settings = [r#"{"profile":"timestamp","r":1,"w":3,"expiry_ms":1800000}"#];
    fuzz("HTTP bucket settings", &settings, |body| passes("PUT", "/v1/buckets/b", Some(body)));
    let changes = [r#"{"changes":[{"join":"node-4"},{"reweight":{"node":"node-1","weight":2}}]}"#];
    fuzz("HTTP changes", &changes, |body| passes("POST", "/v1/cluster/plan", Some(body)));
    let batches = [
        r#"{"operations":[{"op":"put","key":"a","value":"AA==","content_type":"x/y","expiry_ms":9}]}"#,
        r#"{"operations":[{"op":"delete","key":{"base64":"/w=="},"context":"AA,AB"},{"op":"delete","key":"b"}]}"#,
        r#"{"operations":[{"op":"delete","key":"a","if_match":"\"17-00000000000000ab\""}]}"#,
    ];
    fuzz("HTTP batch write", &batches, |body| {
        let close = [("connection", "close")];
        let answer = request(node.address, "POST", "/v1/write/:b", &close, Some(body));
        assert!(matches!(answer.status, 200 | 400), "{answer:?}");
        answer.status == 200 && answer.json()["results"][0]["status"] == 507
    });
}

#[test]
fn configuration_files_are_read_or_refused() {
    let cluster = Cluster::create(3);
    let original = |name| fs::read_to_string(cluster.path(name)).unwrap();
    // Replacing a file is faster than truncating it, which makes some file systems sync.
    let saved = |name, text: &[u8]| {
        let path = cluster.path(name);
        fs::remove_file(&path).and_then(|()| fs::write(&path, text)).unwrap();
        path
    };
    let load = |text: &[u8], arguments: &[String]| {
        config_file::load(&saved("node-1/dynamo.toml", text), [], arguments, &cluster.path(""))
            .is_ok()
    };
    let files = [
        "listen = '127.0.0.1:7100'\n[limits]\nvalue_bytes_max = '2MiB'\nsiblings_max = 50\n",
        "[[http.tokens]]\nprincipal = 'shop'\ntoken = '0123456789abcdef'\npermissions = ['read']\n",
    ];
    fuzz("dynamo.toml", &files, |text| load(text, &[]));
    let settings: Vec<_> =
        SETTINGS.iter().map(|setting| format!("{}={}", setting.key, setting.default)).collect();
    fuzz("setting", &settings, |text| load(b"", &[String::from_utf8_lossy(text).into_owned()]));
    fuzz("genesis.toml", &[original("genesis.toml")], |text| {
        genesis_file::read(&saved("genesis.toml", text)).is_ok()
    });
    fuzz("client.toml", &[original("client/client.toml")], |text| {
        dynamo_cli::client_file::load(&saved("client/client.toml", text)).is_ok()
    });
}

#[test]
fn import_files_yield_only_values_that_an_export_reproduces() {
    let lines = [
        r#"{"key":"a","value":{"b":[1.50,"}\"\\"]},"sibling":1}"#,
        r#"{"key_base64":"/w==","value_base64":"AAH/","content_type":"x/y"}"#,
        r#"{"key":"a","value":"caf\u00e9 🛒","sibling":0}"#,
        r#"{"settings":{"profile":"timestamp","reconciliation":"siblings","r":1,"w":1,"durability":"synced"}}"#,
    ];
    let mut files = Vec::from(lines.map(|line| line.as_bytes().to_vec()));
    files.push(lines.join("\r\n").into());
    files.push(format!("[{}]", lines.join(",\n")).into());
    files.push(format!("\u{feff}{}", lines[2]).encode_utf16().flat_map(u16::to_le_bytes).collect());
    fuzz("import file", &files, |file| {
        let mut is_sound = true;
        let read = import_file::read(file, |entry| {
            is_sound &= !matches!(entry, Entry::Bad(_));
            let Entry::Object(object) = entry else { return Ok(()) };
            for value in object.values {
                let line = Line { key: object.key.clone(), value, sibling: None };
                assert_eq!(read_line(write_line(&line).as_bytes()).unwrap(), line);
            }
            Ok(())
        });
        read.is_ok() && is_sound
    });
}
