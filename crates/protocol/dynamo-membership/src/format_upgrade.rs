//! When a node begins to use a newer format.
//!
//! All nodes of a cluster store and send one format. Any node raises it by one when:
//!
//! - it has links to all members, and all their programs know the next format, and
//! - the return window has passed since it saw the last member upgraded.
//!
//! Until then, every node can go back to the older program. The node tells the others of the new
//! format, and each uses it before handling anything else.
//!
//! A node that uses a format notes it on its disk and keeps no links to programs that do not know
//! it. So nothing of a new format ever reaches an old program, although no node waits for another.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::{Format, Instant, NodeId};

/// The formats of a node when it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Formats {
    /// The format of its disk, or that of the genesis if the disk is new.
    pub in_use: Format,
    /// The newest format that its program knows.
    pub newest: Format,
}

/// The format that a node uses, and what it knows of the others' programs.
#[derive(Debug, Clone)]
pub struct FormatUpgrade {
    formats: Formats,
    return_window: Duration,
    /// The newest format that both ends of each link know.
    links: BTreeMap<NodeId, Format>,
    /// The members whose programs knew the next format when this node last had a link to them.
    upgraded: BTreeSet<NodeId>,
    /// When this node started, or last knew of a member that is not in `upgraded`.
    quiet_since: Instant,
    /// The formats up to this one have no return window.
    used_before: Format,
}

impl FormatUpgrade {
    /// Starts without links.
    #[must_use]
    pub fn new(now: Instant, formats: Formats, return_window: Duration) -> Self {
        Self {
            formats,
            return_window,
            links: BTreeMap::new(),
            upgraded: BTreeSet::new(),
            quiet_since: now,
            used_before: Format::FIRST,
        }
    }

    /// Skips the return window of the formats up to this one, because the node used it before it lost its
    /// disk. They still need all members.
    pub fn return_to(&mut self, format: Format) {
        self.used_before = format;
    }

    /// The format that this node uses.
    #[must_use]
    pub fn in_use(&self) -> Format {
        self.formats.in_use
    }

    /// The format that this node would use next; `None` if its program knows no newer one.
    #[must_use]
    pub fn next(&self) -> Option<Format> {
        (self.formats.in_use < self.formats.newest).then(|| self.formats.in_use.next())
    }

    /// Whether a link to this node carries messages of a format.
    #[must_use]
    pub fn carries(&self, node: NodeId, format: Format) -> bool {
        self.links.get(&node).is_some_and(|agreed| *agreed >= format)
    }

    /// The nodes whose links carry messages of a format.
    pub fn carriers(&self, format: Format) -> impl Iterator<Item = NodeId> {
        self.links.iter().filter(move |(_, agreed)| **agreed >= format).map(|(node, _)| *node)
    }

    /// There is a new link, whose ends agreed on a format.
    pub fn connected(&mut self, node: NodeId, agreed: Format) {
        self.links.insert(node, agreed);
    }

    /// A link is gone.
    pub fn disconnected(&mut self, node: NodeId) {
        self.links.remove(&node);
    }

    /// The members for which the next format waits: those without a link, and those whose program
    /// does not know that format.
    pub fn awaited(&self, others: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let Some(next) = self.next() else { return Vec::new() };
        others.filter(|member| !self.carries(*member, next)).collect()
    }

    /// How long the next format still waits, even if all members know it.
    #[must_use]
    pub fn remaining_window(&self, now: Instant) -> Duration {
        if self.formats.in_use < self.used_before {
            return Duration::ZERO;
        }
        self.return_window.saturating_sub(now.saturating_since(self.quiet_since))
    }

    /// The next format, if this node may begin to use it. Call this often, because it also notices
    /// old programs. `others` are all members but this node.
    pub fn review(&mut self, now: Instant, others: impl Iterator<Item = NodeId>) -> Option<Format> {
        let next = self.next()?;
        let mut all_know_it = true;
        for member in others {
            if self.carries(member, next) {
                self.upgraded.insert(member);
                continue;
            }
            all_know_it = false;
            if self.links.contains_key(&member) {
                self.upgraded.remove(&member);
            }
            // An absent member may be in the middle of its upgrade. It gets the whole window too.
            if !self.upgraded.contains(&member) {
                self.quiet_since = now;
            }
        }
        (all_know_it && self.remaining_window(now).is_zero()).then_some(next)
    }

