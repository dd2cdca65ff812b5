//! What the commands for one key print in a linearizable bucket: versions, and failed conditions.

use std::io;
use std::process::ExitCode;

use dynamo_bulk::retries::ObjectError;
use dynamo_client::{Bucket, DeleteError, GetError, PutError, RenewError, UpdateError, Version};
use serde::Serialize;
use serde_json::json;

use crate::output;

#[derive(Serialize)]
struct Versioned<T> {
    #[serde(flatten)]
    document: T,
    version: Option<String>,
    fencing_token: Option<u64>,
}

/// Prints a JSON object, in a linearizable bucket with the fields `version` and `fencing_token`.
pub(super) fn print_json(
    document: impl Serialize,
    bucket: &Bucket,
    version: Option<Version>,
) -> io::Result<()> {
    if !bucket.is_linearizable() {
        return output::json(&document);
    }
    let fencing_token = version.map(Version::fencing_token);
    output::json(&Versioned { document, version: version.map(|it| it.to_string()), fencing_token })
}

/// Prints the version as a line of the result.
pub(super) fn print_version(version: Option<Version>) -> io::Result<()> {
    version.map_or(Ok(()), |version| output::line(&format!("version: {version}")))
}

/// Prints the version to stderr, where stdout holds only a value.
pub(super) fn note_version(version: Option<Version>) {
    if let Some(version) = version {
        output::note(&format!("version: {version}"));
    }
}

/// Turns a failed condition into its exit code, and adds the next step to other errors.
pub(super) fn conclude(
    error: anyhow::Error,
    bucket: &Bucket,
    as_json: bool,
) -> anyhow::Result<ExitCode> {
    let Some(error) = of_request(&error) else { return Err(error) };
    match error.of_write() {
        Some(PutError::ConditionFailed { current }) => {
            output::note(&error.to_string());
            if as_json {
                print_json(json!({"condition_failed": true}), bucket, *current)?;
            }
            Ok(ExitCode::from(output::CONDITION_FAILED))
        }
        Some(PutError::OutcomeUnknown { .. }) => anyhow::bail!(
            "outcome unknown: no majority of the key's replicas confirmed the write in time, which \
             a linearizable bucket needs; it may still take effect, so get the key first"
        ),
        _ => Err(error.in_bucket(bucket).into()),
    }
}

fn of_request(error: &anyhow::Error) -> Option<ObjectError> {
    let write = match (error.downcast_ref(), error.downcast_ref()) {
        (Some(DeleteError::Write(error)), _) | (_, Some(RenewError::Write(error))) => Some(error),
        _ => error.downcast_ref(),
    };
    (write.cloned().map(ObjectError::Put))
        .or_else(|| error.downcast_ref::<GetError>().cloned().map(ObjectError::Get))
        .or_else(|| error.downcast_ref::<UpdateError>().cloned().map(ObjectError::Update))
}
