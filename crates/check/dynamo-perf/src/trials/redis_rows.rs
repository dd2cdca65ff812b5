//! What `redis-benchmark` sends in each row of `--beside redis`, and the data that the rows find.

use std::io::{self, Write};

use clap::ValueEnum;
use dynamo_testbed::redis;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::options::Options;
use crate::store::PIPELINE;

/// The members of the collections.
const SIZES: [u64; 3] = [10, 10_000, 50_000];
/// With the twelve digits of `__rand_int__`, a member is as long as a UUID.
const MEMBER_PREFIX: &str = "0e2f7c1a-9b3d-4c5e-8f60-";
/// Each kind of collection: its key, and the command that writes a member, with `$` in its place.
const KINDS: [(&str, &str); 4] = [
    ("set", "SADD $"),
    ("hash", "HSET $ value"),
    ("counters", "HINCRBY $ 1"),
    ("board", "ZINCRBY 1 $"),
];
const READS: [(&str, &str); 4] =
    [("set", "SISMEMBER $"), ("hash", "HGET $"), ("board", "ZRANK $"), ("board", "ZRANGE 0 9")];

/// A group of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Group {
    /// `SET`, `GET` and `INCR`, from all connections.
    Strings,
    /// Commands on one member of a collection. One connection sends them, so that none share an update.
    Collections,
}

pub(super) struct Row {
    pub(super) name: String,
    pub(super) connections: u64,
    pub(super) pipeline: u64,
    /// The last arguments of `redis-benchmark`.
    pub(super) arguments: String,
    /// Whether each command increments the key `counter:__rand_int__`.
    pub(super) counts: bool,
}

pub(super) fn rows(options: &Options) -> Vec<Row> {
    let Options { clients, value_bytes, records, .. } = *options;
    let of_strings = |(name, test, pipeline): (&str, &str, u64)| {
        let counts = test == "incr";
        let keys = if counts { String::new() } else { format!(" -r {records}") };
        let arguments = format!("-t {test} -d {value_bytes}{keys}");
        Row { name: name.to_owned(), connections: clients.into(), pipeline, arguments, counts }
    };
    let mut rows = Vec::new();
    if options.redis_rows.contains(&Group::Strings) {
        let strings = [
            ("SET", "set", 1),
            ("GET", "get", 1),
            ("SET, pipelined", "set", PIPELINE),
            ("GET, pipelined", "get", PIPELINE),
            ("INCR, one key, pipelined", "incr", PIPELINE),
        ];
        rows.extend(strings.map(of_strings));
    }
    if options.redis_rows.contains(&Group::Collections) {
        for command in READS.into_iter().chain(KINDS) {
            rows.extend(SIZES.map(|size| {
                let words = words(command, size, "__rand_int__");
                let name = format!("{}, {size} members", words[0]);
                let arguments = format!("-r {size} {}", words.join(" "));
                Row { name, connections: 1, pipeline: 1, arguments, counts: false }
            }));
        }
    }
    rows
}

/// Writes the commands that create every key and member that the rows may choose. Returns the number
/// of keys.
pub(super) fn write_data(out: &mut impl Write, options: &Options) -> io::Result<u64> {
    let mut keys = 0;
    if options.redis_rows.contains(&Group::Strings) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(0);
        let mut value = vec![0_u8; options.value_bytes as usize];
        for record in 0..options.records {
            rng.fill(&mut value[..]);
            let set = redis::command(("SET", format!("key:{record:012}"), &value));
            out.write_all(&set.get_packed_command())?;
        }
        keys += options.records;
    }
    if options.redis_rows.contains(&Group::Collections) {
        for (command, size) in KINDS.into_iter().flat_map(|kind| SIZES.map(|size| (kind, size))) {
            for member in 0..size {
                let add = redis::command(words(command, size, &format!("{member:012}")));
                out.write_all(&add.get_packed_command())?;
            }
            keys += 1;
        }
    }
    out.flush().map(|()| keys)
}

fn words((kind, command): (&str, &str), size: u64, number: &str) -> Vec<String> {
    let command = command.replace('$', &format!("{MEMBER_PREFIX}{number}"));
    let mut words: Vec<String> = command.split(' ').map(str::to_owned).collect();
    words.insert(1, format!("{kind}:{size}"));
    words
}

#[cfg(test)]
mod tests {
    use super::{Options, write_data};

    #[test]
    fn a_string_is_written_as_one_argument() {
        let line = "bench --beside redis --redis-rows strings --records 1 --value-bytes 5";
        let mut sent = Vec::new();
        let options = Options::from_words(line.split(' ').map(Into::into)).unwrap();
        write_data(&mut sent, &options).unwrap();
        assert!(sent.starts_with(b"*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000000\r\n$5\r\n"));
    }
}
