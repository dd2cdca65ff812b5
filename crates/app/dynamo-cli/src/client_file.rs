//! Finds the [`ClientFile`], which says how to reach a cluster.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use dynamo_client::{ClientConfig, ClientFile};

/// The file of a local cluster, from the top of the source tree.
const LOCAL: &str = "target/cluster/client/client.toml";
/// The file of one user, from the home directory.
const PERSONAL: &str = ".config/dynamo/client.toml";
/// The file of all users of a machine.
const SYSTEM: &str = "/etc/dynamo/client.toml";

/// Finds the file: `given`, else that of a local cluster in `current` or above, else that of the
/// user, else that of the machine.
///
/// # Errors
/// None of them exists. The message says how to get one.
pub fn find(given: Option<&Path>, current: &Path, home: Option<&Path>) -> anyhow::Result<PathBuf> {
    find_or(Path::new(SYSTEM), given, current, home)
}

/// Like [`find`], with `system` as the file for all users of the machine.
fn find_or(
    system: &Path,
    given: Option<&Path>,
    current: &Path,
    home: Option<&Path>,
) -> anyhow::Result<PathBuf> {
    if let Some(given) = given {
        return Ok(given.to_owned());
    }
    let local = current.ancestors().map(|folder| folder.join(LOCAL));
    let personal = home.map(|home| home.join(PERSONAL));
    let mut places = local.chain(personal).chain([system.to_owned()]);
    places.find(|path| path.is_file()).with_context(|| {
        // The package closes the directory to users outside the group of the service.
        let hidden = if system.try_exists().is_err() { " (this user may not read it)" } else { "" };
        format!(
            "no client.toml found: dynamo needs this file to reach a cluster
Name it with --config FILE or DYNAMO_CONFIG, or put it where dynamo looks for it:
  ~/{PERSONAL}
  {}{hidden}
A node of `dynamo-node run --single-node DIRECTORY` has it as DIRECTORY/client/client.toml.
No cluster yet? `dynamo-node init` makes one, with this file in its directory client.
In Dynamo's source tree, `cargo xtask cluster up` starts one that dynamo finds by itself.",
            system.display()
        )
    })
}

/// Reads the file and what it names.
///
/// # Errors
/// A file cannot be read or is not what it should be; the message names it.
pub fn load(path: &Path) -> anyhow::Result<ClientConfig> {
    Ok(ClientFile::load(path)?.config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_file_is_found() {
        let root = tempfile::tempdir().unwrap();
        let (home, below) = (root.path().join("home"), root.path().join("crates/app"));
        std::fs::create_dir_all(&below).unwrap();
        let system = root.path().join("etc/client.toml");
        let find = || find_or(&system, None, &below, Some(&home));
        let error = find().unwrap_err().to_string();
        let named = ["--config", "~/.config/dynamo/client.toml", "etc/client.toml\n"];
        for named in named.into_iter().chain(["dynamo-node init", "cluster up"]) {
            assert!(error.contains(named), "{error}");
        }
        // From the farthest to the nearest: each one hides those before it.
        for file in [&system, &home.join(PERSONAL), &root.path().join(LOCAL)] {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
            assert_eq!(find().unwrap(), *file);
        }
        let given = Path::new("given.toml");
        assert_eq!(find_or(&system, Some(given), &below, Some(&home)).unwrap(), given);
    }

    #[test]
    fn an_unknown_key_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("client.toml");
        std::fs::write(&path, "seeds = []\nserver = 1\n").unwrap();
        let error = format!("{:#}", load(&path).unwrap_err());
        assert!(error.contains("server") && error.contains("client.toml"), "{error}");
    }
}
