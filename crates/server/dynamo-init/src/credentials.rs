//! Tells the operator where the credentials of new nodes come from, and where they may be outdated.
//!
//! `add-node` reads only the cluster's directory, so it cannot see a change that was made on the machines.

use std::path::Path;

use dynamo_config::access::AccessTable;
use dynamo_config::config_file;
use dynamo_config::identity_files::{ClusterSecret, SECRET_BYTES, names};

use crate::known_nodes::KnownNode;
use crate::machines::TOKEN_FILE;

/// The sources of a new node's credentials. A node that runs in the cluster's directory gets no token.
pub(crate) fn sources(directory: &Path, has_token: bool) -> String {
    let (ca, token) = (directory.join("ca"), directory.join("client").join(TOKEN_FILE));
    let token = match has_token {
        true => format!("only the operator's, copied from {}", token.display()),
        false => "none".to_owned(),
    };
    format!(
        "credentials of a new node:\n  \
         certificates    issued by {}\n  \
         cluster secret  copied from {}\n  \
         tokens          {token}\n  \
         HTTPS           off\n\
         if the running nodes have other tokens or HTTPS, edit the new files first; `dynamo cluster health` \
         reports differences",
        ca.join(names::CERTIFICATE).display(),
        ca.join(names::SECRET).display()
    )
}

/// A warning for each way in which the files of other nodes in the directory differ from those of `new`.
pub(crate) fn warnings(directory: &Path, new: &str, known: &[KnownNode]) -> Vec<String> {
    // Operators move files to the machines, so a configuration that does not load is no error.
    let access_of = |name: &str| {
        let file = directory.join(name).join("dynamo.toml");
        let http = config_file::load(&file, [], &[], Path::new("")).ok()?.http;
        // The fingerprints never leave this function, so any key will do.
        let tokens =
            AccessTable::new(http.credentials).fingerprints(&ClusterSecret([0; SECRET_BYTES]));
        http.compare_access.then(|| (Vec::from_iter(tokens.into_keys()), http.tls.is_on()))
    };
    let Some((own_tokens, _)) = access_of(new) else { return Vec::new() };
    let (mut with_other_tokens, mut with_https) = (Vec::new(), Vec::new());
    for KnownNode { name, .. } in known {
        let Some((tokens, serves_https)) = access_of(name) else { continue };
        with_other_tokens.extend((tokens != own_tokens).then_some(name.as_str()));
        with_https.extend(serves_https.then_some(name.as_str()));
    }
    let differences = [
        (
            with_other_tokens,
            "have other tokens",
            "give it the current ones, because a replaced token would work again",
        ),
        (with_https, "turn on HTTPS", "uncomment `[http.tls]` in its dynamo.toml"),
    ];
    let differences = differences.iter().filter(|(nodes, ..)| !nodes.is_empty());
    differences
        .map(|(nodes, what, remedy)| {
            format!(
                "the files of {} {what}, unlike those of a new node; {remedy}",
                nodes.join(", ")
            )
        })
        .collect()
}
