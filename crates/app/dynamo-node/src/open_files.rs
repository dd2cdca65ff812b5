//! Divides the limit on open files, so that connections never take the files of the database.

use dynamo_config::settings::Settings;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Files for everything else: the database's logs and compactions, health checks, name resolution.
const OTHERS: u32 = 128;

/// Raises the soft limit to the hard one, and lowers the settings to what fits into it.
pub(crate) fn fit(settings: &mut Settings) -> std::io::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let limit = setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_or(soft, |()| hard);
    let available = u32::try_from(limit).unwrap_or(u32::MAX).saturating_sub(OTHERS).max(2);
    let tables = settings.open_tables_max.min(available / 2);
    settings.open_tables_max = tables;
    let connections_max = usize::try_from(available - tables).unwrap_or(usize::MAX);
    let redis = if settings.redis.address.is_some() { settings.redis.connections_max } else { 0 };
    let wanted = settings.http.connections_max + redis;
    if connections_max < wanted {
        tracing::warn!(
            limit,
            connections_max,
            "the limit on open files allows fewer connections than `http.connections_max` and \
             `redis.connections_max`; raise it with `ulimit -n` or LimitNOFILE="
        );
        settings.redis.connections_max = connections_max * redis / wanted;
        settings.http.connections_max = connections_max - settings.redis.connections_max;
    }
    Ok(())
}
