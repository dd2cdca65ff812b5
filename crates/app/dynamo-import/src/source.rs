//! Where the objects of `import` and `verify` come from.
//!
//! A file of another store is read twice. The first pass only checks it, so that a mistake in the
//! file or in `--key` leaves the bucket as it was.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read, Seek as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use dynamo_bulk::reporter;
use dynamo_bulk::text::{counted, harmless};
use dynamo_client::Bucket;
use dynamo_types::limits::REDIS_DATABASES;

use crate::import_file::formats::{Dialect, Format, Reader};
use crate::import_file::{self, Entry, Object};
use crate::options::{Origin, SourceOptions};
use crate::redis_source::{RedisSource, RedisUrl};

/// Keys that the check remembers to find repetitions, at about 50 bytes each.
const KEYS_REMEMBERED_MAX: usize = 1_000_000;
/// Unusable records after which the check stops: enough to show a pattern.
const PROBLEMS_MAX: usize = 10;

/// An opened source of objects.
#[derive(Debug)]
pub struct Source {
    /// The file or the database, for messages.
    name: String,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// The format of `dynamo export`, from a file or else from stdin.
    Export(Option<(File, PathBuf)>),
    /// A file of another format that passed the check.
    Checked { file: File, reader: Reader, objects: u64 },
    /// A database of a running server.
    Redis(Box<RedisSource>),
}

impl Source {
    /// Opens a file, stdin for `-`, or a server. Reads all of a file of another format, and reports its
    /// warnings. Also returns the bucket.
    ///
    /// # Errors
    /// The source cannot be read, the options do not fit it, or the check finds a problem.
    pub async fn open(options: SourceOptions) -> anyhow::Result<(Bucket, Self)> {
        let SourceOptions { bucket, file, from, key, dialect } = options;
        let is_table = matches!(from, Some(Origin::File(Format::Csv)));
        ensure!(
            is_table || dialect == Dialect::default(),
            "the options for tables need --from csv"
        );
        let reader = match from {
            Some(Origin::Redis(url)) => {
                ensure!(file.is_none() && key.is_empty(), "a server needs no file and no --key");
                return Self::connect(url, bucket).await;
            }
            Some(Origin::File(format)) => Some(Reader::new(format, key)?.with_dialect(dialect)),
            None => None,
        };
        let (bucket, path) = bucket.zip(file).context("name the bucket and the file")?;
        let reader = reader.map(|reader| reader.for_bucket(&bucket));
        let Ok(path) = dynamo_text::local_path_or_stream(path) else {
            bail!(
                "cannot read a URL as a file; pipe the file in and name `-`, or put --from before \
                 the URL of a Redis server"
            );
        };
        let name = path.display().to_string();
        let kind = tokio::task::spawn_blocking(move || Kind::open(&path, reader)).await??;
        Ok((bucket, Self { name, kind }))
    }

    async fn connect(url: RedisUrl, bucket: Option<Bucket>) -> anyhow::Result<(Bucket, Self)> {
        let (name, is_named) = (url.name()?, bucket.is_some());
        let bucket = bucket.map_or_else(|| url.bucket(), Ok)?;
        if !is_named && !(0..REDIS_DATABASES).any(|number| Bucket::redis(number) == bucket) {
            reporter::note(&format!(
                "warning: Redis clients cannot select {bucket}, because Dynamo has {REDIS_DATABASES} \
                 databases; name a bucket such as @redis-1"
            ));
        }
        ensure!(bucket.is_typed(), "the values of Redis need a typed bucket, such as @{bucket}");
        let source = tokio::task::spawn_blocking(move || RedisSource::open(&url)).await?;
        let source = source.with_context(|| format!("cannot use {name}"))?;
        reporter::note(&format!(
            "reading {} of {name} for {bucket}",
            counted(source.count(), "key")
        ));
        Ok((bucket, Self { name, kind: Kind::Redis(Box::new(source)) }))
    }

    /// The file or the database, for messages.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What messages call one record of the source.
    #[must_use]
    pub fn unit(&self) -> &'static str {
        if matches!(self.kind, Kind::Redis(_)) { "key" } else { "line" }
    }

    /// About how many objects there are, if that is known.
    #[must_use]
    pub fn count(&self) -> Option<u64> {
        match &self.kind {
            Kind::Export(file) => count_lines(&file.as_ref()?.1),
            Kind::Checked { objects, .. } => Some(*objects),
            Kind::Redis(source) => Some(source.count()),
        }
    }

    /// Passes each entry to `take`. Blocks the thread.
    ///
    /// # Errors
    /// The rest of the source cannot be read, or `take` fails.
    pub fn read(
        &mut self,
        mut take: impl FnMut(Entry) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        match &mut self.kind {
            Kind::Export(Some((file, _))) => import_file::read(file, take),
            Kind::Export(None) => import_file::read(io::stdin(), take),
            Kind::Checked { file, reader, .. } => reader.read(file, take).map(drop),
            Kind::Redis(source) => source.read(&mut take),
        }
        .with_context(|| format!("cannot use {}", self.name))
    }

    /// Whether the source may change while it is read.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.kind, Kind::Redis(_))
    }

    /// The Redis server, if the source is one.
    pub(crate) fn into_server(self) -> Option<Box<RedisSource>> {
        if let Kind::Redis(server) = self.kind { Some(server) } else { None }
    }
}

