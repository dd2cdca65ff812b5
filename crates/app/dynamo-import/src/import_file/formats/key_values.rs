//! Reads the keys and values of etcd and Consul, which write bytes in base64.

use std::io::BufRead;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_bulk::ndjson::{BINARY, TEXT};
use dynamo_bulk::text::counted;

use super::document::{self, Fields, field, string};
use super::{Record, Take, each};
use crate::import_file::records::{Part, Records};

/// Reads `{"header":{…},"kvs":[{"key":…,"value":…},…]}`. etcd omits empty lists and values.
pub(super) fn read_etcd(text: impl BufRead, take: Take<'_>) -> anyhow::Result<Vec<String>> {
    let (mut is_reply, mut has_more, mut is_partial, mut leased) = (false, false, false, 0_u64);
    // Of the current reply.
    let (mut keys, mut values) = (0_u64, 0_u64);
    let mut warnings = Vec::new();
    Records::new(text).read_envelopes("kvs", |line, part| {
        match part {
            Part::Element(json) => {
                let converted = document::parse(json).and_then(|fields| {
                    let record = record(decode(&fields, "key")?, decode(&fields, "value")?);
                    leased += u64::from(is_set(&fields, "lease"));
                    keys += 1;
                    values += u64::from(field(&fields, "value").is_some());
                    Ok(record)
                });
                take(line, converted)?;
            }
            Part::Field("header", _) | Part::Field("kvs", b"[]") => is_reply = true,
            Part::Field("more", value) => has_more = value.trim_ascii() == b"true",
            Part::Field(..) => {}
            Part::End => {
                ensure!(
                    std::mem::take(&mut is_reply),
                    "line {line}: no list `kvs`; use the output of `etcdctl get -w json`"
                );
                is_partial = std::mem::take(&mut has_more);
                let problem = "no key has a value, as after `etcdctl get --keys-only`";
                match (std::mem::take(&mut keys), std::mem::take(&mut values)) {
                    (1, 0) => warnings = vec![format!("line {line}: {problem}")],
                    (2.., 0) => bail!(
                        "line {line}: {problem}; export without that option, or add \"value\":\"\" \
                         to one key if all are empty"
                    ),
                    _ => {}
                }
            }
        }
        Ok(())
    })?;
    let partial = is_partial.then(|| "etcd has more keys than the file holds".to_owned());
    let leases =
        (leased > 0).then(|| format!("the leases of {} are not imported", counted(leased, "key")));
    Ok(warnings.into_iter().chain(partial).chain(leases).collect())
}

/// Reads `[{"key":…,"flags":0,"value":…},…]`, whose keys are text.
pub(super) fn read_consul(text: impl BufRead, take: Take<'_>) -> anyhow::Result<Vec<String>> {
    let mut flagged = 0_u64;
    each(text, take, |json| {
        let fields = document::parse(json)?;
        // Many words are valid base64, so only `flags` tells Consul's entries from plain ones.
        let [Some(key), Some(_), Some(_)] =
            ["key", "flags", "value"].map(|name| field(&fields, name))
        else {
            bail!("needs `key`, `flags` and `value`; use the output of `consul kv export`")
        };
        flagged += u64::from(is_set(&fields, "flags"));
        Ok(record(string(key).context("unusable key")?.into(), decode(&fields, "value")?))
    })?;
    let flags =
        (flagged > 0).then(|| format!("the flags of {} are not imported", counted(flagged, "key")));
    Ok(flags.into_iter().collect())
}

fn is_set(fields: &Fields<'_>, name: &str) -> bool {
    field(fields, name).is_some_and(|value| !matches!(value.get(), "0" | "\"0\"" | "null"))
}

/// The bytes of a field in base64. A missing field or `null` has none.
fn decode(fields: &Fields<'_>, name: &str) -> anyhow::Result<Vec<u8>> {
    let Some(value) = field(fields, name).filter(|value| value.get() != "null") else {
        return Ok(Vec::new());
    };
    let bytes = string(value).and_then(|text| Ok(STANDARD.decode(text)?));
    bytes.with_context(|| format!("`{name}` is not standard base64"))
}

fn record(key: Vec<u8>, value: Vec<u8>) -> Record {
    let is_text = str::from_utf8(&value).is_ok() && !value.contains(&0);
    Record { key_parts: vec![key], value, content_type: if is_text { TEXT } else { BINARY } }
}
