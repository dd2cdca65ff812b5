//! The only member of a genesis, as its files and the environment describe it.

use std::path::Path;

use dynamo_config::config_file;
use dynamo_config::settings::{ListenAddress, Settings};
use dynamo_membership::{Genesis, GenesisMember};
use toml::{Table, Value};

use crate::edits::Edit;
use crate::known_nodes::has_successor;
use crate::machines::{HTTP_PORT, Host};
use crate::single_node::{reachable_address, recorded_address};
use crate::{AdditionError, AdditionPlan, Machine};

pub(crate) struct FirstNode {
    member: GenesisMember,
    /// The settings of its file alone.
    settings: Settings,
    /// The settings of its file and the environment.
    pub(super) running: Settings,
    pub(super) variables: Vec<(String, String)>,
    /// Where it can be reached over QUIC now, `host:port`.
    pub(super) address: String,
    /// Where it listens for HTTP, `host:port`.
    pub(super) http_address: String,
    /// Its token with all permissions, if it has one.
    pub(super) token: Option<String>,
    /// Whether it runs in the cluster's directory, as a single node does. Otherwise its machine has a copy.
    pub(crate) runs_here: bool,
}

impl FirstNode {
    /// `None` if the genesis has several members, the member's configuration is gone, or its directory
    /// belongs to a later node.
    pub(crate) fn read(
        plan: &AdditionPlan,
        genesis: &Genesis,
    ) -> Result<Option<Self>, AdditionError> {
        let [member] = &genesis.members[..] else { return Ok(None) };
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
                running.advertise.http_address.as_ref().unwrap_or(&member.http_address).clone()
            }
        };
        let table = Edit::read(&directory, "dynamo.toml".to_owned())?.table;
        let token = token_of(&table, &directory, &plan.variables).map_err(AdditionError::Token)?;
        let address = match (&running.advertise.address, reachable_address(running.listen)) {
            (Some(advertised), _) => advertised.clone(),
            // A single node's genesis has the default port, wherever the node listens.
            (None, Some(listen)) if runs_here => listen,
            (None, _) => recorded_address(&directory)?.unwrap_or_else(|| member.address.clone()),
        };
        let (member, variables) = (member.clone(), plan.variables.clone());
        Ok(Some(Self {
            member,
            settings,
            running,
            variables,
            address,
            http_address,
            token,
            runs_here,
        }))
    }

    /// Fills the node's current ports into its entry. A single node that listens somewhere other than
    /// it advertises gets an entry even if the operator gave none, because the new nodes must reach it.
    pub(crate) fn complete(&self, machines: &mut Vec<Machine>) -> Result<(), AdditionError> {
        let name = &self.member.name;
        let Some((host, quic_port)) = split(&self.address) else { return Ok(()) };
        if self.is_single()
            && self.address != *self.advertised()
            && machines.iter().all(|it| it.name != *name)
        {
            let (name, http_port) = (name.clone(), HTTP_PORT);
            machines.push(Machine {
                name,
                host,
                quic_port,
                has_quic_port: true,
                http_port,
                weight: 1,
                zone: None,
            });
        }
        let Some(machine) = machines.iter_mut().find(|it| it.name == *name) else { return Ok(()) };
        self.refuse_other_options(machine)?;
        if !machine.has_quic_port {
            machine.quic_port = quic_port;
        }
        machine.http_port = port_of(&self.http_address).unwrap_or(machine.http_port);
        Ok(())
    }

    /// The QUIC address that its files advertise.
    pub(super) fn advertised(&self) -> &String {
        self.settings.advertise.address.as_ref().unwrap_or(&self.member.address)
    }

    /// Whether it is a single node that `add-node` has not yet prepared for a cluster.
    pub(super) fn is_single(&self) -> bool {
        self.runs_here && self.settings.seeds.is_empty()
    }

    /// Whether it advertises this host.
    pub(super) fn is_at(&self, host: &Host) -> bool {
        split(self.advertised()).is_some_and(|(own, _)| own == *host)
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

/// Splits `host:port`. `None` for a wildcard address.
pub(super) fn split(address: &str) -> Option<(Host, u16)> {
    Some((address.rsplit_once(':')?.0.parse().ok()?, port_of(address)?))
}

fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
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
