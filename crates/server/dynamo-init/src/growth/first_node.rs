//! The only member of a genesis, as its files and the environment describe it.

use std::net::SocketAddr;
use std::path::Path;

use dynamo_config::config_file;
use dynamo_config::settings::{ListenAddress, Settings};
use dynamo_membership::GenesisMember;
use toml::{Table, Value};

use crate::edits::Edit;
use crate::known_nodes::has_successor;
use crate::machines::HTTP_PORT;
use crate::{AdditionError, AdditionPlan, Machine};

pub(crate) struct FirstNode {
    member: GenesisMember,
    /// The settings of its file alone.
    settings: Settings,
    /// Where it listens for HTTP, `host:port`.
    pub(super) http_address: String,
    /// Its token with all permissions, if it has one.
    pub(super) token: Option<String>,
    /// Whether it runs in the cluster's directory, as a single node does. Otherwise its machine has a copy.
    pub(crate) runs_here: bool,
}

impl FirstNode {
    /// `None` if the member's configuration is gone, or its directory belongs to a later node.
    pub(super) fn read(
        plan: &AdditionPlan,
        member: &GenesisMember,
    ) -> Result<Option<Self>, AdditionError> {
        let directory = plan.directory.join(&member.name);
        let (file, working) = (directory.join("dynamo.toml"), Path::new(""));
        if !file.exists() || has_successor(&plan.directory, member) {
            return Ok(None);
        }
        let settings = config_file::load(&file, [], &[], working)?;
        let running = config_file::load(&file, plan.variables.clone(), &[], working)?;
        let runs_here = !directory.join("genesis.toml").exists();
        if runs_here && !running.data.exists() && !running.identity.join("has-run").exists() {
            return Err(AdditionError::NeverRan(member.name.clone()));
        }
        let http_address = match running.http.address {
            ListenAddress::Explicit(address) => address.to_string(),
            ListenAddress::FromGenesis => {
                running.advertise.http_address.unwrap_or_else(|| member.http_address.clone())
            }
        };
        let table = Edit::read(&directory, "dynamo.toml".to_owned())?.table;
        let token = token_of(&table, &directory, &plan.variables).map_err(AdditionError::Token)?;
        Ok(Some(Self { member: member.clone(), settings, http_address, token, runs_here }))
    }

    /// Gives the node the QUIC address of its entry. Its listeners for HTTP and Redis stay.
    pub(super) fn move_to(
        &self,
        machine: &Machine,
        peers: &[String],
        edit: &mut Edit,
    ) -> Result<(), AdditionError> {
        self.refuse_other_options(machine)?;
        let current = self.settings.advertise.address.as_ref().unwrap_or(&self.member.address);
        if *current == machine.address() {
            return Ok(());
        }
        edit.set("advertise.address", machine.address())?;
        let wildcard = machine.wildcard(peers).map(|host| format!("{host}:{}", machine.quic_port));
        let listen = match self.settings.listen {
            ListenAddress::FromGenesis => wildcard,
            // The operator chose this address, perhaps for an address translation.
            ListenAddress::Explicit(at)
                if !at.ip().is_loopback() && at.port() == machine.quic_port =>
            {
                None
            }
            ListenAddress::Explicit(_) => Some(wildcard.unwrap_or_else(|| machine.address())),
        };
        if let Some(listen) = listen {
            edit.set("listen", listen)?;
        }
        // A node that serves HTTP on all addresses, as in a container, also does so on the new one.
        if let Ok(http) = self.http_address.parse::<SocketAddr>()
            && http.ip().is_unspecified()
            && http.port() != 0
        {
            edit.set("advertise.http_address", machine.host.with_port(http.port()))?;
        }
        Ok(())
    }

    fn refuse_other_options(&self, machine: &Machine) -> Result<(), AdditionError> {
        let (member, port) = (&self.member, machine.http_port);
        let (option, remedy) =
            if port != HTTP_PORT && !self.http_address.ends_with(&format!(":{port}")) {
                ("http", "set `http.address` in its dynamo.toml")
            } else if machine.weight != 1 && machine.weight != member.weight {
                ("weight", "use `dynamo cluster commit --weight`")
            } else if machine.zone.as_ref().is_some_and(|zone| zone != member.zone.as_str()) {
                ("zone", "use `dynamo cluster commit --zone`")
            } else {
                return Ok(());
            };
        Err(AdditionError::Fixed { name: member.name.clone(), option, remedy })
    }
}

/// The text of a token that may do everything. Loaded settings keep only the digests of tokens.
fn token_of(
    file: &Table,
    directory: &Path,
    variables: &[(String, String)],
) -> Result<Option<String>, String> {
    let variable = |name: &str| variables.iter().find(|(it, _)| it == name).map(|(_, it)| &**it);
    let of_variables =
        (variable("DYNAMO_HTTP_TOKEN"), variable("DYNAMO_HTTP_TOKEN_FILE"), Path::new(""));
    let http = file.get("http");
    let entries = http.and_then(|http| http.get("tokens")?.as_array()).into_iter().flatten();
    let tables = http.into_iter().chain(entries.filter(|entry| allows_everything(entry)));
    let of_file = tables.map(|table| {
        let text = |key: &str| table.get(key).and_then(Value::as_str);
        (text("token"), text("token_file"), directory)
    });
    for (token, path, base) in [of_variables].into_iter().chain(of_file) {
        if let Some(token) = token.map(str::trim).filter(|token| !token.is_empty()) {
            return Ok(Some(token.to_owned()));
        }
        if let Some(path) = path.filter(|path| !path.is_empty()) {
            return config_file::read_token(&base.join(path)).map(Some);
        }
    }
    Ok(None)
}

/// The new nodes give their token these permissions, so a narrower entry must not supply it.
fn allows_everything(entry: &Value) -> bool {
    let permissions = entry.get("permissions").and_then(Value::as_array);
    let has = |name: &str| permissions.is_some_and(|all| all.contains(&name.into()));
    entry.get("buckets").is_none() && ["read", "write", "script", "admin"].into_iter().all(has)
}