    /// Uses a format from now on. Returns the nodes whose programs do not know it: their links must
    /// be closed.
    pub fn raise(&mut self, now: Instant, format: Format) -> Vec<NodeId> {
        self.formats.in_use = self.formats.in_use.max(format.min(self.formats.newest));
        self.quiet_since = now;
        self.upgraded.clear();
        let in_use = self.formats.in_use;
        let old = self.links.iter().filter(|(_, agreed)| **agreed < in_use);
        let old: Vec<NodeId> = old.map(|(node, _)| *node).collect();
        self.links.retain(|_, agreed| *agreed >= in_use);
        old
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_secs(60);
    const SECOND: Format = Format(2);

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    fn upgrade() -> FormatUpgrade {
        let formats = Formats { in_use: Format::FIRST, newest: SECOND };
        FormatUpgrade::new(at(0), formats, WINDOW)
    }

    fn due(upgrade: &mut FormatUpgrade, seconds: u64) -> Option<Format> {
        upgrade.review(at(seconds), [NodeId(1), NodeId(2)].into_iter())
    }

    #[test]
    fn the_format_rises_once_all_members_have_known_it_for_the_window() {
        let mut upgrade = upgrade();
        upgrade.connected(NodeId(1), SECOND);
        upgrade.connected(NodeId(2), SECOND);
        assert_eq!(due(&mut upgrade, 59), None, "the window since the start is not over");
        upgrade.disconnected(NodeId(2));
        assert_eq!(due(&mut upgrade, 100), None, "a member is away");
        upgrade.connected(NodeId(2), SECOND);
        assert_eq!(due(&mut upgrade, 100), Some(SECOND));
        assert_eq!(upgrade.raise(at(100), SECOND), []);
        assert_eq!((upgrade.in_use(), upgrade.next()), (SECOND, None));
        assert_eq!(due(&mut upgrade, 1000), None, "there is no newer format");
    }

    #[test]
    fn a_format_that_was_used_before_waits_only_for_the_members() {
        let formats = Formats { in_use: Format::FIRST, newest: Format(3) };
        let mut upgrade = FormatUpgrade::new(at(0), formats, WINDOW);
        upgrade.return_to(SECOND);
        upgrade.connected(NodeId(1), Format(3));
        assert_eq!(due(&mut upgrade, 1), None);
        upgrade.connected(NodeId(2), Format(3));
        assert_eq!(due(&mut upgrade, 1), Some(SECOND));
        upgrade.raise(at(1), SECOND);
        assert_eq!(due(&mut upgrade, 2), None, "the next format has its window");
    }

    #[test]
    fn an_old_program_begins_the_window_anew() {
        let mut upgrade = upgrade();
        upgrade.connected(NodeId(1), SECOND);
        upgrade.connected(NodeId(2), Format::FIRST);
        assert_eq!(due(&mut upgrade, 1000), None);
        assert_eq!(upgrade.awaited([NodeId(1), NodeId(2)].into_iter()), [NodeId(2)]);
        upgrade.disconnected(NodeId(2));
        upgrade.connected(NodeId(2), SECOND);
        assert_eq!(due(&mut upgrade, 1059), None);
        assert_eq!(due(&mut upgrade, 1060), Some(SECOND));
    }

    #[test]
    fn a_member_that_returns_upgraded_has_the_whole_window_to_go_back() {
        for seen in [&[][..], &[Format::FIRST], &[SECOND, Format::FIRST]] {
            let mut upgrade = upgrade();
            upgrade.connected(NodeId(1), SECOND);
            for format in seen {
                upgrade.connected(NodeId(2), *format);
                assert_eq!(due(&mut upgrade, 1), None);
                upgrade.disconnected(NodeId(2));
            }
            assert_eq!(due(&mut upgrade, 1000), None);
            upgrade.connected(NodeId(2), SECOND);
            assert_eq!(due(&mut upgrade, 1059), None, "seen with {seen:?}");
            assert_eq!(due(&mut upgrade, 1060), Some(SECOND));
        }
    }

    #[test]
    fn a_node_that_hears_of_the_format_uses_it_at_once_and_drops_old_programs() {
        let mut upgrade = upgrade();
        upgrade.connected(NodeId(1), SECOND);
        upgrade.connected(NodeId(2), Format::FIRST);
        assert_eq!(upgrade.raise(at(2), SECOND), [NodeId(2)]);
        assert_eq!(upgrade.carriers(Format::FIRST).collect::<Vec<_>>(), [NodeId(1)]);
        assert_eq!(upgrade.raise(at(3), Format(7)), [], "no program uses what it does not know");
        assert_eq!(upgrade.in_use(), SECOND);
    }
}
