//! The options that make a write conditional.

use clap::Args;
use dynamo_client::{Condition, ParseVersionError, Version};

/// At most one condition.
#[derive(Debug, Args, Clone, Copy, Default)]
#[group(multiple = false)]
pub struct ConditionArguments {
    /// Applies the write only if the key has no value. If a condition fails, the exit code is 7.
    /// Conditions require a linearizable bucket (its name begins with : or @:).
    #[arg(long)]
    pub if_absent: bool,
    /// Applies the write only if the key has a value.
    #[arg(long)]
    pub if_present: bool,
    /// Applies the write only if the key's value has this version. `get` and `put` print versions.
    #[arg(long, value_name = "VERSION", value_parser = version)]
    pub if_version: Option<Version>,
}

impl ConditionArguments {
    pub(crate) fn given(self) -> Option<Condition> {
        (self.if_version.map(Condition::Version))
            .or(self.if_absent.then_some(Condition::Absent))
            .or(self.if_present.then_some(Condition::Present))
    }
}

/// Also accepts an ETag with its quotes, as `commit` prints it.
fn version(text: &str) -> Result<Version, ParseVersionError> {
    text.strip_prefix('"').and_then(|it| it.strip_suffix('"')).unwrap_or(text).parse()
}
