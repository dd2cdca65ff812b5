//! Plays the episodes: runs each backup with its fault, then restores it and checks the series.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_testbed::process::{Process, Signal};

use super::STEP_WITHIN;
use super::history::{Item, Span};
use super::plan::{Episode, Revert, Timing};
use super::results::{self, FaultNames};
use super::retention::{KEEP, Retention};
use super::series::Series;
use super::source::Source;
use super::target::Target;
use super::writer::Siblings;
use crate::clock;
use crate::run::Run;
use crate::verdict::Judgement;

/// How many writes precede a normal backup, and how many may overlap it.
const WRITES: usize = 4;
/// How many consecutive runs may fail before the schedule counts as stuck.
const ATTEMPTS_MAX: usize = 3;
/// Shorter than a round trip of the backup, so that a fault hits the intended stage.
const WATCH_EVERY: Duration = Duration::from_millis(5);

/// What happens between two backups, or while one is running.
#[derive(Debug, Clone, Copy)]
enum Action {
    Write,
    ChangeSettings,
    Partition(HostIndex),
    RevertOne(HostIndex),
    RevertAll,
    Kill { lines: usize },
}

impl Action {
    /// None for a kill, which counts only if it ends the backup.
    fn fault(self) -> Option<FaultNames> {
        match self {
            Self::ChangeSettings => Some(results::SETTINGS_CHANGE),
            Self::Partition(_) => Some(results::PARTITION),
            Self::RevertOne(_) => Some(results::REVERT_ONE),
            Self::RevertAll => Some(results::REVERT_ALL),
            Self::Write | Self::Kill { .. } => None,
        }
    }
}

pub(super) struct Schedule<'a> {
    pub(super) source: Source<'a>,
    pub(super) target: Target,
    series: Series,
    retention: Retention,
    /// The successful backups that have not been pruned, by folder.
    successful: BTreeMap<String, Span>,
    random: Stream,
}

impl<'a> Schedule<'a> {
    pub(super) async fn start(run: &'a mut Run) -> Result<Self> {
        Ok(Self {
            random: run.stream("schedule"),
            target: Target::start(&run.options).await?,
            series: Series::create(&run.options)?,
            source: Source::start(run).await?,
            retention: Retention::default(),
            successful: BTreeMap::new(),
        })
    }

    pub(super) async fn play(&mut self, episodes: Vec<Episode>) -> Result<()> {
        for (number, episode) in (1..).zip(episodes) {
            let name = format!("episode {number}, {episode:?}");
            self.note(&name);
            Box::pin(self.play_episode(episode)).await.context(name)?;
        }
        Ok(())
    }

    async fn play_episode(&mut self, episode: Episode) -> Result<()> {
        let nodes = self.source.run.cluster.members();
        let node = *self.random.pick(&nodes);
        self.write().await?;
        match episode {
            Episode::Calm => self.back_up(Action::Write, false).await,
            Episode::NewChain => self.back_up(Action::Write, true).await,
            Episode::Pause => {
                self.source.run.journal.fault(results::PAUSE, "the schedule pauses");
                clock::pass(KEEP).await;
                self.back_up(Action::Write, true).await
            }
            Episode::Settings(timing) => self.back_up_with(Action::ChangeSettings, timing).await,
            Episode::Kill { lines, new_chain } => {
                self.run(Action::Kill { lines }, new_chain).await?;
                self.write().await?;
                self.back_up(Action::Write, false).await
            }
            Episode::Partition(timing) => self.play_partition(node, timing).await,
            Episode::RevertOne(timing) => {
                self.source.snapshot_and_diverge(&[node]).await?;
                self.back_up(Action::Write, false).await?;
                self.write().await?;
                self.back_up_with(Action::RevertOne(node), timing).await?;
                self.source.heal().await
            }
            Episode::RevertAll(revert) => self.play_revert(revert).await,
        }
    }

