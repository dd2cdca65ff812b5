//! What further nodes need if the genesis has one member.
//!
//! Such a genesis names no other node, and often only a loopback address. So all nodes get `seeds`. They
//! also tell the first node that an empty disk is a lost one.

mod first_node;
mod relocation;

use std::path::Path;

use dynamo_config::config_file;
use dynamo_types::Format;
use toml::Value;

use crate::add_node::Drafts;
use crate::additions::refuse_repeats;
use crate::edits::Edit;
use crate::known_nodes::{self, KnownNode};
use crate::machines::{Host, TOKEN_FILE};
use crate::{AdditionError, AdditionPlan, Machine, WriteError, random_text};
pub(crate) use first_node::FirstNode;
use relocation::Relocation;

/// The setting `seeds` takes no more addresses.
const SEEDS_MAX: usize = 64;

/// The shared settings of the new nodes, and the changes to the existing files.
pub(crate) struct Growth {
    /// The name of the only member of the genesis.
    pub(crate) first_name: String,
    /// That member, if its files are in the directory.
    pub(crate) first: Option<FirstNode>,
    pub(crate) seeds: Vec<String>,
    pub(crate) token: String,
    /// Whether the token is a random one, which the first node does not know.
    pub(crate) is_token_new: bool,
    /// Whether the first node's settings have another token than the operator's file.
    pub(crate) tokens_differ: bool,
    /// How many nodes the directory knew before this run.
    pub(crate) earlier_nodes: usize,
    /// The format with which the cluster began.
    pub(crate) format: Format,
    /// The existing files that change.
    pub(crate) edits: Vec<Edit>,
    pub(crate) relocation: Relocation,
}

impl Growth {
    /// Checks the plan and prepares the changes in memory. `None` if the genesis has several members.
    pub(crate) fn prepare(
        plan: &AdditionPlan,
        first: Option<FirstNode>,
        drafts: &mut Drafts,
    ) -> Result<Option<Self>, AdditionError> {
        let [member] = &drafts.genesis.members[..] else { return Ok(None) };
        let (named, joining): (Vec<&Machine>, Vec<&Machine>) =
            plan.machines.iter().partition(|it| first.is_some() && it.name == member.name);
        let named = named.first().copied();

        // The addresses that the first node gives up must leave all lists of seeds.
        let mut former = Vec::new();
        if let (Some(first), Some(machine)) = (&first, named) {
            former.push(first.address.clone());
            for known in drafts.known.iter_mut().filter(|known| known.is_first_member) {
                former.push(std::mem::replace(&mut known.address, machine.address()));
            }
            refuse_repeats(
                drafts
                    .known
                    .iter()
                    .map(|known| known.address.clone())
                    .filter(|it| *it == machine.address()),
            )?;
        }
        former.retain(|address| named.is_some_and(|it| it.address() != *address));

        let is_remote = joining.iter().any(|machine| !machine.host.is_loopback());
        let contacts = drafts.known.iter().filter(|known| first.is_none() || known.is_first_member);
        let contacts: Vec<&KnownNode> = contacts.collect();
        if let Some(KnownNode { name, address, .. }) = contacts.first()
            && is_remote
            && contacts.iter().all(|known| is_loopback(&known.address))
        {
            return Err(AdditionError::Loopback { name: name.clone(), address: address.clone() });
        }
        // A later node may take over the addresses of the first, but the second one cannot.
        if let (Some(first), [only]) = (&first, &drafts.known[..]) {
            let new = joining.iter().flat_map(|it| [it.address(), it.http_address()]);
            refuse_repeats(new.chain([only.address.clone(), first.http_address.clone()]))?;
        }

        let known = known_nodes::addresses(&drafts.known).into_iter();
        let known = known.filter(|address| !is_remote || !is_loopback(address));
        let seeds = merged(known.chain(joining.iter().map(|machine| machine.address())));

        let own = first.as_ref().and_then(|first| first.token.clone());
        let saved = saved_token(&plan.directory)?;
        let tokens_differ = saved.is_some() && own.is_some() && saved != own;
        let (is_saved, known_token) = (saved.is_some(), saved.or(own));
        let is_token_new = known_token.is_none();
        let token = known_token.map_or_else(random_text, Ok);
        let token =
            format!("{}\n", token.map_err(|error| AdditionError::Token(error.to_string()))?);

        let (mut edits, mut relocation) = (Vec::new(), Relocation::default());
        for known in drafts
            .known
            .iter()
            .filter(|it| plan.directory.join(&it.name).join("dynamo.toml").exists())
        {
            let mut edit = Edit::read(&plan.directory, format!("{}/dynamo.toml", known.name))?;
            // A node that has usable seeds keeps them, because a change would need a restart.
            let has_seeds = seeds_of(&edit).iter().any(|seed| *seed != known.address);
            if !former.is_empty() || (!has_seeds && seeds.len() > 1) {
                add_seeds(&mut edit, &seeds, &former)?;
            }
            if let (Some(first), Some(machine), true) = (&first, named, known.is_first_member) {
                relocation =
                    Relocation::prepare((first, machine), &seeds, &token, drafts, &mut edit)?;
            }
            edits.push(edit);
        }
        if plan.directory.join("client/client.toml").exists() {
            let mut edit = Edit::read(&plan.directory, "client/client.toml".to_owned())?;
            add_seeds(&mut edit, &seeds, &former)?;
            edits.push(edit);
        }
        edits.retain(|edit| edit.is_changed);

        if !is_saved && (!joining.is_empty() || relocation.token.is_some()) {
            drafts.files.secret(&format!("client/{TOKEN_FILE}"), &token);
        }
        Ok(Some(Self {
            first_name: member.name.clone(),
            first,
            seeds,
            token,
            is_token_new,
            tokens_differ,
            earlier_nodes: drafts.known.len(),
            format: drafts.format,
            edits,
            relocation,
        }))
    }

