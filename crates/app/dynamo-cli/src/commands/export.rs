//! `export`.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use dynamo_bulk::atomic_file;
use dynamo_bulk::comparing::follows_expiry;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::ndjson::{Line, Value, typed, write_line};
use dynamo_bulk::progress::Progress;
use dynamo_bulk::reading::{Found, NextPage, ReadOptions, Reading, listing};
use dynamo_bulk::retries::SHORT_PATIENCE;
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_client::{BucketDetails, Client, Key, SiblingReply};

use crate::arguments::ExportArguments;
use crate::output;
use crate::output::{counted, counted_as};
use crate::signals::Signals;

pub(super) async fn export(
    client: &Client,
    arguments: ExportArguments,
) -> anyhow::Result<ExitCode> {
    let Some(path) = arguments.file.as_deref().filter(|path| *path != "-") else {
        return Ok(write_all(client, &arguments, io::stdout()).await?.exit_code());
    };
    let name = path.display();
    let cannot_write = || format!("cannot write {name}");
    let (file, replacement) = atomic_file::create(path).with_context(cannot_write)?;
    let Some(replacement) = replacement else {
        return Ok(write_all(client, &arguments, file).await?.exit_code());
    };
    // These signals would end the process before it has removed its partial file.
    let mut signals = Signals::take_over()?;
    let written = tokio::select! {
        written = write_all(client, &arguments, file) => written,
        signal = signals.next() => bail!("{name} is unchanged: the export was {}", signal.verb),
    };
    let written = written.with_context(|| format!("{name} is unchanged"))?;
    if replacement.would_lose_objects() {
        if written.missing > 0 {
            let beside = replacement.keep_beside().with_context(cannot_write)?;
            bail!("{name} is unchanged: the incomplete export is in {}", beside.display());
        }
        if written.objects == 0 && !arguments.allow_empty {
            bail!("{name} is unchanged: check the bucket's name, or use --allow-empty");
        }
    }
    replacement.commit().with_context(cannot_write)?;
    Ok(written.exit_code())
}

struct Written {
    objects: u64,
    /// Objects that the nodes refuse to return.
    missing: u64,
}

impl Written {
    fn exit_code(&self) -> ExitCode {
        ExitCode::from(if self.missing == 0 { 0 } else { output::FAILED })
    }
}

async fn write_all(
    client: &Client,
    arguments: &ExportArguments,
    out: impl Write + IsTerminal,
) -> anyhow::Result<Written> {
    let ExportArguments { bucket, concurrency, read, .. } = arguments;
    let (is_terminal, mut out) = (out.is_terminal(), BufWriter::new(out));
    let mut print = |line: String| {
        writeln!(out, "{}", if is_terminal { output::harmless_json(&line) } else { line })
    };
    let patience = read.timeout.unwrap_or(SHORT_PATIENCE);
    let metadata = Metadata::discover(client, read.r, patience).await?;
    let n = metadata.cluster.replication;
    let BucketDetails { settings, policy, version, .. } = metadata.settings(bucket).await?;
    if arguments.settings {
        let saved = SavedSettings::new(settings, policy, n);
        print(serde_json::to_string(&saved)?)?;
    } else if version > 0 {
        output::note(&format!("{bucket} has settings of its own; --settings exports them too"));
    }
    // Fewer replicas than a majority could all be on the stale side of a network partition.
    let r = read.r.unwrap_or(settings.r.max(n.majority()));
    let first_page = NextPage::of(listing(client, bucket, None, Some(r)), patience);
    let options = ReadOptions { r, concurrency: *concurrency, patience };
    // A fallback's old hint must not count towards r.
    let mut reading = Reading::new(client, bucket, first_page, options).strict();
    let (mut progress, mut missing, mut with_own_expiry) = (Progress::new("objects", None), 0, 0);
    while let Some((key, found)) = reading.next().await? {
        match found {
            Found::Object(siblings) => {
                let is_usual = |sibling| follows_expiry(sibling, settings.expiry);
                with_own_expiry += u64::from(!siblings.iter().all(is_usual));
                lines_of(&key, siblings).try_for_each(&mut print)?;
                progress.step();
            }
            Found::Typed(snapshot) => {
                print(typed::write_line(&key, &snapshot))?;
                progress.step();
            }
            Found::Refused(message) => {
                missing += 1;
                progress.problem(&message);
            }
        }
    }
    out.flush()?;
    progress.finish();
    metadata.ensure_same_replication().await?;
    output::note(&format!("{}, {:.0}/s", counted(progress.done(), "object"), progress.rate()));
    if with_own_expiry > 0 {
        output::note(&format!(
            "warning: {} another expiry than the bucket, which an export does not hold; \
             `dynamo backup` saves it",
            counted_as(with_own_expiry, "object has", "objects have")
        ));
    }
    if missing > 0 {
        output::note(&format!(
            "{} missing in the export, see above",
            counted_as(missing, "object is", "objects are")
        ));
    } else if progress.done() == 0 {
        output::note(&format!("the bucket {bucket} is empty"));
    }
    Ok(Written { objects: progress.done(), missing })
}

fn lines_of(key: &Key, mut siblings: Vec<SiblingReply>) -> impl Iterator<Item = String> {
    // Nodes order siblings by their dots, which an import does not preserve.
    siblings.sort_by_key(|sibling| (sibling.value.clone(), sibling.content_type.clone()));
    let several = siblings.len() > 1;
    siblings.into_iter().zip(0..).map(move |(sibling, number)| {
        let value = Value { bytes: sibling.value, content_type: sibling.content_type };
        write_line(&Line { key: key.clone(), value, sibling: several.then_some(number) })
    })
}
