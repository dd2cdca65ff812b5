//! What happens to the cluster, and in which order.

use dynamo_checker::random::Stream;

/// One event. The cluster heals after each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Episode {
    /// A new node takes the place of the oldest member.
    Replace(Way),
    /// The node that was just replaced starts again, learns of its removal, stops, and is revoked.
    Return,
    /// The node that was just replaced is revoked, and starts again. It never learns of its removal,
    /// accepts an expiry for the clients' bucket, and keeps running.
    ReturnRevoked,
    Join,
    /// The oldest member leaves.
    Leave,
    /// The newest member stops for an image of its disk, and starts again.
    TakeImage,
    /// A member without an image starts with an empty disk.
    LoseDisk,
    /// The member with the image starts from it.
    SetDiskBack,
}

/// How a member is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// `--join`, and then `--leave`.
    JoinThenLeave,
    /// `--replace` while it runs.
    Running,
    /// `--replace` after SIGKILL.
    Dead,
}

impl Episode {
    /// The name under which a report counts it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Replace(Way::JoinThenLeave) => "replacement by join and leave",
            Self::Replace(Way::Running) => "replacement of a running node",
            Self::Replace(Way::Dead) => "replacement of a dead node",
            Self::Return => "return of a removed node",
            Self::ReturnRevoked => "return of a revoked node",
            Self::Join => "join",
            Self::Leave => "leave",
            Self::TakeImage => "disk image",
            Self::LoseDisk => "lost disk",
            Self::SetDiskBack => "disk set back",
        }
    }
}

/// The episodes of a cluster of three members. Each generation replaces all members, loses one disk,
/// and then sets another back to an image from before that loss.
pub(super) fn plan(generations: usize, random: &mut Stream) -> Vec<Episode> {
    let mut episodes = Vec::new();
    for generation in 0..generations {
        // The disks of every other generation fail in a cluster of four, which has fallbacks.
        let grows = generation % 2 == 0;
        let mut replacements = [
            &[Episode::Replace(if grows { Way::Running } else { Way::JoinThenLeave })][..],
            &[Episode::Replace(Way::Dead), Episode::Return],
            &[Episode::Replace(Way::Dead), Episode::ReturnRevoked],
        ];
        replacements.rotate_left(random.index(3));
        for (place, replacement) in replacements.into_iter().enumerate() {
            episodes.extend(replacement);
            // An early image knows none of the members that its node meets when it starts from it.
            if place == generation % 3 {
                episodes.push(Episode::TakeImage);
            }
        }
        episodes.extend(grows.then_some(Episode::Join));
        episodes.extend([Episode::LoseDisk, Episode::SetDiskBack]);
        episodes.extend((grows && generation + 1 < generations).then_some(Episode::Leave));
    }
    episodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_generation_replaces_all_members_and_sets_a_disk_back_behind_a_refill() {
        for (seed, generations) in (0..6).flat_map(|seed| [(seed, 1), (seed, 3)]) {
            // Members are numbered in the order of their joins.
            let (mut members, mut image, mut refilled) = (0..3, None, false);
            let (mut first_new, mut finished) = (3, 0);
            for episode in plan(generations, &mut Stream::new(seed, "test")) {
                match episode {
                    Episode::Replace(_) => members = members.start + 1..members.end + 1,
                    Episode::Join => members.end += 1,
                    Episode::Leave => members.start += 1,
                    Episode::TakeImage => (image, refilled) = (Some(members.end - 1), false),
                    Episode::LoseDisk => refilled = true,
                    Episode::SetDiskBack => {
                        assert!(refilled && members.contains(&image.take().unwrap()));
                        assert!(members.start >= first_new);
                        (first_new, finished) = (members.end, finished + 1);
                    }
                    Episode::Return | Episode::ReturnRevoked => {}
                }
                assert!((3..=4).contains(&members.len()));
            }
            assert_eq!(finished, generations);
        }
    }
}
