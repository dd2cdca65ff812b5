//! Limits the lines that clients without the permission `admin` can cause in one period.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// Lines for one address and principal, so that a flood from one client hides no other client.
const SOURCE_LINES_MAX: u64 = 100;
/// Lines for all clients: ten a second, or some 200 MB a day. This also bounds the table.
const LINES_MAX: u64 = 600;

#[derive(Debug, Default)]
pub(super) struct Limit {
    sources: BTreeMap<(IpAddr, String), Counts>,
    written: u64,
    /// Lines of the clients that first appeared after [`LINES_MAX`] was reached.
    others_suppressed: u64,
}

#[derive(Debug, Default)]
struct Counts {
    written: u64,
    suppressed: u64,
}

impl Limit {
    /// Counts a line, and says whether it may be written.
    pub(super) fn admits(&mut self, address: IpAddr, principal: &str) -> bool {
        let (source, has_room) = ((address, principal.to_owned()), self.written < LINES_MAX);
        if !has_room && !self.sources.contains_key(&source) {
            self.others_suppressed += 1;
            return false;
        }
        let counts = self.sources.entry(source).or_default();
        if !has_room || counts.written == SOURCE_LINES_MAX {
            counts.suppressed += 1;
            return false;
        }
        counts.written += 1;
        self.written += 1;
        true
    }

    /// The lines that were left out, by source. `None` stands for all sources without any line.
    pub(super) fn suppressed(self) -> impl Iterator<Item = (Option<(IpAddr, String)>, u64)> {
        let known = self.sources.into_iter().map(|(source, c)| (Some(source), c.suppressed));
        known.chain([(None, self.others_suppressed)]).filter(|(_, count)| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_flood_hides_no_other_client_and_every_line_is_written_or_counted() {
        let mut limit = Limit::default();
        let address = |number| IpAddr::from(Ipv4Addr::from_bits(number));
        assert_eq!((0..1000).filter(|_| limit.admits(address(0), "a")).count(), 100);
        assert!(limit.admits(address(0), "b"));
        assert_eq!((1..=9000).filter(|number| limit.admits(address(*number), "a")).count(), 499);
        assert_eq!(limit.sources.len(), 501);
        let suppressed: Vec<_> = limit.suppressed().collect();
        assert_eq!(suppressed, [(Some((address(0), "a".to_owned())), 900), (None, 8501)]);
    }
}