    /// Whether an entry of the plan names the first node instead of a new one.
    pub(crate) fn is_first(&self, machine: &Machine) -> bool {
        self.first.is_some() && machine.name == self.first_name
    }

    /// Adds the seeds and a Redis listener to the configuration of a new node.
    pub(crate) fn extend(&self, toml: &str, redis_address: &str) -> String {
        let (comment, settings) = toml.split_once('\n').expect("a comment is the first line");
        format!(
            "{comment}\nseeds = {}\n{settings}\n[redis]\naddress = {}\n",
            Value::from(self.seeds.clone()),
            Value::from(redis_address)
        )
    }

    pub(crate) fn changes_files(&self) -> bool {
        !self.edits.is_empty() || self.relocation.certificate.is_some()
    }

    pub(crate) fn apply_edits(&self, directory: &Path) -> Result<(), WriteError> {
        self.relocation.write_files(directory)?;
        // The first node's file records its former address, so it changes last.
        self.edits.iter().rev().try_for_each(Edit::apply)
    }
}

fn saved_token(directory: &Path) -> Result<Option<String>, AdditionError> {
    let path = directory.join("client").join(TOKEN_FILE);
    path.exists().then(|| config_file::read_token(&path)).transpose().map_err(AdditionError::Token)
}

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.parse::<Host>().is_ok_and(|host| host.is_loopback())
}

/// The seeds of a file: a list, or one text with commas.
pub(crate) fn seeds_of(edit: &Edit) -> Vec<String> {
    let texts = match edit.table.get("seeds") {
        Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).collect(),
        other => Vec::from_iter(other.and_then(Value::as_str)),
    };
    let seeds = texts.into_iter().flat_map(|text| text.split(',')).map(str::trim);
    seeds.filter(|seed| !seed.is_empty()).map(str::to_owned).collect()
}

fn add_seeds(edit: &mut Edit, seeds: &[String], former: &[String]) -> Result<(), AdditionError> {
    let kept = seeds_of(edit).into_iter().filter(|seed| !former.contains(seed));
    edit.set("seeds", merged(kept.chain(seeds.iter().cloned())))
}

/// The addresses in their order, each once, and as many as `seeds` takes.
fn merged(addresses: impl Iterator<Item = String>) -> Vec<String> {
    let mut seeds = Vec::new();
    for address in addresses {
        if seeds.len() < SEEDS_MAX && !seeds.contains(&address) {
            seeds.push(address);
        }
    }
    seeds
}
