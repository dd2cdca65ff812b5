//! `export`.

use std::collections::VecDeque;
use std::io::{self, BufWriter, Write};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use dynamo_client::{Bucket, Client, GetError, Key, Object};
use dynamo_json::SettingsBody;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;

use super::import::PAUSES;
use crate::arguments::ExportArguments;
use crate::ndjson::{Line, SettingsLine, Value, write_line};
use crate::progress::Progress;
use crate::{export_file, output};

/// Bytes of the objects that are read at once: half of what a node lets wait for one client.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

struct Export<'a> {
    client: &'a Client,
    bucket: Bucket,
    out: Box<dyn Write>,
    progress: Progress,
    /// Reads in progress, in the order of the listing, so that equal buckets give equal files.
    reads: VecDeque<(Key, JoinHandle<Result<Object, GetError>>)>,
    /// A guess of the next object's size: that of the last one, but at least half of the last guess.
    typical_bytes: usize,
    /// Objects that the nodes refuse to return.
    missing: u64,
}

pub(super) async fn export(
    client: &Client,
    arguments: ExportArguments,
) -> anyhow::Result<ExitCode> {
    let Some(path) = arguments.file.as_deref().filter(|path| *path != "-") else {
        return Ok(write_all(client, &arguments, io::stdout()).await?.exit_code());
    };
    let name = path.display();
    let cannot_write = || format!("cannot write {name}");
    let (file, replacement) = export_file::create(path).with_context(cannot_write)?;
    let Some(replacement) = replacement else {
        return Ok(write_all(client, &arguments, file).await?.exit_code());
    };
    // These signals would end the process before it has removed its partial file.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let written = tokio::select! {
        written = write_all(client, &arguments, file) => written,
        _ = interrupt.recv() => bail!("{name} is unchanged: the export was interrupted"),
        _ = terminate.recv() => bail!("{name} is unchanged: the export was terminated"),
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
    out: impl Write + 'static,
) -> anyhow::Result<Written> {
    let bucket = arguments.bucket.clone();
    let mut out = Box::new(BufWriter::new(out));
    let info = client.bucket(&bucket).await?;
    if arguments.settings {
        let line = SettingsLine { settings: SettingsBody::from(info.settings) };
        writeln!(out, "{}", serde_json::to_string(&line)?)?;
    } else if info.version > 0 {
        output::note(&format!("{bucket} has settings of its own; --settings exports them too"));
    }
    let mut list = client.list(&bucket);
    let mut export = Export {
        client,
        bucket,
        out,
        progress: Progress::new("objects", None),
        reads: VecDeque::new(),
        // Begin with one read at a time: the objects may be large.
        typical_bytes: IN_FLIGHT_BYTES_MAX,
        missing: 0,
    };
    while let Some(keys) = list.next_page().await.context("cannot list the keys")? {
        for key in keys {
            while !export.has_room(usize::from(arguments.concurrency)) {
                export.finish_first().await?;
            }
            export.begin(key);
        }
    }
    while !export.reads.is_empty() {
        export.finish_first().await?;
    }
    export.out.flush()?;
    export.progress.finish();
    let Export { bucket, progress, missing, .. } = export;
    output::note(&format!("{} objects, {:.0}/s", progress.done(), progress.rate()));
    if missing > 0 {
        output::note(&format!("{missing} objects are missing in the export, see above"));
    } else if progress.done() == 0 {
        output::note(&format!("the bucket {bucket} is empty"));
    }
    Ok(Written { objects: progress.done(), missing })
}

impl Export<'_> {
    fn has_room(&self, concurrency: usize) -> bool {
        let bytes = (self.reads.len() + 1) * self.typical_bytes;
        self.reads.is_empty() || self.reads.len() < concurrency && bytes <= IN_FLIGHT_BYTES_MAX
    }

    fn begin(&mut self, key: Key) {
        let get = self.client.get(&self.bucket, &key);
        self.reads.push_back((key, tokio::spawn(get.send())));
    }

    /// Waits for the oldest read, and writes its object.
    async fn finish_first(&mut self) -> anyhow::Result<()> {
        let Some((key, read)) = self.reads.pop_front() else { return Ok(()) };
        let mut object = read.await?;
        // The first large objects after many small ones may be more than the nodes send at once.
        // Read such an object again by itself.
        for pause in PAUSES {
            if !matches!(object, Err(GetError::Overloaded { .. } | GetError::TimedOut)) {
                break;
            }
            tokio::time::sleep(pause).await;
            object = self.client.get(&self.bucket, &key).await;
        }
        let name = || format!("{}/{}", self.bucket, output::harmless(key.as_bytes()));
        match object {
            // The key was deleted or has expired since the listing.
            Ok(object) if object.siblings.is_empty() => {}
            Ok(object) => {
                self.write(&key, object)?;
                self.progress.step();
            }
            // No further attempt would end differently, and the other objects can be exported.
            Err(error @ GetError::Invalid { .. }) => {
                self.missing += 1;
                self.progress.problem(&format!("{}: {error}", name()));
            }
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", name()));
            }
        }
        Ok(())
    }

    fn write(&mut self, key: &Key, mut object: Object) -> io::Result<()> {
        // Nodes order siblings by their dots, which an import does not preserve.
        object
            .siblings
            .sort_by_key(|sibling| (sibling.value.clone(), sibling.content_type.clone()));
        let several = object.siblings.len() > 1;
        let bytes = object.siblings.iter().map(|sibling| sibling.value.len()).sum();
        self.typical_bytes = (self.typical_bytes / 2).max(bytes);
        for (sibling, number) in object.siblings.into_iter().zip(0..) {
            let value = Value { bytes: sibling.value, content_type: sibling.content_type };
            let line = Line { key: key.clone(), value, sibling: several.then_some(number) };
            writeln!(self.out, "{}", write_line(&line))?;
        }
        Ok(())
    }
}
