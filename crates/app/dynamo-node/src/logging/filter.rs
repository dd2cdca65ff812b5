//! Parses `log.filter`, so that no mistake in it can silence the log.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// Name prefixes of the crates that log. `EnvFilter` takes any unknown word for a crate.
const TARGETS: [&str; 7] = ["dynamo", "quinn", "rustls", "foca", "hyper", "axum", "tokio"];

/// Targets that the filter does not name log warnings and errors, unless it has a level for all.
pub(crate) fn parse_filter(text: &str) -> Result<EnvFilter, String> {
    let refused = || {
        format!(
            "`{text}` is not a log filter; use off, error, warn, info, debug or trace, or add \
             targets as in info,dynamo_transport=debug"
        )
    };
    let is_level = |part: &&str| part.parse::<LevelFilter>().is_ok();
    let names_target = |part: &&str| {
        part.contains(['=', '[', ']']) || TARGETS.iter().any(|target| part.starts_with(target))
    };
    let mut parts: Vec<_> = text.split(',').map(str::trim).filter(|p| !p.is_empty()).collect();
    if !parts.iter().all(|part| is_level(part) || names_target(part)) {
        return Err(refused());
    }
    if !parts.iter().any(is_level) {
        parts.push("warn");
    }
    EnvFilter::try_new(parts.join(",")).map_err(|_| refused())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_level_is_refused_with_the_valid_ones() {
        for text in ["verbose", "warning", "info,all", "info debug", "dynamo_node=loud"] {
            let refused = parse_filter(text).unwrap_err();
            assert!(refused.contains("off, error, warn, info, debug or trace"), "{refused}");
        }
    }

    #[test]
    fn only_a_level_for_all_targets_hides_warnings() {
        for (text, expected) in [
            ("", "warn"),
            ("OFF", "off"),
            ("level=debug", "level=debug,warn"),
            ("dynamo_node", "dynamo_node=trace,warn"),
            ("error, quinn=debug", "quinn=debug,error"),
        ] {
            assert_eq!(parse_filter(text).unwrap().to_string(), expected);
        }
    }
}
