//! What a series pays for the buckets that it saves in full every time.

use std::time::Duration;

use dynamo_bulk::text::counted;
use indicatif::{HumanBytes, HumanDuration};

use crate::files::plan::CHAIN_LENGTH_MAX;
use crate::files::writer::Saved;

/// The interval of the packaged timer, which is assumed until a series shows its own.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(3600);

/// The buckets with objects whose change feed is off, or forgets changes before the next backup.
pub(super) struct Copies {
    pub(super) buckets: u64,
    /// What they add to one backup.
    pub(super) bytes: u64,
    interval: Duration,
}

impl Copies {
    /// `interval` is the usual time between two backups, if it is known.
    pub(super) fn of(saved: &Saved, interval: Option<Duration>) -> Self {
        let is_too_short = |ms| interval.is_some_and(|it| Duration::from_millis(ms) < it);
        let mut copies =
            Self { buckets: 0, bytes: 0, interval: interval.unwrap_or(DEFAULT_INTERVAL) };
        for (changes_ms, bytes) in &saved.bytes_in_full {
            if changes_ms.is_none_or(is_too_short) {
                copies.buckets += 1;
                copies.bytes += bytes;
            }
        }
        copies
    }

    /// Gives the space that the copies need under these options.
    pub(super) fn warning(&self, keep: Option<Duration>, full_every: Duration) -> Option<String> {
        let Self { buckets, bytes, interval } = *self;
        let backups_in = |time: Duration| {
            u64::try_from(time.as_millis().div_ceil(interval.as_millis().max(1)))
                .unwrap_or(u64::MAX)
        };
        let space = |copies: u64| HumanBytes(bytes.saturating_mul(copies));
        let need = match keep {
            // Pruning removes only whole chains, so up to one more chain stays.
            Some(keep) => {
                let chain = backups_in(full_every).clamp(1, CHAIN_LENGTH_MAX);
                let copies = backups_in(keep).saturating_add(chain);
                format!("--keep will retain up to {copies} copies, which need {}", space(copies))
            }
            None => format!(
                "the copies need {} every 30 days, and without --keep none is removed",
                space(backups_in(30 * 24 * DEFAULT_INTERVAL))
            ),
        };
        (buckets > 0).then(|| {
            format!(
                "warning: every backup saves {} in full, {}; with backups {} apart, {need}; set \
                 `dynamo bucket set BUCKET --changes-seconds` to more than that interval",
                counted(buckets, "bucket"),
                HumanBytes(bytes),
                HumanDuration(interval),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    #[test]
    fn the_warning_gives_the_space_for_buckets_whose_feed_is_off_or_too_short() {
        let mut saved = Saved::default();
        saved.bytes_in_full = vec![(Some(60_000), 1 << 20)];
        assert_eq!(Copies::of(&saved, None).warning(None, DAY), None);
        saved.bytes_in_full.push((None, 1 << 20));
        let warning = |interval, keep| Copies::of(&saved, interval).warning(keep, 7 * DAY).unwrap();
        assert!(warning(None, Some(30 * DAY)).contains("888 copies, which need 888.00 MiB"));
        assert!(warning(Some(DAY), Some(30 * DAY)).contains("37 copies, which need 74.00 MiB"));
        assert!(warning(None, None).contains("720.00 MiB every 30 days"));
    }
}