    async fn play_partition(&mut self, node: HostIndex, timing: Timing) -> Result<()> {
        if timing == Timing::During {
            self.back_up(Action::Partition(node), false).await?;
        } else {
            self.act(Action::Partition(node), None).await?;
            self.write().await?;
            self.back_up_with(Action::ChangeSettings, Timing::Between).await?;
        }
        self.write().await?;
        self.back_up_with(Action::ChangeSettings, Timing::Between).await?;
        self.source.heal().await?;
        self.note("the partition is healed");
        self.back_up(Action::Write, false).await
    }

    async fn play_revert(&mut self, Revert { timing, restart, many_writes }: Revert) -> Result<()> {
        self.source.snapshot_and_diverge(&self.source.run.cluster.members()).await?;
        if restart {
            self.source.restart_all().await?;
            self.write().await?;
        }
        if timing == Timing::During {
            self.back_up(Action::RevertAll, false).await?;
        } else {
            self.back_up(Action::Write, false).await?;
            self.act(Action::RevertAll, None).await?;
        }
        if many_writes {
            self.source.write_many().await?;
        }
        self.back_up(Action::Write, false).await
    }

    async fn write(&mut self) -> Result<()> {
        for _ in 0..WRITES {
            self.source.write_random(Siblings::Add).await?;
        }
        Ok(())
    }

    async fn back_up_with(&mut self, action: Action, timing: Timing) -> Result<()> {
        if timing == Timing::During {
            return self.back_up(action, false).await;
        }
        self.act(action, None).await?;
        self.back_up(Action::Write, false).await
    }

