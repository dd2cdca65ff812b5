//! Saves median throughputs in the CSV file from which `cargo xtask chart` draws.

use std::path::Path;

use anyhow::Result;
use fs_err as fs;

use super::options::Row;
use super::summary::{self, Sample};

const HEADER: &str = "operation,store,dynamo_per_second,store_per_second";

/// The CSV line for a row of a comparison, or `None` if the chart does not show the row.
pub(super) fn line(row: Row, stores: &[(&str, &[Sample])]) -> Option<String> {
    let [(_, ours), (store, theirs)] = stores else { return None };
    let (operation, variant) = match row {
        Row::Put | Row::RedisSet => ("put", ""),
        Row::RedisSafeSet => ("put", " + WAITAOF"),
        Row::Get | Row::RedisGet => ("get", ""),
        _ => return None,
    };
    let [ours, theirs] = [ours, theirs].map(|samples| summary::median_throughput(samples));
    Some(format!("{operation},{store}{variant},{ours:.0},{theirs:.0}"))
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
        let samples = [9.0, 2.0, 3.0].map(|throughput| Sample { throughput, ..Sample::default() });
        let stores = [("this tree", &samples[..]), ("etcd", &samples[..1])];
        assert_eq!(line(Row::HttpPut, &stores), None);
        save(&path, &[line(Row::Put, &stores).unwrap()]).unwrap();
        let expected = format!("{HEADER}\nput,etcd,3,9\nget,etcd,1,1\nput,Valkey,1,1\n");
        assert_eq!(fs::read_to_string(path).unwrap(), expected);
    }
}
