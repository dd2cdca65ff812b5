//! Reads and writes the genesis file: TOML on disk, a [`Genesis`] in memory (protocol rule 8).
//!
//! Two nodes belong to the same cluster exactly if the fingerprints of their geneses are equal. The
//! fingerprint covers the values in the file, not its text.

use std::path::{Path, PathBuf};

use dynamo_membership::{Genesis, GenesisError, GenesisMember};
use dynamo_ring::Zone;
use dynamo_types::{
    ClusterId, Format, NodeId, ParseIdError, PartitionCount, PartitionCountError, Replication,
    ReplicationError,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::config_file::{line_and_column, syntax_message};

/// What a genesis file says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GenesisFile {
    /// How the cluster began.
    pub genesis: Genesis,
    /// The format with which it began. It is not part of the fingerprint, because nodes agree on the
    /// format by themselves.
    pub format: Format,
}

/// Why a genesis file cannot be used.
#[derive(Debug, Error)]
pub enum GenesisFileError {
    /// The file does not exist or cannot be read.
    #[error("cannot read the genesis file {}: a node without genesis serves nothing", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file is not TOML, or has missing or unknown fields.
    #[error("{}: {message}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// What the parser says, with line and column.
        message: String,
    },
    /// A cluster id or node id is malformed.
    #[error("{}: `{text}` is not a valid {what}", path.display())]
    Identity {
        /// The file.
        path: PathBuf,
        /// The id as written in the file.
        text: String,
        /// The kind of id that belongs there.
        what: &'static str,
        /// The cause.
        source: ParseIdError,
    },
    /// The fingerprint of the authority is malformed.
    #[error("{}: ca_fingerprint needs 64 hexadecimal digits", path.display())]
    Fingerprint {
        /// The file.
        path: PathBuf,
    },
    /// A later release made the cluster.
    #[error(
        "{}: the cluster began with format {format}, and this release knows formats up to {}: \
         start a later one", path.display(), Format::NEWEST.0
    )]
    Format {
        /// The file.
        path: PathBuf,
        /// The format in the file.
        format: u16,
    },
    /// N has an impossible value.
    #[error("{}: `replication` is out of range", path.display())]
    Replication {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: ReplicationError,
    },
    /// Q has an impossible value.
    #[error("{}: `partitions` is invalid", path.display())]
    Partitions {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: PartitionCountError,
    },
    /// The values contradict each other.
    #[error("{}: the genesis is invalid", path.display())]
    Unsound {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: GenesisError,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GenesisToml {
    cluster: String,
    replication: u8,
    partitions: u32,
    ca_fingerprint: String,
    /// Release 0.1.0 refuses files that have this field, as it must: it cannot take part in the
    /// cluster.
    #[serde(default = "first_format")]
    format: u16,
    members: Vec<MemberToml>,
}

fn first_format() -> u16 {
    Format::FIRST.0
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MemberToml {
    id: String,
    name: String,
    address: String,
    http_address: String,
    weight: u32,
    zone: String,
}

/// Reads and checks a genesis file.
///
/// # Errors
/// The error names the file and what is wrong with it.
pub fn read(path: &Path) -> Result<Genesis, GenesisFileError> {
    read_whole(path).map(|file| file.genesis)
}

/// Reads and checks a genesis file, with the format in which the cluster began.
///
/// # Errors
/// The error names the file and what is wrong with it.
pub fn read_whole(path: &Path) -> Result<GenesisFile, GenesisFileError> {
    let text = dynamo_text::read(path)
        .map_err(|source| GenesisFileError::Read { path: path.to_owned(), source })?;
    parse(&text, path)
}

fn parse(text: &str, path: &Path) -> Result<GenesisFile, GenesisFileError> {
    let file = || path.to_owned();
    let toml: GenesisToml = toml::from_str(text).map_err(|error| {
        let (line, column) = line_and_column(text, error.span().map_or(0, |span| span.start));
        let message = format!("line {line}, column {column}: {}", syntax_message(text, &error));
        GenesisFileError::Syntax { path: file(), message }
    })?;
    if !(Format::FIRST.0..=Format::NEWEST.0).contains(&toml.format) {
        return Err(GenesisFileError::Format { path: file(), format: toml.format });
    }
    let malformed = |text: &str, what: &'static str| {
        let (path, text) = (file(), text.to_owned());
        move |source| GenesisFileError::Identity { path, text, what, source }
    };
    let cluster: ClusterId =
        toml.cluster.parse().map_err(malformed(&toml.cluster, "cluster id"))?;
    let mut members = Vec::with_capacity(toml.members.len());
    for member in toml.members {
        let node: NodeId = member.id.parse().map_err(malformed(&member.id, "node id"))?;
        members.push(GenesisMember {
            node,
            name: member.name,
            address: member.address,
            http_address: member.http_address,
            weight: member.weight,
            zone: Zone::new(member.zone),
        });
    }
    let genesis = Genesis {
        cluster,
        replication: Replication::new(toml.replication)
            .map_err(|source| GenesisFileError::Replication { path: file(), source })?,
        partition_count: PartitionCount::new(toml.partitions)
            .map_err(|source| GenesisFileError::Partitions { path: file(), source })?,
        members,
        ca_fingerprint: parse_fingerprint(&toml.ca_fingerprint)
            .ok_or_else(|| GenesisFileError::Fingerprint { path: file() })?,
    };
    genesis.validate().map_err(|source| GenesisFileError::Unsound { path: file(), source })?;
    Ok(GenesisFile { genesis, format: Format(toml.format) })
}

/// Formats the genesis of a new cluster as the text of its file.
#[must_use]
pub fn render(genesis: &Genesis) -> String {
    let members = genesis.members.iter().map(|member| MemberToml {
        id: member.node.to_string(),
        name: member.name.clone(),
        address: member.address.clone(),
        http_address: member.http_address.clone(),
        weight: member.weight,
        zone: member.zone.to_string(),
    });
    let toml = GenesisToml {
        cluster: genesis.cluster.to_string(),
        replication: genesis.replication.get(),
        partitions: genesis.partition_count.get(),
        ca_fingerprint: blake3::Hash::from_bytes(genesis.ca_fingerprint).to_hex().to_string(),
        format: Format::NEWEST.0,
        members: members.collect(),
    };
    let body = toml::to_string(&toml).expect("plain strings and numbers can be written");
    format!("{HEAD}{body}")
}

const HEAD: &str = "# How this cluster began. Give the same file to every member and never change it:\n\
# nodes whose geneses differ refuse each other.\n";

/// Parses 64 hexadecimal digits.
fn parse_fingerprint(text: &str) -> Option<[u8; 32]> {
    blake3::Hash::from_hex(text).ok().map(|hash| *hash.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Genesis {
        let member = |i: u64| GenesisMember {
            node: NodeId(i),
            name: format!("node-{i}"),
            address: format!("127.0.0.1:710{i}"),
            http_address: format!("127.0.0.1:810{i}"),
            weight: 1,
            zone: Zone::new(format!("zone-{i}")),
        };
        Genesis {
            cluster: ClusterId(7),
            replication: Replication::new(3).unwrap(),
            partition_count: PartitionCount::new(16).unwrap(),
            members: (1..=3).map(member).collect(),
            ca_fingerprint: [9; 32],
        }
    }

    #[test]
    fn what_was_written_reads_back_with_the_same_fingerprint() {
        let text = render(&sample());
        let read = parse(&text, Path::new("genesis.toml")).unwrap();
        assert_eq!(read.genesis.fingerprint(), sample().fingerprint());
        assert_eq!(read.format, Format::NEWEST);
        let of_first_release = text.replace(&format!("format = {}\n", Format::NEWEST.0), "");
        assert_ne!(of_first_release, text);
        let read = parse(&of_first_release, Path::new("genesis.toml")).unwrap();
        assert_eq!(read.format, Format::FIRST);
    }

    #[test]
    fn an_invalid_genesis_is_refused_with_its_file_name() {
        let text = render(&sample());
        let [newest, later] =
            [Format::NEWEST, Format::NEWEST.next()].map(|format| format!("format = {}", format.0));
        for (from, to, expected) in [
            ("replication = 3", "replication = 9", "`replication` is out of range"),
            ("replication = 3", "replication = 4", "the genesis is invalid"),
            ("partitions = 16", "partitions = 17", "`partitions` is invalid"),
            ("partitions = 16", "partition = 16", "unknown field"),
            (newest.as_str(), later.as_str(), "start a later one"),
            ("id = \"0000000000000001\"", "id = \"1\"", "`1` is not a valid node id"),
            ("id = \"0000000000000001\"", "id = \"0000000000000002\"", "the genesis is invalid"),
            ("ca_fingerprint = \"09", "ca_fingerprint = \"0", "64 hexadecimal digits"),
        ] {
            assert!(text.contains(from), "{from}");
            let refused = parse(&text.replacen(from, to, 1), Path::new("g.toml")).unwrap_err();
            let refused = refused.to_string();
            assert!(refused.starts_with("g.toml: ") && refused.contains(expected), "{refused}");
        }
    }

    #[test]
    fn the_default_bounds_are_those_of_the_state_machine() {
        let config =
            dynamo_protocol::NodeConfig::new(NodeId(1), &sample(), [0; 32], Format::NEWEST)
                .unwrap();
        let settings = crate::settings::Settings::defaults(Path::new("/"));
        assert_eq!(settings.requests_max, config.requests_max);
        assert_eq!(settings.bytes_in_flight_max, config.bytes_in_flight_max);
        assert_eq!(settings.retries_remembered_max, config.retries_remembered_max);
        assert_eq!(settings.hint_bytes_max, config.hint_bytes_max);
    }
}
