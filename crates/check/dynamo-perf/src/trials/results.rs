//! Saves median throughputs in the CSV file from which `cargo xtask chart` draws.

use std::path::Path;

use anyhow::Result;
use fs_err as fs;

use super::rows::Row;
use super::summary::Summary;

const HEADER: &str = "operation,store,dynamo_per_second,store_per_second";

/// The CSV line for a row of a comparison, or `None` if the chart does not show the row.
pub(super) fn line(row: Row, summary: &Summary) -> Option<String> {
    let (operation, variant) = match row.id {
        "put" | "redis-set" => ("put", ""),
        "redis-safe-set" => ("put", " + WAITAOF"),
        "get" | "redis-get" => ("get", ""),
        _ => return None,
    };
    let [ours, theirs] = summary.median_throughputs(row.name)[..] else { return None };
    Some(format!("{operation},{}{variant},{ours:.0},{theirs:.0}", summary.stores[1]))
}

/// Adds lines to the file. Each replaces an earlier result for the same operation and store.
pub(super) fn save(path: &Path, new: &[String]) -> Result<()> {
    let old = if path.exists() { fs::read_to_string(path)? } else { HEADER.to_owned() };
    let mut lines: Vec<&str> = old.lines().collect();
    for line in new {
        match lines.iter_mut().find(|old| old.split(',').take(2).eq(line.split(',').take(2))) {
            Some(old) => *old = line,
            None => lines.push(line),
        }
    }
    Ok(fs::write(path, lines.join("\n") + "\n")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_replaces_both_figures_of_its_own_lines_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("speed.csv");
        save(&path, &["put,etcd,1,1", "get,etcd,1,1", "put,Valkey,1,1"].map(String::from)).unwrap();
        let (put, mut summary) = (Row::named("put"), Summary::new(["this tree", "etcd"]));
        for (store, throughput) in [(0, 9.0), (0, 2.0), (0, 3.0), (1, 9.0)] {
            summary.add(put.name, store, &[("operations/s", 0, throughput)]);
        }
        assert_eq!(line(Row::named("http-put"), &summary), None);
        save(&path, &[line(put, &summary).unwrap()]).unwrap();
        let expected = format!("{HEADER}\nput,etcd,3,9\nget,etcd,1,1\nput,Valkey,1,1\n");
        assert_eq!(fs::read_to_string(path).unwrap(), expected);
    }
}
