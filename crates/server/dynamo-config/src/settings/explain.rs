//! The list of settings for people: plain text and the documentation page.

use std::fmt::Write as _;

use super::SETTINGS;

const WRITTEN: &str = "writing to a string does not fail";

/// All settings with unit, default, variable and reason, for a terminal.
#[must_use]
pub fn explain_text() -> String {
    let mut text = String::new();
    for setting in SETTINGS {
        let (key, kind, default) = (setting.key, setting.kind.name(), setting.default);
        let variable = setting.variable();
        writeln!(text, "{key} = {default:?}  ({kind}; {variable})").expect(WRITTEN);
        writeln!(text, "    {}\n", setting.reason).expect(WRITTEN);
    }
    text.push_str("http.tokens = []  (array of tables; only in the file)\n");
    writeln!(text, "    {TOKENS}").expect(WRITTEN);
    text
}

/// The text of `docs/operate/configuration.md`. A test compares it with the file.
#[must_use]
pub fn explain_markdown() -> String {
    let mut page = String::from(HEAD);
    let mut current = "";
    for setting in SETTINGS {
        let heading = heading(setting.key);
        if heading != current {
            current = heading;
            writeln!(page, "\n### {heading}\n\n{COLUMNS}").expect(WRITTEN);
        }
        let default = match setting.default {
            "" => "none".to_owned(),
            default => format!("`{default}`"),
        };
        let (key, kind, reason) = (setting.key, setting.kind.name(), setting.reason);
        writeln!(page, "| `{key}` | {kind} | {default} | {reason} |").expect(WRITTEN);
    }
    page.push_str(TAIL);
    page
}

