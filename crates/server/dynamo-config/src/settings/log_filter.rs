//! Parses `log.filter`, so that no mistake in it can silence the log.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The target of the audit log. It does not begin with `dynamo`, so `dynamo=warn` leaves it alone.
pub const AUDIT_TARGET: &str = "audit";

/// Name prefixes of the crates that log. `EnvFilter` takes any unknown word for a crate.
const TARGETS: [&str; 8] =
    [AUDIT_TARGET, "dynamo", "quinn", "rustls", "foca", "hyper", "axum", "tokio"];

/// The modules of `dynamo-node` that released filters may name, each with a place of its code now.
const MOVED: [(&str, &str); 6] = [
    ("dynamo_node", "dynamo_config"),
    ("dynamo_node", "dynamo_runtime"),
    ("dynamo_node", "dynamo_service"),
    ("dynamo_node::http", "dynamo_http"),
    ("dynamo_node::init", "dynamo_init"),
    ("dynamo_node::overview::survey", "dynamo_runtime::survey"),
];

/// Targets that the filter does not name log warnings and errors, unless it has a level for all.
/// The audit log stays on, unless the filter names it or is `off`.
pub fn parse_filter(text: &str) -> Result<EnvFilter, String> {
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
    let audit = format!("{AUDIT_TARGET}=info");
    if !parts.iter().any(|part| part.parse::<LevelFilter>().is_ok_and(|l| l == LevelFilter::OFF)) {
        parts.insert(0, &audit);
    }
    // Of two directives for one target the later wins. So the translations come first, and among
    // them those of the shorter, less specific targets.
    let mut directives: Vec<_> = parts.iter().map(|part| split_target(part)).collect();
    directives.sort_by_key(|(target, _)| target.len());
    let translations = directives.into_iter().flat_map(|(target, rest)| {
        moved_targets(target).map(move |moved| format!("{moved}{rest},"))
    });
    EnvFilter::try_new(translations.collect::<String>() + &parts.join(",")).map_err(|_| refused())
}

fn split_target(directive: &str) -> (&str, &str) {
    directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()))
}

/// The targets in the server's crates that a target in `dynamo-node` stands for. A target matches
/// every module whose path begins with it.
fn moved_targets(target: &str) -> impl Iterator<Item = String> {
    MOVED.iter().filter_map(move |(old, new)| match target.strip_prefix(old) {
        Some(below) => Some(format!("{new}{below}")),
        // A target without `::` names whole crates, and the rows of whole crates cover it.
        None if new.contains("::") && !target.contains("::") => None,
        None => (old.starts_with(target) && !new.starts_with(target)).then(|| (*new).to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    /// The modules, of a few, whose lines of level `debug` pass the filter.
    fn debugged(filter: &str) -> String {
        macro_rules! enabled {
            ($($target:literal),*) => {
                [$(tracing::enabled!(target: $target, Level::DEBUG).then_some($target)),*]
            };
        }
        let subscriber = tracing_subscriber::registry().with(parse_filter(filter).unwrap());
        let enabled = tracing::subscriber::with_default(subscriber, || {
            enabled!(
                "dynamo_node::run",
                "dynamo_config::file_modes",
                "dynamo_service::input",
                "dynamo_runtime::peers",
                "dynamo_runtime::survey",
                "dynamo_http::server",
                "dynamo_transport::dial"
            )
        });
        let modules = enabled.into_iter().filter_map(|target| target?.rsplit(':').next());
        modules.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn targets_in_dynamo_node_match_the_code_in_the_crates_of_the_server() {
        for (filter, expected) in [
            ("info", ""),
            ("debug", "run file_modes input peers survey server dial"),
            ("dynamo_node=debug", "run file_modes input peers survey server"),
            ("dynamo_node", "run file_modes input peers survey server"),
            ("dynamo=debug,dynamo_node=info", "dial"),
            ("dynamo_node::peers=debug", "peers"),
            ("dynamo_node::overview=debug", "survey"),
            ("dynamo_node::http::server=debug", "server"),
            ("dynamo_node::http=debug,dynamo_node=info", "server"),
            ("dynamo_runtime=debug,dynamo_node=info", "peers survey"),
        ] {
            assert_eq!(debugged(filter), expected, "{filter}");
        }
    }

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
            ("", "audit=info,warn"),
            ("OFF", "off"),
            ("level=debug", "level=debug,audit=info,warn"),
            ("dynamo_transport", "dynamo_transport=trace,audit=info,warn"),
            ("error, quinn=debug", "quinn=debug,audit=info,error"),
            ("info,audit=off", "audit=off,info"),
        ] {
            assert_eq!(parse_filter(text).unwrap().to_string(), expected);
        }
    }
}
