//! `import` and `verify`, which `dynamo-import` carries out.

use std::process::ExitCode;

use dynamo_client::Client;
use dynamo_import::{ImportOptions, VerifyOptions};

use crate::arguments::{ImportArguments, VerifyArguments};
use crate::output;

pub(super) async fn import(
    client: &Client,
    arguments: ImportArguments,
) -> anyhow::Result<ExitCode> {
    let ImportArguments { source, blind, concurrency } = arguments;
    let options = ImportOptions { source: source.into_options(), blind, concurrency };
    let failed = dynamo_import::import(client, options).await?;
    Ok(ExitCode::from(if failed == 0 { 0 } else { output::FAILED }))
}

pub(super) async fn verify(
    client: &Client,
    arguments: VerifyArguments,
) -> anyhow::Result<ExitCode> {
    let VerifyArguments { source, concurrency, reachable } = arguments;
    let options = VerifyOptions { source: source.into_options(), concurrency, reachable };
    let is_equal = dynamo_import::verify(client, options).await?;
    Ok(ExitCode::from(if is_equal { 0 } else { output::FAILED }))
}
