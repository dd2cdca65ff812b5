//! The commands that the overview proposes.

use std::path::Path;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A command for a shell, and what it is good for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = Advice)]
pub struct Command {
    pub purpose: String,
    pub command: String,
    /// `None` for a suggestion in a healthy cluster.
    pub remedy: Option<Remedy>,
}

/// Each thing that a finding may advise. The tests of `dynamo-node` follow every one of them in a
/// real cluster, and do not compile if one is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    /// Start a node again.
    Start,
    /// Wait until the replicas have caught up.
    Wait,
    /// Let a new node take the place of one that is dead or cannot recover.
    Replace,
    /// Let a new node with a larger disk take over from a running one.
    Enlarge,
    /// Admit new nodes, so that N can rise, or N remain once others are given up.
    Join,
    /// Give up dead nodes by force.
    GiveUp,
    /// Begin a new epoch by force, with all nodes.
    Force,
    /// Ask which settings let a bucket meet its SLA.
    Tune,
}

impl Command {
    fn new(purpose: impl Into<String>, command: impl Into<String>) -> Self {
        Self { purpose: purpose.into(), command: command.into(), remedy: None }
    }

    pub(crate) fn xtask(purpose: &str, arguments: &str) -> Self {
        Self::new(purpose, format!("cargo xtask cluster {arguments}"))
    }
}

/// The tools with which the operator runs this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tools {
    /// `cargo xtask cluster`, in the source tree.
    SourceTree,
    /// The package, whose nodes run under systemd.
    Package,
    /// The installed programs, started in some other way.
    Installed,
}

impl Tools {
    /// Recognises the tools by the place of the genesis file. Loopback addresses
    /// are no proof: `dynamo-node init` makes those too.
    pub fn of(genesis: &Path) -> Self {
        match genesis.canonicalize() {
            Ok(path) if path.ends_with("target/cluster/genesis.toml") => Self::SourceTree,
            _ if genesis.starts_with("/etc/dynamo")
                && Path::new("/run/systemd/system").exists() =>
            {
                Self::Package
            }
            Ok(_) | Err(_) => Self::Installed,
        }
    }

    /// A call of the `dynamo` command. The arguments may be untrusted text.
    pub fn dynamo(self, purpose: &str, arguments: &[&str]) -> Command {
        let program = match self {
            Self::SourceTree => "target/release/dynamo",
            Self::Package | Self::Installed => "dynamo",
        };
        // A terminal acts on pasted control characters before the shell sees any quotes.
        let quote = |word: &&str| dynamo_text::shell_word(&word.replace(char::is_control, "?"));
        let arguments: Vec<String> = arguments.iter().map(quote).collect();
        Command::new(purpose, format!("{program} {}", arguments.join(" ")))
    }

    /// The number by which `cargo xtask cluster` knows a node.
    pub(crate) fn number(self, name: &str) -> Option<u32> {
        name.strip_prefix("node-")?.parse().ok().filter(|_| self == Self::SourceTree)
    }

    /// A call of `dynamo cluster` that a finding advises.
    pub(crate) fn advise(self, remedy: Remedy, purpose: &str, arguments: &[&str]) -> Command {
        let command = self.dynamo(purpose, &[&["cluster"], arguments].concat());
        Command { remedy: Some(remedy), ..command }
    }

    /// Starts a node. `condition` begins the purpose, as in "If it has stopped, start".
    pub(crate) fn start(self, condition: &str, name: &str) -> Command {
        let command = match self.number(name) {
            Some(number) => {
                Command::xtask(&format!("{condition} {name}"), &format!("restart {number}"))
            }
            None if self == Self::Package => Command::new(
                format!("{condition} {name} on its machine"),
                "systemctl restart dynamo",
            ),
            None => Command::new(
                format!("{condition} {name} in its directory"),
                "dynamo-node run --config dynamo.toml",
            ),
        };
        Command { remedy: Some(Remedy::Start), ..command }
    }

    pub(crate) fn tune(self, bucket: &str) -> Command {
        let purpose = format!("Find better settings for {bucket}");
        // The command would take a name with a leading dash for an option.
        let separator = bucket.starts_with('-').then_some("--");
        let words: Vec<&str> =
            ["bucket", "advise"].into_iter().chain(separator).chain([bucket]).collect();
        Command { remedy: Some(Remedy::Tune), ..self.dynamo(&purpose, &words) }
    }

    pub(crate) fn enlarge(self, name: &str) -> Command {
        let purpose = format!("Or move {name} to a new node with a larger disk");
        self.advise(Remedy::Enlarge, &purpose, &["commit", "--replace", &format!("{name}=NEW")])
    }
}
