//! The episodes of a run. The seed decides their order.

use dynamo_checker::random::Stream;

/// How many backups must exit with 0. Killed runs are additional.
pub(super) const BACKUPS: u64 = 50;
/// A new chain starts after this many episodes, so that retention has chains to remove.
const EPISODES_PER_CHAIN: usize = 5;

/// When a fault occurs, relative to the backup runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    Between,
    During,
}

/// One fault with the backups around it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Episode {
    Calm,
    NewChain,
    /// The schedule pauses for longer than the retention, and then starts a new chain.
    Pause,
    Settings(Timing),
    /// A run is killed once its manifest has this many lines, and the next run resumes it.
    Kill {
        lines: usize,
        new_chain: bool,
    },
    /// One node loses contact with its peers for two backups. Clients still reach it.
    Partition(Timing),
    /// One node is reverted to a snapshot of its live volume.
    RevertOne(Timing),
    RevertAll(Revert),
}

/// How all nodes are reverted to snapshots of their live volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Revert {
    pub(super) timing: Timing,
    /// Whether the nodes restart between the snapshot and the revert.
    pub(super) restart: bool,
    /// Whether more writes follow the revert than it has lost. The change logs then grow past the
    /// position of the backup's cursor again.
    pub(super) many_writes: bool,
}

pub(super) fn draw(seed: u64) -> Vec<Episode> {
    use Timing::{Between, During};
    let mut pool = vec![Episode::Calm; 5];
    pool.push(Episode::Pause);
    pool.extend((1..=6).map(|lines| Episode::Kill { lines, new_chain: lines == 3 }));
    for timing in [Between, During] {
        pool.extend([Episode::Settings(timing); 3]);
        pool.extend([Episode::Partition(timing); 2]);
        pool.push(Episode::RevertOne(timing));
    }
    let reverts = [
        (Between, false, false),
        (Between, false, true),
        (Between, true, false),
        (Between, true, true),
        (During, false, false),
    ];
    pool.extend(reverts.map(|(timing, restart, many_writes)| {
        Episode::RevertAll(Revert { timing, restart, many_writes })
    }));

    let mut random = Stream::new(seed, "episodes");
    let mut episodes = Vec::new();
    for index in 0..pool.len() {
        if index % EPISODES_PER_CHAIN == 0 {
            episodes.push(Episode::NewChain);
        }
        episodes.push(pool.swap_remove(random.index(pool.len())));
    }
    episodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_change_the_order_but_every_plan_has_fifty_backups() {
        let backups = |episode: Episode| match episode {
            Episode::Partition(_) => 3,
            Episode::RevertOne(_) | Episode::RevertAll(_) => 2,
            _ => 1,
        };
        for seed in 1..=10 {
            assert_eq!(draw(seed).into_iter().map(backups).sum::<u64>(), BACKUPS);
            assert_ne!(draw(seed), draw(seed + 1));
        }
    }
}
