//! `export`.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::process::ExitCode;

use anyhow::Context as _;
use dynamo_client::{Bucket, Client, GetError, Key, Object};
use tokio::task::JoinHandle;

use super::import::PAUSES;
use crate::arguments::ExportArguments;
use crate::ndjson::{Line, Value, write_line};
use crate::output;
use crate::progress::Progress;

/// Bytes of the objects that are read at once: half of what a node lets wait for one client.
const AT_ONCE_BYTES: usize = 16 << 20;
/// Errors that are printed; the others are only counted.
const ERRORS_SHOWN: u64 = 20;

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
    let ExportArguments { bucket, file, concurrency } = arguments;
    let out: Box<dyn Write> = match &file {
        None => Box::new(BufWriter::new(io::stdout().lock())),
        Some(path) => {
            let created = File::create(path);
            let created = created.with_context(|| format!("cannot write {}", path.display()))?;
            Box::new(BufWriter::new(created))
        }
    };
    let mut list = client.list(&bucket);
    let mut export = Export {
        client,
        bucket,
        out,
        progress: Progress::new("objects", None),
        reads: VecDeque::new(),
        typical_bytes: 0,
        missing: 0,
    };
    while let Some(keys) = list.next_page().await? {
        for key in keys {
            while !export.has_room(usize::from(concurrency)) {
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
    let Export { progress, missing, .. } = export;
    output::note(&format!("{} objects, {:.0}/s", progress.done(), progress.rate()));
    if missing > 0 {
        output::note(&format!("{missing} objects are missing in the export, see above"));
        return Ok(ExitCode::from(output::FAILED));
    }
    Ok(ExitCode::SUCCESS)
}

impl Export<'_> {
    fn has_room(&self, concurrency: usize) -> bool {
        let bytes = (self.reads.len() + 1) * self.typical_bytes;
        self.reads.is_empty() || self.reads.len() < concurrency && bytes <= AT_ONCE_BYTES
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
        match object {
            Ok(object) => {
                self.write(&key, object)?;
                self.progress.step();
            }
            // No further attempt would end differently, and the other objects can be exported.
            Err(error @ GetError::Invalid { .. }) => {
                self.missing += 1;
                if self.missing <= ERRORS_SHOWN {
                    self.progress.note(&format!("{}/{key}: {error}", self.bucket));
                }
            }
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}/{key}", self.bucket));
            }
        }
        Ok(())
    }

    fn write(&mut self, key: &Key, object: Object) -> io::Result<()> {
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
