//! Merges rustdoc's JSON of two crates, as if the second were a private module of the first.
//!
//! cargo-semver-checks then follows the first crate's re-exports, and applies all its lints to the items
//! behind them. An item that is no longer re-exported under a released path is still reported as missing.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde_json::{Map, Value};

/// Adds the items of `part` to `library`, and points the library's re-exports at them.
pub(super) fn merge(library: &mut Value, mut part: Value) -> Result<()> {
    let numbering = Numbering::new(library, &mut part)?;
    // The ids of the part's own items, by the path of their definition and their kind.
    let mut defined = BTreeMap::new();
    for name in ["index", "paths", "external_crates"] {
        for (id, mut entry) in std::mem::take(table(&mut part, name)?) {
            let id: u64 = id.parse()?;
            let id =
                if name == "external_crates" { id + numbering.crates } else { numbering.item(id) };
            if name == "paths" && entry["crate_id"] == 0 {
                defined.insert(definition(&entry), id);
            }
            numbering.apply(&mut entry);
            table(library, name)?.entry(id.to_string()).or_insert(entry);
        }
    }

    let paths = table(library, "paths")?.iter();
    let moved: BTreeMap<String, u64> = paths
        .filter_map(|(id, entry)| Some((id.clone(), *defined.get(&definition(entry))?)))
        .collect();
    for item in table(library, "index")?.values_mut() {
        if let Some(target) = item.pointer_mut("/inner/use/id")
            && let Some(id) = moved.get(&target.to_string())
        {
            *target = Value::from(*id);
        }
    }
    Ok(())
}

/// The new ids of the merged crate. Each file numbers its items and its external crates independently.
struct Numbering {
    /// Added to the id of an item that is not shared.
    items: u64,
    /// Added to the id of an external crate.
    crates: u64,
    /// The library's id for each item of a third crate that both files mention. cargo-semver-checks panics
    /// if a trait such as `Debug` has two ids.
    shared: BTreeMap<u64, u64>,
}

impl Numbering {
    fn new(library: &mut Value, part: &mut Value) -> Result<Self> {
        let mut known = BTreeMap::new();
        for (id, entry) in table(library, "paths")?.iter() {
            known.insert(definition(entry), id.parse::<u64>()?);
        }
        let mut shared = BTreeMap::new();
        for (id, entry) in table(part, "paths")?.iter().filter(|(_, it)| it["crate_id"] != 0) {
            if let Some(known) = known.get(&definition(entry)) {
                shared.insert(id.parse()?, *known);
            }
        }
        let items = next_id(library, "index")?.max(next_id(library, "paths")?);
        Ok(Self { items, crates: next_id(library, "external_crates")?, shared })
    }

    fn item(&self, id: u64) -> u64 {
        self.shared.get(&id).copied().unwrap_or(id + self.items)
    }

    /// Renumbers an entry. Outside spans and attributes, every number is the id of an item or a crate.
    fn apply(&self, value: &mut Value) {
        if let Some(id) = value.as_u64() {
            *value = Value::from(self.item(id));
        } else if let Some(elements) = value.as_array_mut() {
            elements.iter_mut().for_each(|element| self.apply(element));
        } else if let Some(fields) = value.as_object_mut() {
            for (name, field) in fields {
                match (name.as_str(), field.as_u64()) {
                    // Crate 0 is the documented crate, so the part's own items become the library's.
                    ("span" | "attrs", None) | ("crate_id", Some(0)) => {}
                    ("crate_id", Some(id)) => *field = Value::from(id + self.crates),
                    _ => self.apply(field),
                }
            }
        }
    }
}

fn table<'a>(docs: &'a mut Value, name: &str) -> Result<&'a mut Map<String, Value>> {
    docs.get_mut(name)
        .and_then(Value::as_object_mut)
        .with_context(|| format!("`{name}` is missing"))
}

/// The first id above all keys of a table.
fn next_id(docs: &mut Value, name: &str) -> Result<u64> {
    table(docs, name)?.keys().try_fold(0, |next: u64, id| Ok(next.max(id.parse::<u64>()? + 1)))
}

/// Identifies an entry of `paths` in the JSON of any crate.
fn definition(entry: &Value) -> String {
    format!("{} {}", entry["kind"], entry["path"])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::merge;

    #[test]
    fn a_re_export_leads_to_the_renumbered_item_of_the_merged_crate() {
        let row = |crate_id: u64| json!({ "crate_id": crate_id, "kind": "struct", "path": ["part", "Row"] });
        let bytes = json!({ "crate_id": 1, "kind": "struct", "path": ["bytes", "Bytes"] });
        let mut library = json!({
            "index": { "0": { "inner": { "use": { "id": 8 } } }, "1": { "inner": { "use": { "id": 9 } } } },
            "paths": { "8": row(2), "9": bytes },
            "external_crates": { "1": { "name": "bytes" }, "2": { "name": "part" } },
        });
        let item = |id: u64, field: u64| {
            let inner = json!({ "struct": { "kind": { "tuple": [field, null] } } });
            json!({ "id": id, "crate_id": 0, "span": { "begin": [3, 1] }, "inner": inner })
        };
        let part = json!({
            "index": { "1": item(1, 0) },
            "paths": { "1": row(0), "2": bytes, "3": { "crate_id": 1, "kind": "trait", "path": ["bytes", "Buf"] } },
            "external_crates": { "1": { "name": "bytes" } },
        });
        merge(&mut library, part).unwrap();

        assert_eq!(library["index"]["0"]["inner"]["use"]["id"], 11);
        assert_eq!(library["index"]["11"], item(11, 10));
        assert_eq!(library["paths"]["11"], row(0));
        assert_eq!(
            library["index"]["1"]["inner"]["use"]["id"], 9,
            "a third crate's item stays external"
        );
        assert!(library["paths"].get("12").is_none(), "an item that both mention keeps one id");
        assert_eq!(library["paths"]["13"]["crate_id"], 4);
        assert_eq!(library["external_crates"]["4"]["name"], "bytes");
    }
}
