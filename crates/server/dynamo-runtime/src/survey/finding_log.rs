//! Logs each health finding when it begins, changes and ends. The time between checks bounds these lines.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dynamo_overview::Overview;
use dynamo_overview::findings::{Finding, Level};
use dynamo_types::Instant;

/// By kind, so the number of rules bounds the map. `None` before the first check.
type Active = Option<BTreeMap<&'static str, Logged>>;

/// The findings of the latest periodic health check. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct FindingLog(Arc<Mutex<Active>>);

#[derive(Debug)]
struct Logged {
    level: Level,
    title: String,
    began: Instant,
}

impl FindingLog {
    pub(super) fn update(&self, overview: &Overview) {
        let (now, mut guard) = (overview.facts.asked_at, self.lock());
        let mut before = guard.take().unwrap_or_default();
        let active = guard.insert(BTreeMap::new());
        for Finding { kind, level, title, detail, .. } in &overview.findings {
            let old = before.remove(kind);
            if old.as_ref().is_none_or(|old| old.title != *title) {
                let change = if old.is_some() { "changed" } else { "began" };
                // That detail lists keys, and the log has no access control by bucket.
                let detail = (*kind != "values_diverge").then_some(detail);
                tracing::warn!(
                    kind,
                    urgency = level.name(),
                    title,
                    detail,
                    "a health finding {change}"
                );
            }
            let began = old.map_or(now, |old| old.began);
            active.insert(kind, Logged { level: *level, title: title.clone(), began });
        }
        for (kind, Logged { title, began, .. }) in before {
            let seconds = now.saturating_since(began).as_secs();
            tracing::info!(kind, title, seconds, "a health finding ended");
        }
    }

    pub(crate) fn kinds(&self) -> Option<Vec<(&'static str, Level)>> {
        Some(self.lock().as_ref()?.iter().map(|(kind, logged)| (*kind, logged.level)).collect())
    }

    fn lock(&self) -> MutexGuard<'_, Active> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
