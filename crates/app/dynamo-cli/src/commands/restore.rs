//! `restore`.

mod present_keys;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use dynamo_client::{Bucket, BucketSettings, Client, Expiry, Key, Profile, Replication, WallTime};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::bucket;
use super::comparing::same_versions;
use super::retries::{LONG_PATIENCE, ObjectError, RequestError as _, repeat};
use super::writing::{Destination, Outcome};
use crate::arguments::RestoreArguments;
use crate::backup::check::{self, Report, Selection};
use crate::backup::manifest::Entry;
use crate::backup::part::{Objects, SavedObject};
use crate::progress::Progress;
use crate::saved_settings::SavedSettings;
use crate::typed_value::{TypedValue, memory_of};
use crate::{clock, output};
use present_keys::PresentKeys;

/// Bytes of the objects that are written at once, unless one alone is larger. A link of 20 Mbit/s
/// carries them within the timeout of an attempt.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// Steps that are read ahead. One is enough to read and to write at the same time.
const WAITING_STEPS_MAX: usize = 1;

/// What the thread that reads the backup hands over.
enum Step {
    Bucket(Bucket, Option<SavedSettings>),
    Objects(Objects),
}

struct Restore<'a> {
    client: &'a Client,
    arguments: &'a RestoreArguments,
    replication: Replication,
    writes: JoinSet<Ended>,
    in_flight_bytes: usize,
    progress: Progress,
    written: u64,
    unchanged: u64,
    expired: u64,
    refused: u64,
}

/// The bucket that is being restored.
struct Target {
    destination: Arc<Destination>,
    present: PresentKeys,
    /// The expiry to request for a version that never expires. Nodes of earlier releases refuse
    /// `Expiry::Never`, so it is requested only where the bucket's expiry could apply.
    never: Option<Expiry>,
}

struct Ended {
    destination: Arc<Destination>,
    key: Key,
    bytes: usize,
    result: Result<Outcome, ObjectError>,
}

/// `restore --check`.
pub(super) async fn check(arguments: &RestoreArguments) -> anyhow::Result<ExitCode> {
    let report = report(arguments).await?;
    output::line(&report.to_string())?;
    match report.defect() {
        None => Ok(ExitCode::SUCCESS),
        Some(defect) => bail!("{} is not whole: {defect}", arguments.directory.display()),
    }
}

pub(super) async fn restore(
    client: &Client,
    arguments: &RestoreArguments,
) -> anyhow::Result<ExitCode> {
    let name = arguments.directory.display();
    let replication = client.cluster().await?.replication;
    if let Some(w) = arguments.w.filter(|w| *w > replication.get()) {
        bail!("-w is {w}, but the cluster has only {} replicas of a key", replication.get());
    }
    let report = report(arguments).await?;
    let defect = report.defect();
    if let Some(defect) = defect.as_ref().filter(|_| !arguments.salvage) {
        bail!("nothing was restored from {name}: {defect}; --salvage restores what is intact");
    }
    output::note(&format!("restoring {report}"));

    let (steps, waiting) = mpsc::channel(WAITING_STEPS_MAX);
    let (directory, only) = (arguments.directory.clone(), arguments.buckets.clone());
    let skips_damage = defect.is_some();
    let reading =
        tokio::task::spawn_blocking(move || read(&directory, &only, skips_damage, &steps));
    let mut restore = Restore {
        client,
        arguments,
        replication,
        writes: JoinSet::new(),
        in_flight_bytes: 0,
        progress: Progress::new("objects", Some(report.objects)),
        written: 0,
        unchanged: 0,
        expired: 0,
        refused: 0,
    };
    let restored = restore.run(waiting).await;
    let Restore { progress, written, unchanged, expired, refused, .. } = restore;
    progress.finish();
    restored
        .and(reading.await?)
        .map_err(|error| anyhow!("{error:#}; the restore is unfinished, and can be repeated"))?;
    output::note(&format!(
        "{written} objects written, {unchanged} unchanged, {expired} expired, {refused} refused, \
         in {:.1} s: {:.0} objects/s",
        progress.elapsed().as_secs_f64(),
        progress.rate(),
    ));
    if let Some(defect) = defect {
        bail!("only a part of {name} was restored: {defect}");
    }
    if progress.done() != report.objects {
        bail!("{name} has changed during the restore; repeat it");
    }
    Ok(ExitCode::from(if refused == 0 { 0 } else { output::FAILED }))
}

async fn report(arguments: &RestoreArguments) -> anyhow::Result<Report> {
    let (directory, only) = (arguments.directory.clone(), arguments.buckets.clone());
    let checking = tokio::task::spawn_blocking(move || {
        let mut progress = Progress::new("files checked", None);
        let report = check::check(&directory, &only, |damage| {
            if let Some(error) = damage {
                progress.problem(&format!("{error:#}"));
            }
            progress.step();
        });
        progress.finish();
        report
    });
    let report = checking.await?;
    report.with_context(|| format!("cannot use {} as a backup", arguments.directory.display()))
}

