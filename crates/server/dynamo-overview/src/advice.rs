//! The commands that the overview proposes.

use std::path::Path;

use serde::Serialize;

/// A command for a shell, and what it is good for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Command {
    pub purpose: String,
    pub command: String,
}

impl Command {
    fn new(purpose: impl Into<String>, command: impl Into<String>) -> Self {
        Self { purpose: purpose.into(), command: command.into() }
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
    /// The installed programs.
    Installed,
}

impl Tools {
    /// Recognises the source tree's cluster by the place of its genesis file. Loopback addresses
    /// are no proof: `dynamo-node init` makes those too.
    pub fn of(genesis: &Path) -> Self {
        match genesis.canonicalize() {
            Ok(path) if path.ends_with("target/cluster/genesis.toml") => Self::SourceTree,
            Ok(_) | Err(_) => Self::Installed,
        }
    }

    /// A call of the `dynamo` command. The arguments may be untrusted text.
    pub fn dynamo(self, purpose: &str, arguments: &[&str]) -> Command {
        let program = match self {
            Self::SourceTree => "target/release/dynamo",
            Self::Installed => "dynamo",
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

    pub(crate) fn bring_back(self, name: &str) -> Vec<Command> {
        if let Some(number) = self.number(name) {
            return vec![Command::xtask(
                &format!("Bring {name} back"),
                &format!("restart {number}"),
            )];
        }
        let replacement = format!("{name}=NEW");
        vec![
            Command::new(format!("Start {name}"), "dynamo-node run --config dynamo.toml"),
            self.dynamo("If it is gone for good", &["cluster", "plan", "--replace", &replacement]),
        ]
    }
}
