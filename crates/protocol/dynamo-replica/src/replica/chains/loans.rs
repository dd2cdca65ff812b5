//! Lends a decoded collection to whatever runs commands on it, and takes it back.

use alloc::boxed::Box;

use bytes::Bytes;
use dynamo_datatypes::{Collection, DecodeError, NextBytes, NextVersion, Writer};
use dynamo_messages::VersionName;
use dynamo_messages::patches::lone_patchable;
use dynamo_versioning::{Content, Record};

use super::{Chain, Chains, Named};
use crate::replica::task::Version;

/// A cached version, with its chain's collection. While that is away, the chain counts as not decoded.
#[derive(Debug)]
pub(crate) struct Loan {
    version: VersionName,
    bytes: Bytes,
    decoded: Box<Collection>,
    /// False if the value is too large for the cache.
    has_chain: bool,
}

impl Loan {
    pub(in crate::replica) fn run<T>(
        &mut self,
        commands: impl FnOnce(&mut Collection, &Bytes) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        let result = commands(&mut self.decoded, &self.bytes);
        // Freeing the largest collection takes some 30 ms, so the thread that has decoded it does that too.
        if result.is_err() || !self.has_chain {
            *self.decoded = Collection::default();
        }
        result
    }
}

impl Chains {
    /// The collection of a record's value, if the cache is on and that value is patchable.
    pub(crate) fn lend(&mut self, key: Named<'_>, record: &Record) -> Option<Loan> {
        let Some((version, bytes)) = lone_patchable(&key.1.bucket, record) else {
            self.forget_unless_patchable(key, record);
            return None;
        };
        if self.is_too_small_for(bytes.len()) {
            let (bytes, decoded) = (bytes.clone(), Box::default());
            return Some(Loan { version, bytes, decoded, has_chain: false });
        }
        // Moving the collection out avoids a copy. Until it returns, other commands on this key
        // find no decoded collection and queue behind the borrower.
        self.change(key, |entry, settings| {
            let (place, bytes) = entry.learn(settings, version, bytes);
            Loan { version, bytes, decoded: entry.chains[place].take_decoded(), has_chain: true }
        })
    }

    /// Returns the collection to its chain, which is made again if it was evicted meanwhile.
    pub(crate) fn take_back(&mut self, key: Named<'_>, loan: &mut Option<Loan>) {
        let Some(Loan { version, bytes, decoded, has_chain: true }) = loan.take() else { return };
        self.change(key, |entry, settings| {
            let (place, _) = entry.learn(settings, version, &bytes);
            entry.chains[place].put_decoded(decoded);
        });
    }

    /// The version that follows the one of `base`. Its chain learns its name only once the slot has minted it.
    pub(in crate::replica) fn version_after(
        &mut self,
        key: Named<'_>,
        base: &Record,
        next: NextVersion,
        writer: &Writer<'_>,
    ) -> Version {
        let (version, base) = lone_patchable(&key.1.bucket, base).expect("the version was lent");
        let made = self.change(key, |entry, settings| {
            let bytes = match next.bytes {
                NextBytes::Patch(patch) => {
                    let (_, base) = entry.learn(settings, version, base);
                    entry.extend(settings, &base, &patch)
                }
                NextBytes::Compacted(bytes, decoded) => {
                    entry.push(Chain::new(settings, &bytes)).put_decoded(decoded);
                    bytes
                }
                NextBytes::State(state) => return state.to_version_of(writer),
            };
            (Content::Value { bytes, content_type: next.content_type }, next.expires_at)
        });
        made.expect("a cache that lends is on")
    }

    /// Above which size an update makes patchable bytes.
    pub(in crate::replica) fn patches_above(&self) -> usize {
        self.settings.filter(|_| self.are_in_format()).map_or(usize::MAX, |it| it.patches_above)
    }
}