/// Reads the backup until its end, or until the restore stops. With `skips_damage`, it leaves out
/// what the check has reported already.
fn read(
    directory: &Path,
    only: &[Bucket],
    skips_damage: bool,
    steps: &mpsc::Sender<Step>,
) -> anyhow::Result<()> {
    let mut entries = Selection::open(directory, only)?;
    loop {
        let step = match entries.next() {
            Ok(Some(Entry::Start(_))) => continue,
            Ok(Some(Entry::Bucket { name, settings })) => {
                Step::Bucket(Bucket::plain_or_typed(name)?, settings)
            }
            Ok(Some(Entry::Part(part))) => match part.objects(directory) {
                Err(_) if skips_damage => continue,
                objects => Step::Objects(objects?),
            },
            Ok(Some(Entry::End { .. }) | None) => return Ok(()),
            Err(_) if skips_damage => return Ok(()),
            Err(error) => return Err(error),
        };
        if steps.blocking_send(step).is_err() {
            return Ok(());
        }
    }
}

impl Restore<'_> {
    async fn run(&mut self, mut steps: mpsc::Receiver<Step>) -> anyhow::Result<()> {
        let mut target = None;
        while let Some(step) = steps.recv().await {
            match step {
                Step::Bucket(bucket, saved) => {
                    let failure = format!("cannot restore the settings of {bucket}");
                    target = Some(self.begin_bucket(bucket, saved).await.context(failure)?);
                }
                Step::Objects(mut objects) => {
                    let target = target.as_mut().context("a part belongs to no bucket")?;
                    while let Some(object) = objects.next()? {
                        self.begin_object(target, object).await?;
                    }
                }
            }
        }
        while let Some(ended) = self.writes.join_next().await {
            self.count(ended?)?;
        }
        Ok(())
    }

    /// Restores the settings first, because they decide whether a put keeps siblings.
    async fn begin_bucket(
        &self,
        bucket: Bucket,
        saved: Option<SavedSettings>,
    ) -> anyhow::Result<Target> {
        let RestoreArguments { keep_settings, w, timeout, .. } = *self.arguments;
        let (client, patience) = (self.client, timeout.unwrap_or(LONG_PATIENCE));
        let before = repeat(patience, || client.bucket_details(&bucket)).await?;
        let settings = match saved {
            _ if keep_settings => before.settings,
            Some(saved) => {
                let fitted = saved.fit(self.replication);
                bucket::restore(client, &before, &fitted, &self.progress).await?;
                fitted.settings
            }
            None if before.version > 0 => {
                bucket::confirmed(client.remove_bucket_settings(&bucket).await)?;
                self.progress.note(&format!("{bucket} now has the default settings, as was saved"));
                BucketSettings::of_profile(Profile::default(), self.replication)
            }
            None => before.settings,
        };
        // A node may apply the earlier expiry for a moment after the settings have changed.
        let may_expire = settings.expiry.or(before.settings.expiry).is_some();
        // An operator who lowers w because nodes are down cannot wait for more replicas in a read.
        let (r, w) = w.map_or((settings.r, settings.w), |w| (settings.r.min(w), w));
        Ok(Target {
            destination: Arc::new(Destination { client: client.clone(), bucket, r, w, patience }),
            present: PresentKeys::default(),
            never: may_expire.then_some(Expiry::Never),
        })
    }

    async fn begin_object(
        &mut self,
        target: &mut Target,
        object: SavedObject,
    ) -> anyhow::Result<()> {
        let typed = target.destination.bucket.is_typed().then(|| {
            object.typed().map(TypedValue::from).context("a part holds a malformed typed value")
        });
        let typed = typed.transpose()?;
        let SavedObject { key, versions: mut saved } = object;
        saved.retain(|(_, expires_at)| expires_at.is_none_or(|moment| moment > clock::wall()));
        if saved.is_empty() {
            self.expired += 1;
            self.progress.step();
            return Ok(());
        }
        let bytes = match &typed {
            Some(value) => memory_of(value.contents()),
            None => saved.iter().map(|(value, _)| value.bytes.len()).sum(),
        };
        while !self.has_room(bytes)
            && let Some(ended) = self.writes.join_next().await
        {
            self.count(ended?)?;
        }
        let destination = Arc::clone(&target.destination);
        let may_exist = target.present.may_hold(&destination, &key).await;
        let may_exist =
            may_exist.with_context(|| format!("cannot list the keys of {}", destination.bucket))?;
        let expiry = |moment: Option<WallTime>| moment.map(Expiry::At).or(target.never);
        let versions = saved.iter().map(|(value, at)| (value.clone(), expiry(*at))).collect();
        self.in_flight_bytes += bytes;
        self.writes.spawn(async move {
            let result = if let Some(value) = typed {
                destination.replace_typed(&key, &value, may_exist).await
            } else if may_exist {
                destination.replace(&key, versions, |found| same_versions(&saved, found)).await
            } else {
                destination.add(&key, versions).await
            };
            Ended { destination, key, bytes, result }
        });
        Ok(())
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.writes.len() < usize::from(self.arguments.concurrency)
            && self.in_flight_bytes + bytes <= IN_FLIGHT_BYTES_MAX
    }

    fn count(&mut self, Ended { destination, key, bytes, result }: Ended) -> anyhow::Result<()> {
        self.in_flight_bytes -= bytes;
        let name = || format!("{}/{}", destination.bucket, output::harmless(key.as_bytes()));
        match result {
            Ok(Outcome::Written) => self.written += 1,
            Ok(Outcome::Unchanged) => self.unchanged += 1,
            Ok(Outcome::Expired) => self.expired += 1,
            // The cluster's limits exclude this object, but the others can be restored.
            Err(error) if error.is_refusal() => {
                self.refused += 1;
                self.progress.problem(&format!("{}: {error}", name()));
            }
            Err(error) => return Err(error).context(format!("cannot write {}", name())),
        }
        self.progress.step();
        Ok(())
    }
}
