//! Checks the table of settings, and the documentation page that is generated from it.

use std::collections::BTreeSet;
use std::path::Path;

use super::*;

#[test]
fn every_default_parses_and_equals_that_of_the_state_machine() {
    let settings = Settings::defaults(Path::new("/node"));
    assert_eq!(settings.timing, Timing::default());
    assert_eq!(settings.limits, Limits::default());
    assert_eq!(settings.genesis, Path::new("/node/genesis.toml"));
}

#[test]
fn advertised_values_override_those_of_the_genesis() {
    let genesis = MemberInfo {
        node: dynamo_types::NodeId(1),
        name: "node-1".into(),
        address: "old:7101".into(),
        http_address: "old:8101".into(),
        weight: 1,
        zone: "z".into(),
    };
    let mut settings = Settings::defaults(Path::new("/"));
    assert_eq!(settings.advertise.over(&genesis), Announcement::from(&genesis));
    let given = Given { text: "new.host:7101", base: Path::new("/") };
    (Setting::find("advertise.address").unwrap().apply)(&mut settings, given).unwrap();
    let announced = settings.advertise.over(&genesis);
    assert_eq!((&*announced.address, &*announced.name), ("new.host:7101", "node-1"));
}

#[test]
fn threads_follow_the_cores_unless_they_are_set() {
    let defaults = Settings::defaults(Path::new("/"));
    assert_eq!([1, 2, 3, 4, 6, 8, 96].map(|n| defaults.thread_count(n)), [1, 1, 1, 2, 3, 4, 4]);
    assert_eq!(Settings { threads: 7, ..defaults }.thread_count(2), 7);
}

#[test]
fn keys_and_variables_are_unique() {
    let keys: BTreeSet<_> = SETTINGS.iter().map(|s| s.key).collect();
    let variables: BTreeSet<_> = SETTINGS.iter().map(Setting::variable).collect();
    assert_eq!((keys.len(), variables.len()), (SETTINGS.len(), SETTINGS.len()));
}

#[test]
fn the_documentation_page_is_the_table() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/operate/configuration.md");
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == explain_markdown(),
        "docs/operate/configuration.md is behind the table: renew it with \
         `cargo run -p dynamo-node -- config --explain --markdown > docs/operate/configuration.md`"
    );
}

#[test]
fn an_invalid_value_is_refused_with_the_reason() {
    let mut settings = Settings::defaults(Path::new("/"));
    for (key, text, expected) in [
        ("http.address", "nowhere", "neither `genesis` nor an address"),
        ("redis.address", "6379", "not an address like 127.0.0.1:6379"),
        ("limits.value_bytes_max", "17MiB", "is not from 1 bytes to 16777216 bytes"),
        ("limits.siblings_max", "-1", "not a whole number"),
        ("timing.request_timeout", "2", "not a duration"),
        ("log.format", "xml", "neither `text` nor `json`"),
        ("http.insecure", "yes", "neither `true` nor `false`"),
        ("storage.cache_bytes", "1 TB", "not a size"),
        ("advertise.address", "host", "not host:port"),
        ("advertise.http_address", "host:0", "not host:port"),
        ("advertise.address", "0.0.0.0:7100", "names no single machine"),
        ("advertise.http_address", "[::]:8100", "names no single machine"),
        ("seeds", "a.example:7100, 0.0.0.0:7100", "names no single machine"),
        ("advertise.name", "a\nb", "printable"),
        ("http.hosts", "a.example, b.example:80", "`b.example:80` is not a host name"),
        ("join.zone", "a b", "a zone has 1 to 64 letters"),
        ("threads", "65", "is not from 0 to 64"),
        ("nodes_per_machine", "0", "is not from 1 to"),
        ("storage.compaction_threads", "1", "1 is not from 2 to 32"),
        ("sizing", "large", "`large` is neither `fixed` nor `auto`"),
        ("repair.bytes_per_second_min", "0", "0 bytes is not from 1 bytes"),
        ("repair.bytes_per_second_max", "63KiB", "is not from 65536 bytes"),
        ("repair.bytes_per_second_max", "0", "write `unlimited` to remove the limit"),
        ("join.weight", "0", "is not from 1 to"),
    ] {
        let given = Given { text, base: Path::new("/") };
        let refused = (Setting::find(key).unwrap().apply)(&mut settings, given).unwrap_err();
        assert!(refused.contains(expected), "{key} = {text}: {refused}");
    }
}
