//! Runs commands on a record: on its cached collection if it is one, and else on a fresh decoding.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_datatypes::{
    Applied, Command, DecodeError, Interpreter, NextBytes, NextVersion, Outcome, State, Writer,
};
use dynamo_messages::patches::lone_patchable;
use dynamo_types::WallTime;
use dynamo_versioning::{Content, Record};

use super::{Chain, Chains, Entry, Named};
use crate::collections::CollectionSettings;

/// Outcomes may keep a record of up to this size in memory.
const SHORT_RECORD_BYTES: usize = 4 << 10;

/// The content of a new version, and when it expires.
type Version = (Content, Option<WallTime>);

impl Chains {
    /// Answers commands that only read.
    pub(crate) fn read(
        &mut self,
        key: Named<'_>,
        record: &Record,
        now: WallTime,
        commands: &[Command],
        interpreter: Option<&dyn Interpreter>,
    ) -> Result<Vec<Outcome>, DecodeError> {
        self.forget_unless_patchable(key, record);
        let cached = self.with_chain(key, record, |entry, _, place, bytes| {
            entry.chains[place].run(bytes, |it| it.read(bytes, now, commands, interpreter))
        });
        let decoded = || Ok(State::of_record(record)?.read_with(now, commands, interpreter));
        detached(cached.unwrap_or_else(decoded)?, record)
    }

    /// Runs an update. It makes a version if it changes the value, and `is_wanted` accepts its outcomes.
    pub(in crate::replica) fn update(
        &mut self,
        key: Named<'_>,
        base: &Record,
        mut writer: Writer<'_>,
        commands: &[Command],
        is_wanted: impl Fn(&Applied) -> bool,
    ) -> Result<(Vec<Outcome>, Option<Version>), DecodeError> {
        if let Some(settings) = self.settings.filter(|_| self.are_in_format()) {
            writer.patches_above = settings.patches_above;
        }
        let cached = self.with_chain(key, base, |entry, settings, place, bytes| {
            let (applied, next) = entry.chains[place]
                .run(bytes, |it| it.update(bytes, writer, commands, &is_wanted))?;
            Ok((applied, next.map(|next| entry.version_of(settings, bytes, next, &writer))))
        });
        let (applied, version) = cached.unwrap_or_else(|| {
            let mut state = State::of_record(base)?;
            let applied = state.update(writer, commands);
            let makes_version = applied.has_changed && is_wanted(&applied);
            Ok((applied, makes_version.then(|| state.to_version_of(&writer))))
        })?;
        Ok((detached(applied.outcomes, base)?, version))
    }

    /// Passes on the place of a record's chain and the record's value, if the cache takes that.
    fn with_chain<T>(
        &mut self,
        key: Named<'_>,
        record: &Record,
        run: impl FnOnce(&mut Entry, &CollectionSettings, usize, &Bytes) -> T,
    ) -> Option<T> {
        let (version, bytes) = lone_patchable(&key.1.bucket, record)?;
        self.change(key, |entry, settings| {
            let (place, bytes) = entry.learn(settings, version, bytes);
            run(entry, settings, place, &bytes)
        })
    }
}

impl Entry {
    /// The version that follows `base`. The chain learns its name only once the slot has minted it.
    fn version_of(
        &mut self,
        settings: &CollectionSettings,
        base: &Bytes,
        next: NextVersion,
        writer: &Writer<'_>,
    ) -> Version {
        let bytes = match next.bytes {
            NextBytes::Patch(patch) => self.extend(settings, base, &patch),
            NextBytes::Compacted(bytes, decoded) => {
                self.push(Chain::new(settings, &bytes).with_decoded(decoded));
                bytes
            }
            NextBytes::State(state) => return state.to_version_of(writer),
        };
        (Content::Value { bytes, content_type: next.content_type }, next.expires_at)
    }
}

/// Copies short outcomes of a long record. As its slices they would keep all of it in memory, until the
/// last command of a transaction is answered.
fn detached(outcomes: Vec<Outcome>, record: &Record) -> Result<Vec<Outcome>, DecodeError> {
    let bytes = record.value_bytes();
    if bytes <= SHORT_RECORD_BYTES || outcomes.iter().map(Outcome::size).sum::<usize>() > bytes / 4
    {
        return Ok(outcomes);
    }
    Outcome::decode_all(&Outcome::encode_all(&outcomes))
}
