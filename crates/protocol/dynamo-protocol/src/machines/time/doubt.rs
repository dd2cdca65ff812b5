//! Lengthens lifetimes while the cluster's time is uncertain, so that no deadline passes early.

use alloc::borrow::Cow;
use core::time::Duration;

use dynamo_datatypes::Command;
use dynamo_membership::ClusterTime;

/// A round trip makes every reading of a clock uncertain. Up to this much lengthens no lifetime, so
/// that a client sees the time to live that it has set.
pub(crate) const DOUBT_IGNORED_MAX: Duration = Duration::from_millis(250);

/// What lets lifetimes count from the latest time that the cluster may have. After a start, this node may
/// know only a time that is far behind, and new deadlines would pass early (history 46).
pub(crate) fn clock_doubt(time: ClusterTime) -> Duration {
    let doubt = Duration::from_micros(time.latest.0.saturating_sub(time.likely.0));
    if doubt <= DOUBT_IGNORED_MAX { Duration::ZERO } else { doubt }
}

/// The commands with each lifetime longer by the doubt.
pub(crate) fn lengthened(commands: &[Command], doubt: Duration) -> Cow<'_, [Command]> {
    let mut commands = Cow::Borrowed(commands);
    if !doubt.is_zero() {
        commands.to_mut().iter_mut().for_each(|command| command.lengthen(doubt));
    }
    commands
}
