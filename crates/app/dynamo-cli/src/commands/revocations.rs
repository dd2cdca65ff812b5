//! `cluster revoke` and `cluster revocations`.

use std::process::ExitCode;

use anyhow::{Context as _, bail};
use dynamo_client::{ChangeError, Client, Revocable, Revoked, Role};
use dynamo_json::{RevocationBody, RevocationsBody, RevokedBody};

use super::change::confirm;
use crate::arguments::{JsonArguments, RevokeArguments};
use crate::output;

pub(super) async fn revoke(
    client: &Client,
    arguments: RevokeArguments,
) -> anyhow::Result<ExitCode> {
    let RevokeArguments { certificate: path, yes, json } = arguments;
    let text =
        dynamo_text::read_pem(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let certificate = Revocable::from_pem(text.as_bytes()).with_context(|| {
        format!("{} is not the certificate of a node or a native client", path.display())
    })?;
    let holder = &certificate.holder;
    if !yes {
        let loss = match holder.role {
            Role::Node => " The node can then hand over no more data.",
            Role::Client | Role::Admin => "",
        };
        confirm(&format!("This cannot be undone.{loss} Revoke {holder}?")).await?;
    }
    let Revoked { revocation, unconfirmed, .. } = match client.revoke(&certificate).await {
        Err(error @ ChangeError::OutcomeUnknown) => bail!("{error}; repeat the command"),
        revoked => revoked?,
    };
    if json {
        output::json(&RevokedBody::new(&revocation, unconfirmed))?;
    } else if unconfirmed.is_empty() {
        output::line(&format!("revoked {holder} on all members"))?;
    } else {
        output::line(&format!(
            "revoked {holder}; not yet confirmed by {}, which will follow on reaching a member",
            output::harmless(unconfirmed.join(", "))
        ))?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn list(client: &Client, arguments: &JsonArguments) -> anyhow::Result<ExitCode> {
    let body = RevocationsBody::new(&client.revocations().await?);
    if arguments.json {
        output::json(&body)?;
    } else {
        let row = |RevocationBody { holder, revoked_at, key }| vec![holder, revoked_at, key];
        let rows: Vec<Vec<String>> = body.revocations.into_iter().map(row).collect();
        output::table(&["holder", "revoked", "key"], &rows)?;
    }
    Ok(ExitCode::SUCCESS)
}
