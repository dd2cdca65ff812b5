//! The PHP libraries, which come from Debian, and the checks of the programs that use them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::setup::toolchain::{Need, find_program, provide};
use crate::workspace::{must_succeed, output_of};

pub(super) const CLIENTS: &str = "php-clients.php";
pub(super) const LOCKS: &str = "php-locks.php";
const FILES: [&str; 3] = [CLIENTS, LOCKS, "php-shared.php"];
const STANDARD: &str = "--standard=phpcs.xml";

pub(super) const NEEDS: [Need; 8] = [
    need("PHP 8.1 or newer", "php-cli", || holds("PHP_VERSION_ID >= 80100")),
    need("phpredis", "php-redis", || holds("extension_loaded('redis')")),
    need("Laravel's cache", "php-illuminate-cache", || has("Illuminate/Cache")),
    need("Laravel's Redis", "php-illuminate-redis", || has("Illuminate/Redis")),
    need("Symfony's cache", "php-symfony-cache", || has("Symfony/Component/Cache")),
    need("Symfony's lock", "php-symfony-lock", || has("Symfony/Component/Lock")),
    need("Symfony's limiter", "php-symfony-rate-limiter", || has("Symfony/Component/RateLimiter")),
    need("PHP_CodeSniffer", "php-codesniffer", || find_program("phpcs").is_some()),
];

const fn need(name: &'static str, debian_package: &'static str, is_there: fn() -> bool) -> Need {
    Need { name, why: "for the clients in PHP", debian_package, is_there }
}

fn holds(condition: &str) -> bool {
    output_of(Command::new("php").args(["-r", &format!("exit({condition} ? 0 : 1);")])).is_ok()
}

fn has(library: &str) -> bool {
    holds(&format!("stream_resolve_include_path('{library}/autoload.php')"))
}

/// Installs the libraries, and checks the syntax and style of the programs in `sources`.
pub(super) fn check(sources: &Path, fix: bool) -> Result<()> {
    provide(&NEEDS)?;
    for file in FILES {
        must_succeed(Command::new("php").args(["-l", file]).current_dir(sources))?;
    }
    if fix {
        // It also fails after a successful repair, so the check below decides.
        let mut repair = Command::new("phpcbf");
        repair.arg(STANDARD).args(FILES).current_dir(sources);
        repair.status().context("cannot start phpcbf")?;
    }
    must_succeed(Command::new("phpcs").arg(STANDARD).args(FILES).current_dir(sources))
        .context("`cargo xtask clients --fix` repairs the format")
}
