//! A bucket's settings as exports and backups hold them, and what they mean in another cluster.

use dynamo_client::{Bucket, BucketDetails, BucketPolicy, BucketSettings, Profile, Replication};
use dynamo_json::SettingsBody;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// The settings of a bucket, with the N that gives r and w their meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Line<SettingsBody>", try_from = "Line<SettingsBody>")]
pub struct SavedSettings {
    settings: BucketSettings,
    policy: BucketPolicy,
    /// `None` in the files of releases up to 0.1.1.
    replication: Option<Replication>,
}

/// Saved settings, adapted to a cluster.
#[derive(Debug)]
pub struct Fitted {
    /// The settings, with r and w translated to the cluster's N.
    pub settings: BucketSettings,
    /// The saved policy, as far as the bucket accepts it.
    pub policy: BucketPolicy,
    /// The N to which r and w now refer.
    pub n: Replication,
    /// Tells the operator that settings have changed, or that r and w may have another meaning.
    pub warning: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<T> {
    settings: T,
    replication: Option<u8>,
}

impl SavedSettings {
    /// `n` is the replication factor of the cluster that the settings come from.
    pub fn new(settings: BucketSettings, policy: BucketPolicy, n: Replication) -> Self {
        Self { settings, policy, replication: Some(n) }
    }

    /// The N of the source cluster. Files of releases up to 0.1.1 do not record it.
    pub fn replication(self) -> Option<Replication> {
        self.replication
    }

    /// Reads a line of an export. Returns `None` if it is not a line of settings.
    pub fn read(line: &[u8]) -> Option<serde_json::Result<Self>> {
        let is_settings =
            line.starts_with(b"{") && serde_json::from_slice::<Line<IgnoredAny>>(line).is_ok();
        is_settings.then(|| serde_json::from_slice(line))
    }

    /// The settings that have the same meaning with `n` replicas. A linearizable bucket takes only
    /// the expiry and the SLA.
    pub fn fit_for(self, bucket: &Bucket, n: Replication) -> Fitted {
        let fitted = self.fit(n);
        if !bucket.is_linearizable() {
            return fitted;
        }
        let defaults = BucketSettings::of_profile(Profile::default(), n);
        let settings = BucketSettings { expiry: self.settings.expiry, ..defaults };
        let mut policy = BucketPolicy::default_for(bucket);
        policy.sla = self.policy.sla;
        let warning = ((settings, policy) != (fitted.settings, fitted.policy))
            .then(|| "a linearizable bucket takes only the saved expiry and SLA".to_owned());
        Fitted { settings, policy, n, warning }
    }

    /// The settings that have the same meaning with `n` replicas.
    fn fit(self, n: Replication) -> Fitted {
        let Self { settings: saved, policy, replication } = self;
        let (r, w) = match replication {
            Some(from) => {
                let BucketSettings { r, w, .. } = saved.translated(from, n);
                (r, w)
            }
            None => (saved.r.min(n.get()), saved.w.min(n.get())),
        };
        let usual = BucketSettings::of_profile(saved.profile, n);
        let (was, now) = (format!("r={} w={}", saved.r, saved.w), format!("r={r} w={w}"));
        let warning = match replication {
            Some(from) if was != now => {
                Some(format!("{was} of N={} become {now} of N={}", from.get(), n.get()))
            }
            None if was != now => Some(format!("{was} become {now}, because N is {}", n.get())),
            None if (r, w) != (usual.r, usual.w) => Some(format!(
                "the file has {was} but does not say for which N; the defaults here are r={} w={}, \
                 and `dynamo bucket set` changes them",
                usual.r, usual.w
            )),
            Some(_) | None => None,
        };
        Fitted { settings: BucketSettings { r, w, ..saved }, policy, n, warning }
    }
}

impl Fitted {
    /// Whether the bucket already has these settings and this policy.
    pub fn is_in_force(&self, bucket: &BucketDetails) -> bool {
        (self.settings, self.policy) == (bucket.settings, bucket.policy)
    }
}

impl From<SavedSettings> for Line<SettingsBody> {
    fn from(SavedSettings { settings, policy, replication }: SavedSettings) -> Self {
        let replication = replication.map(Replication::get);
        Self { settings: SettingsBody::new(settings, policy), replication }
    }
}

impl TryFrom<Line<SettingsBody>> for SavedSettings {
    type Error = anyhow::Error;