impl Kind {
    fn open(path: &Path, reader: Option<Reader>) -> anyhow::Result<Self> {
        let name = path.display();
        ensure!(
            !path.is_dir(),
            "{name} is a directory; pipe its files in with `cat`, and name `-`"
        );
        let file = (path != Path::new("-")).then(|| File::open(path)).transpose();
        let file = file.with_context(|| format!("cannot read {name}"))?;
        let Some(reader) = reader else {
            return Ok(Self::Export(file.map(|file| (file, path.to_owned()))));
        };
        let mut file = match file {
            Some(file) if file.metadata()?.is_file() => file,
            Some(pipe) => spool(pipe)?,
            None => spool(io::stdin())?,
        };
        let objects = check(&reader, &file)
            .with_context(|| format!("cannot use {name}, so nothing was changed"))?;
        file.rewind()?;
        Ok(Self::Checked { file, reader, objects })
    }
}

/// Copies a pipe, which can be read only once, into a file that vanishes with the process.
fn spool(mut pipe: impl Read) -> anyhow::Result<File> {
    let copied = tempfile::tempfile().and_then(|mut file| {
        io::copy(&mut pipe, &mut file)?;
        file.rewind()?;
        Ok(file)
    });
    copied.with_context(|| {
        let directory = std::env::temp_dir();
        format!("cannot copy the input to {}; name a file, or set TMPDIR", directory.display())
    })
}

/// Reads a whole file, and returns the number of its objects if all records are usable.
fn check(reader: &Reader, file: &File) -> anyhow::Result<u64> {
    let (mut objects, mut problems, mut keys) = (0, Vec::new(), SeenKeys::default());
    let read = reader.read(file, |entry| {
        match entry {
            Entry::Object(object) => {
                objects += 1;
                problems.extend(keys.conflict(&object));
            }
            Entry::Bad(problem) => problems.push(problem),
            Entry::Settings(_) | Entry::Typed(_) | Entry::Skipped { .. } => {}
        }
        ensure!(problems.len() < PROBLEMS_MAX, "the check stopped after {PROBLEMS_MAX} problems");
        Ok(())
    });
    match read {
        Ok(warnings) if problems.is_empty() => {
            warnings.iter().for_each(|warning| reporter::note(&format!("warning: {warning}")));
            return Ok(objects);
        }
        Ok(_) => {}
        Err(error) => problems.push(format!("{error:#}")),
    }
    if objects == 0 {
        // The format or the key is wrong, so every record has the same problem.
        problems.truncate(1);
    }
    bail!("{}", problems.iter().map(harmless).collect::<Vec<_>>().join("\n"))
}

/// The first line and the hash of the value, by the hash of each key.
#[derive(Default)]
struct SeenKeys {
    hasher: RandomState,
    seen: BTreeMap<u64, (u64, u64)>,
}

impl SeenKeys {
    /// The problem, if an earlier record has the object's key and another value.
    fn conflict(&mut self, object: &Object) -> Option<String> {
        let Object { line, key, values } = object;
        let (key_hash, value) = (self.hasher.hash_one(key), self.hasher.hash_one(&values[0].bytes));
        if let Some((first, first_value)) = self.seen.get(&key_hash) {
            return (*first_value != value).then(|| {
                format!(
                    "line {line}: the key `{key}` has another value in line {first}; remove one of \
                     them, or repeat --key for each field of a compound key"
                )
            });
        }
        if self.seen.len() < KEYS_REMEMBERED_MAX {
            self.seen.insert(key_hash, (*line, value));
        }
        None
    }
}

/// Counts the lines of a file, or returns `None` if it is compressed or not a regular file.
fn count_lines(path: &Path) -> Option<u64> {
    // Opening and closing a named pipe would end its writer.
    let mut file = path.is_file().then(|| File::open(path))?.ok()?;
    let (mut count, mut buffer) = (0u64, vec![0; 1 << 16]);
    loop {
        let read = file.read(&mut buffer).ok()?;
        if read == 0 {
            return Some(count);
        }
        if count == 0 && buffer.starts_with(import_file::GZIP_SIGNATURE) {
            return None;
        }
        let ends = buffer[..read].iter().filter(|byte| **byte == b'\n').count();
        count += u64::try_from(ends).ok()?;
    }
}
