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
or `token_file`, and `permissions`, some of \"read\", \"write\", \"admin\", \"monitor\". \
`buckets` limits it to some buckets.";

const HEAD: &str = r#"# Configure a node

A node reads one TOML file: the one that `dynamo-node run --config FILE` names, or `/etc/dynamo/dynamo.toml`.
`dynamo-node init` and `dynamo-node add-node` write one for each node ([deploy.md](deploy.md)). Every setting has a
default, so the file holds only what differs:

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
| apply changed tokens, certificates or `log.filter` | [reload](#reload) the node |
| apply any other setting | restart the nodes, [one at a time](deploy.md#restart-and-upgrade) |

## Where a value comes from

1. `--set KEY=VALUE` on the command line,
2. else an environment variable: `DYNAMO_` and the key in capitals, with `_` for the dot, as in
   `DYNAMO_STORAGE_CACHE_BYTES`,
3. else the file, where `storage.cache_bytes` is `cache_bytes` below `[storage]`,
4. else the default.

An unknown key or a value out of range is an error, which names the file, line and column.
An unknown variable causes only a warning, because Kubernetes sets `DYNAMO_PORT` and others for a service named `dynamo`.

## Reload

At SIGHUP, or `systemctl reload dynamo`, a node reads its tokens with their files, `log.filter` and its certificates
again, also that of `http.tls`. A changed token file or certificate takes effect by itself, after about two seconds.
Replace it by renaming, because half a token or chain can look whole. Connections stay open.

| the log says | meaning |
|---|---|
| `reloaded` | The new files are in use. |
| `cannot reload` | The named part stays as it was: a file is invalid or expired, the node's key or the cluster secret differs, or the last token was removed. The other parts reload. |
| `other settings have changed too` | Those settings apply after a restart. So does turning HTTPS on or off. |

## Files

These rules hold for `dynamo.toml`, `genesis.toml`, certificates, keys, the cluster secret and token files.

| property | rule |
|---|---|
| encoding | UTF-8 or UTF-16, with or without a byte order mark |
| line ends | LF, CRLF or CR |
| limits | 1 MiB a file, and 80 levels of nesting in TOML |
| permissions | Secrets, `dynamo.toml` and the data are created for their owner alone. A start or a check warns if other users have access. |

## Forms of values

| form | examples |
|---|---|
| path | `"data"`, `"/var/lib/dynamo/data"`. A relative path in the file starts at the directory of the file, and one in a variable or an argument at the working directory. |
| address | `"0.0.0.0:7100"`, or `"genesis"` for the address that the cluster knows |
| duration | `"500ms"`, `"1.5s"`, `"10min"`, `"1h 30min"` |
| bytes | `1048576`, `"64KiB"`, `"64MiB"`, `"1GiB"`, `"1Gi"`, `"2TiB"`. The number is whole. `MB` and `M` are ambiguous, and refused. |
| count | `1024` |
| boolean | `true`, `false` |
| text | `"info"` |
| list | `["a:7100", "b:7100"]`; in a variable or an argument, `a:7100,b:7100` |

## Settings

This list is generated from `crates/server/dynamo-config/src/settings/table.rs`: change the settings there.
"#;

const TAIL: &str = r#"
## Credentials for HTTP

To give an application a token of its own:

1. Make a file with a random text, for example by `openssl rand -hex 32 > shop-token`.
2. Copy the file to the directory of `dynamo.toml` on each node. The user that runs the node must be able to read it.
3. Add an entry to `dynamo.toml` on each node, and [reload](#reload) the nodes:

```toml
[[http.tokens]]
principal = "shop"              # a name for the log
token_file = "shop-token"       # or token = "…"; at least 16 characters
permissions = ["read", "write"] # some of read, write, script, admin, monitor
buckets = ["carts", "shop-*"]   # without this line, all buckets
```

Once there is an entry, every request to `/v1/…` and `/metrics` needs the header `Authorization: Bearer TOKEN`.

[Roles](security.md#roles) says what each permission allows, and [Permissions](permissions.md) has every route.

A token with `buckets` uses only those: each entry is a name, such as `carts` or `@redis-0`, or the beginning of names and
a `*`. The `:` of a linearizable bucket is part of its name: `@redis-*` excludes `@:redis-0`, and `@*` includes it.
The lists of buckets, the overview and the page name no other bucket. Such a token cannot change the members, even
with `admin`.

Without an entry, `http.token` or `http.token_file`, a node on a loopback address serves everyone on its machine. Beyond
loopback, a node warns if it takes tokens without [HTTPS](security.md#turn-on-https).
"#;