    fn try_from(line: Line<SettingsBody>) -> anyhow::Result<Self> {
        let (settings, policy) = line.settings.parse().map_err(anyhow::Error::msg)?;
        let replication = line.replication.map(Replication::new).transpose()?;
        let max = replication.map_or(u8::MAX, Replication::get);
        let is_possible = [settings.r, settings.w].iter().all(|count| (1..=max).contains(count));
        anyhow::ensure!(is_possible, "`r` and `w` must be from 1 to N");
        Ok(Self { settings, policy, replication })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(count: u8) -> Replication {
        Replication::new(count).unwrap()
    }

    fn saved(profile: Profile, r: u8, w: u8, from: u8) -> SavedSettings {
        let settings = BucketSettings { r, w, ..BucketSettings::of_profile(profile, n(from)) };
        SavedSettings::new(settings, BucketPolicy::default(), n(from))
    }

    #[test]
    fn every_translation_is_possible_keeps_defaults_and_overlap_and_reports_changes() {
        let sizes = || (1..=7).flat_map(|from| (1..=7).map(move |to| (from, to)));
        for (profile, (from, to)) in Profile::ALL.iter().flat_map(|p| sizes().map(|s| (*p, s))) {
            for (r, w) in sizes().filter(|(r, w)| *r <= from && *w <= from) {
                let saved = saved(profile, r, w, from);
                let Fitted { settings, warning, .. } = saved.fit(n(to));
                assert!((1..=to).contains(&settings.r) && (1..=to).contains(&settings.w));
                assert!(r + w <= from || settings.r + settings.w > to, "{saved:?} to {to}");
                assert!(from != to || settings == saved.settings);
                assert_eq!(warning.is_some(), settings != saved.settings);
                if saved.settings == BucketSettings::of_profile(profile, n(from)) {
                    assert_eq!(settings, BucketSettings::of_profile(profile, n(to)));
                }
            }
        }
    }

    #[test]
    fn one_a_majority_and_all_stay_what_they_are() {
        for (r, w, from, to, expected) in
            [(1, 3, 3, 5, (1, 5)), (1, 1, 3, 5, (1, 1)), (3, 5, 5, 3, (2, 3)), (1, 2, 2, 5, (1, 5))]
        {
            let fitted = saved(Profile::BusinessLogic, r, w, from).fit(n(to)).settings;
            assert_eq!((fitted.r, fitted.w), expected);
        }
    }

    #[test]
    fn a_released_file_keeps_its_numbers_as_far_as_possible_and_warns() {
        let line = br#"{"settings":{"profile":"business-logic","reconciliation":"siblings","r":2,
            "w":2,"durability":"synced","expiry_ms":null}}"#;
        let saved = SavedSettings::read(line).unwrap().unwrap();
        for (to, count, warns) in [(1, 1, true), (3, 2, false), (5, 2, true)] {
            let Fitted { settings, warning, .. } = saved.fit(n(to));
            assert_eq!((settings.r, settings.w, warning.is_some()), (count, count, warns));
        }
    }

    #[test]
    fn a_line_reads_back_unless_its_quorums_are_impossible() {
        let read = |saved| SavedSettings::read(&serde_json::to_vec(&saved).unwrap()).unwrap();
        let possible = saved(Profile::Timestamp, 1, 3, 3);
        assert_eq!(read(possible).unwrap(), possible);
        assert!(read(saved(Profile::Timestamp, 200, 3, 3)).is_err());
        assert!(SavedSettings::read(br#"{"key":"settings","value":1}"#).is_none());
    }
}