    /// Runs the backup until it succeeds. The action happens during the first attempt.
    async fn back_up(&mut self, mut action: Action, new_chain: bool) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            if Box::pin(self.run(action, new_chain)).await?.success() {
                return Ok(());
            }
            action = Action::Write;
        }
        bail!("{ATTEMPTS_MAX} consecutive backups failed")
    }

    /// Runs `dynamo backup` once, and verifies the series afterwards.
    async fn run(&mut self, action: Action, new_chain: bool) -> Result<ExitStatus> {
        let (clock, earlier) = (self.source.run.clock, self.series.newest_manifest()?);
        let began = clock.elapsed();
        let process = self.series.start_backup(&self.source.run.cluster, new_chain)?;
        let wait = async { anyhow::Ok((process.end_within(STEP_WITHIN).await?, clock.elapsed())) };
        let disturb = async {
            let lines = match action {
                Action::Kill { lines } => lines,
                // By its third line, the backup has saved writes that the revert will undo.
                Action::RevertAll => 3,
                _ => 1 + self.random.index(3),
            };
            while is_running(&process)? {
                let manifest = self.series.newest_manifest()?;
                if manifest != earlier && manifest.lines().count() >= lines {
                    break;
                }
                clock::pass(WATCH_EVERY).await;
            }
            Box::pin(self.act(action, Some(&process))).await
        };
        let ((status, ended), ()) = tokio::try_join!(wait, disturb)?;

        if status.signal() == Some(Signal::SIGKILL as i32) {
            self.source.run.journal.fault(results::KILL, "the backup is killed");
        } else if !status.success() {
            self.judgement().count(results::FAILED, 1);
            self.note(&format!("the backup ended with {status}; {}", process.log_end()));
        }
        Box::pin(self.verify(Span { began, ended }, status.success())).await?;
        Ok(status)
    }

    /// Performs an action. A fault counts as one during a backup only if that backup still runs.
    async fn act(&mut self, action: Action, backup: Option<&Process>) -> Result<()> {
        let backup_runs = || backup.map_or(Ok(false), is_running);
        let timing = if backup_runs()? { Timing::During } else { Timing::Between };
        let source = &mut self.source;
        if let Some(name) = action.fault().map(|names| names[timing as usize]) {
            source.run.journal.fault(name, &format!("{name}: {action:?}"));
        }
        match action {
            Action::Write => {
                for _ in 0..WRITES {
                    if backup_runs()? {
                        source.write_random(Siblings::Avoid).await?;
                    }
                }
                Ok(())
            }
            Action::ChangeSettings => source.change_settings().await,
            Action::Partition(node) => source.partition(node).await,
            Action::RevertOne(node) => source.revert_one(node).await,
            Action::RevertAll => source.revert_all().await,
            Action::Kill { .. } => {
                let backup = backup.expect("a kill is planned only during a backup");
                backup.child().kill().context("cannot kill the backup")
            }
        }
    }

    /// Restores the backup of a successful run, and checks what the run has pruned.
    async fn verify(&mut self, run: Span, is_success: bool) -> Result<()> {
        let finished = self.series.finished(&self.source.run.cluster).await?;
        if is_success {
            let folder = finished.last().filter(|folder| !self.retention.contains(folder));
            let folder = folder.context("the command exited with 0, but finished no backup")?;
            let is_increment = self.series.is_real_increment(folder)?;
            let (took, kind) =
                (run.ended - run.began, if is_increment { "changed" } else { "all" });
            self.note(&format!("backup {folder} saved {kind} keys in {took:.1?}"));
            let concurrent = self.restore(&self.series.directory.clone(), folder, run).await?;
            self.successful.insert(folder.clone(), run);
            self.judgement().count(results::SUCCESSFUL, 1);
            self.judgement().count(results::INCREMENTS, is_increment.into());
            self.judgement().count(results::CONCURRENT, concurrent);
        }

        let removed = self.retention.update(run, &finished);
        self.successful.retain(|folder, _| finished.contains(folder));
        self.judgement().count(results::RETENTION, finished.len() as u64);
        self.judgement().count(results::PRUNED, removed.expired.len() as u64);
        if !removed.too_early.is_empty() {
            let text = format!("{:?} were removed or damaged too early", removed.too_early);
            self.note(&format!("BROKEN: {text}"));
            self.judgement().violation(results::RETENTION, text, "");
        }
        if !removed.expired.is_empty()
            && let Some((folder, span)) = self.successful.first_key_value()
        {
            let (folder, span) = (folder.clone(), *span);
            self.note(&format!("{} backups were pruned", removed.expired.len()));
            self.restore(&self.series.directory.join(&folder), &folder, span).await?;
            self.judgement().count(results::RESTORED_AGAIN, 1);
        }
        Ok(())
    }

    /// Restores the backup that ran during `span`, and compares it with the history. Returns the
    /// number of items that changed during the backup.
    async fn restore(&mut self, path: &Path, folder: &str, span: Span) -> Result<u64> {
        let restored = self.target.restore(path).await;
        let restored = restored.with_context(|| format!("cannot restore backup {folder}"))?;
        let check_of = |item: &Item| match item {
            Item::Settings(_) => results::SETTINGS,
            Item::Object(..) => results::OBJECTS,
        };
        for item in restored.keys() {
            self.judgement().count(check_of(item), 1);
        }
        let comparison = self.source.history.compare(span, &restored);
        if !comparison.wrong.is_empty() {
            let items = Vec::from_iter(comparison.wrong.iter().map(|(item, _)| item.to_string()));
            self.note(&format!("BROKEN: backup {folder} has wrong {}", items.join(", ")));
        }
        for (item, text) in comparison.wrong {
            self.judgement().violation(check_of(&item), format!("backup {folder}, {text}"), "");
        }
        Ok(comparison.concurrent)
    }

    fn judgement(&mut self) -> &mut Judgement {
        &mut self.source.run.judgement
    }

    fn note(&self, what: &str) {
        self.source.run.journal.note(what);
    }
}

fn is_running(process: &Process) -> Result<bool> {
    Ok(process.child().try_wait().context("cannot read the state of the backup")?.is_none())
}
