//! The findings of the periodic health check.

use dynamo_overview::findings::Level;

use super::text::TextFormat;

/// Writes no samples before the first check, when `findings` is `None`.
pub(super) fn render(page: &mut TextFormat, findings: Option<&[(&str, Level)]>) {
    let findings = match findings {
        Some([]) => &[("healthy", Level::Ok)],
        other => other.unwrap_or_default(),
    };
    let name = "dynamo_health_finding";
    page.head(name, "gauge", "1 while this node's health check of the cluster has this finding.");
    for (kind, level) in findings {
        page.sample(name, &[("kind", kind), ("level", level.name())], 1);
    }
    let name = "dynamo_health_level";
    let help = "The cluster's health as this node sees it: 0 is ok, 1 is look, and 2 is act.";
    page.head(name, "gauge", help);
    if let Some(worst) = findings.iter().map(|(_, level)| *level as u8).max() {
        page.sample(name, &[], worst);
    }
}