/// The heading under which the page lists a setting.
fn heading(key: &'static str) -> &'static str {
    match key.split_once('.') {
        None => "Files, address and threads",
        Some(("advertise" | "join", _)) => "What the node tells the cluster",
        Some(("http", _)) => "HTTP",
        Some(("redis", _)) => "Redis",
        Some(("quic" | "native", _)) => "QUIC",
        Some(("storage", _)) => "Storage",
        Some(("repair", _)) => "Repair",
        Some(("log", _)) => "Log",
        Some(("limits", _)) => "Limits",
        Some(("writes", _)) => "Writes",
        Some(("timing", _)) => "Timing",
        Some((table, _)) => table,
    }
}

const COLUMNS: &str = "| key | form | default | meaning, and the reason for the default |
|---|---|---|---|";

const TOKENS: &str = "Who may use HTTP: each entry has `principal` (a name for the log), `token` \
or `token_file`, and `permissions`, some of \"read\", \"write\", \"admin\", \"monitor\", \"script\". \
`buckets` limits it to some buckets.";

const HEAD: &str = r#"# Configure a node

A node reads its settings from `/etc/dynamo/dynamo.toml`, or from the file given to `dynamo-node run --config FILE`.
`dynamo-node init` and `dynamo-node add-node` generate this file for each node (see [Deploy](deploy.md)). Every setting has
a default, so the file needs only the settings that you change:

```toml
data = "/var/lib/dynamo/data"

[storage]
cache_bytes = "1GiB"
```

| to | run |
|---|---|
| check a configuration without starting the node | `dynamo-node config --config FILE --check` |
| print all settings in a terminal | `dynamo-node config --explain` |
| override a setting for one start | `dynamo-node run --config FILE --set storage.cache_bytes=1GiB` |
| apply changed tokens, certificates, repair rates or `log.filter` | [reload](#reload) the node |
| apply any other setting | restart the nodes, [one at a time](deploy.md#restart-and-upgrade) |

## Where a value comes from

A node takes each setting from the first of these sources that defines it:

1. `--set KEY=VALUE` on the command line.
2. An environment variable. Its name is `DYNAMO_` followed by the key in upper case, with underscores instead of dots, as in
   `DYNAMO_STORAGE_CACHE_BYTES`.
3. The configuration file, where `storage.cache_bytes` is written as `cache_bytes` under `[storage]`.
4. The default.

An unknown key or an out-of-range value causes an error that reports the file, line and column. An unknown environment
variable causes only a warning, because Kubernetes sets variables such as `DYNAMO_PORT` for a service named `dynamo`.

## Settings that follow the host

With the top-level key `sizing = "auto"`, a node derives the six settings below from its host. A value that you specify in the
file, the environment or an argument overrides the automatic value. `init` and `add-node` write `sizing = "auto"` into new
configuration files. An older file lacks that line, so its node uses the fixed defaults until you add the line.

| setting | automatic value | on 2 GiB and 2 cores | on 32 GiB and 8 cores |
|---|---|---|---|
| `storage.cache_bytes` | an eighth of the memory and at least 32 MiB, but at most 128 MiB plus half of the memory above 2 GiB | 128 MiB | 4 GiB |
| `storage.compaction_threads` | half of the cores, from 2 to 8 | 2 | 4 |
| `storage.read_threads` | one per core, from 4 to 16 | 4 | 8 |
| `storage.open_files_max` | the open files that connections do not need, from 512 to 65,536, but at most half of the hard limit | by the limit | by the limit |
| `repair.bytes_per_second_min` | 10 MiB per core, from 20 to 100 MiB | 20 MiB | 80 MiB |
| `repair.recent_writes_bytes` | a 64th of the memory | 32 MiB | 512 MiB |

In this table, *memory* is the least of the physical memory, `MemTotal` in `/proc/meminfo`, and the limits of the node's cgroups (v1 or v2).
Container limits and systemd's `MemoryMax=` and `MemoryHigh=` therefore count. A container under cgroup v2 cannot see the limits
of its parent groups, so give it a limit of its own. The *cores* are those that the CPU affinity and the cgroup's quota allow. The
memory and the cores are both divided by `nodes_per_machine`. When the node derives `storage.compaction_threads` and
`storage.read_threads`, it counts at most one core per 512 MiB of memory. For example, a node with 2 GiB counts at most four
cores.

A node detects these resources when it starts, and logs them with the resulting settings in the line `resources`. Restart the
node after you change its limits. At startup and in `config --check`, it warns if your settings raise its
[memory bound](../use/limits.md#memory) above this memory.

## Reload

On SIGHUP or `systemctl reload dynamo`, a node reloads its tokens, token files, `log.filter`, repair rates and certificates,
including the HTTPS certificate. Existing connections stay open. If any setting is invalid, all settings keep their old values.

The node also reloads a changed token file or certificate automatically, after about two seconds. Replace these files with
an atomic rename, because a partly written token or certificate chain can look valid.

| the log says | meaning |
|---|---|
| `reloaded` | The new files are in use. |
| `cannot reload` | The item in the message keeps its old value, and everything else is reloaded. This happens if a file is invalid or expired, if the node's key or the cluster secret has changed, or if the last token was removed. |
| `other settings have changed too` | Those settings apply after a restart. Turning HTTPS on or off also requires a restart. |

## Files

These rules apply to `dynamo.toml`, `genesis.toml`, certificates, keys, the cluster secret and token files.

| property | rule |
|---|---|
| encoding | UTF-8 or UTF-16, with or without a byte order mark |
| line ends | LF, CRLF or CR |
| limits | 1 MiB per file, and 80 levels of nesting in TOML |
| permissions | Secrets, `dynamo.toml` and the data are created with owner-only access. If other users have access, the node warns at startup and in `config --check`. |

## Forms of values

| form | examples |
|---|---|
| path | `"data"`, `"/var/lib/dynamo/data"`. A relative path in the file is resolved against the file's directory. In an environment variable or argument, it is resolved against the working directory. |
| address | `"0.0.0.0:7100"`, or `"genesis"` for the address that the cluster knows |
| duration | `"500ms"`, `"1.5s"`, `"10min"`, `"1h 30min"` |
| bytes | `1048576`, `"64KiB"`, `"64MiB"`, `"1GiB"`, `"1Gi"`, `"2TiB"`. The number must be an integer. `MB` and `M` are rejected because they are ambiguous. |
| count | `1024` |
| boolean | `true`, `false` |
| text | `"info"` |
| list | `["a:7100", "b:7100"]`; in a variable or an argument, `a:7100,b:7100` |

## Settings

<!-- This list is generated from crates/server/dynamo-config/src/settings/table.rs: change the settings there. -->
"#;

const TAIL: &str = r#"
## Credentials for HTTP

To give an application a token of its own:

1. Create a file that contains a random token, for example with `openssl rand -hex 32 > shop-token`.
2. Copy the file to the directory of `dynamo.toml` on each node. The user that runs the node must be able to read it.
3. Add an entry to `dynamo.toml` on each node, and [reload](#reload) the nodes:

```toml
[[http.tokens]]
principal = "shop"              # a name for the log
token_file = "shop-token"       # or token = "…"; at least 16 characters
permissions = ["read", "write"] # some of read, write, script, admin, monitor
buckets = ["carts", "shop-*"]   # without this line, all buckets
```

Once a token is configured, every request to `/v1/…` and `/metrics` needs the header `Authorization: Bearer TOKEN`.
The only exception is `/v1/openapi.json`.

[Roles](security.md#roles) says what each permission allows, and [Permissions](permissions.md) lists every route.

A token with a `buckets` list can access only those buckets. Each entry is either a bucket name, such as `carts` or `@redis-0`, or
a prefix followed by `*`. The prefixes `@`, `:` and `+` are part of a bucket's name. For example, `@*` covers `@:redis-0`, but
`@redis-*` does not, and `orders` does not cover `+orders`. Bucket listings, the overview and the status page hide all other
buckets. A token with a `buckets` list cannot change the cluster's membership, even with the `admin` permission.

If none of `http.tokens`, `http.token` and `http.token_file` is set, a node on a loopback address accepts requests from
anyone on its machine. On any other address, a node logs a warning if it accepts tokens without
[HTTPS](security.md#turn-on-https).
"#;
