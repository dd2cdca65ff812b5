//! The machines of `dynamo-protocol` keep their fields private, and each uses only the machines
//! that `machines.rs` declares before it. `Node` only routes between them.

use super::Finding;
use super::module_graph::sources;
use super::packages::Package;
use super::source::{Token, find, find_outside_tests, inside, text_at};
use super::tree::Tree;

const SOURCES: &str = "crates/protocol/dynamo-protocol/src/";
const ORDER: &str = "crates/protocol/dynamo-protocol/src/machines.rs";

/// Enough for the public methods, the routing and the status. Other logic belongs in a machine.
const NODE_BLOCKS_MAX: usize = 5;

pub(super) fn check(tree: &Tree, packages: &[Package]) -> Vec<Finding> {
    let declared = tree.tokens(ORDER);
    let names = find_outside_tests(declared, "mod").into_iter().map(|at| text_at(declared, at + 1));
    let machines: Vec<&str> = names.collect();
    if machines.is_empty() {
        return vec![Finding::new(ORDER, "declare the machines here, in their order")];
    }
    // The first module bundles what all machines share, so they reach into it.
    let mut findings: Vec<Finding> =
        machines[1..].iter().flat_map(|machine| check_fields(tree, machine)).collect();
    let mut node_blocks = 0;
    for (path, tokens) in packages.iter().flat_map(|package| sources(tree, package)) {
        let Some(module) = path.strip_prefix(SOURCES) else { continue };
        let module: Vec<&str> = module.trim_end_matches(".rs").split('/').collect();
        node_blocks += count_node_blocks(tokens);
        let ["machines", own, ..] = module[..] else { continue };
        let forbidden = machines.rsplit(|name| *name == own).next().unwrap_or(&[]);
        for (token, used) in crate_paths(tokens, &module) {
            if let Some(message) = objection(&used, forbidden) {
                findings.push(Finding::at(&path, token, message));
            }
        }
    }
    if node_blocks > NODE_BLOCKS_MAX {
        let message = format!(
            "`impl Node` stands in {node_blocks} blocks, more than {NODE_BLOCKS_MAX}: move the \
             logic into a machine"
        );
        findings.push(Finding::new(SOURCES, message));
    }
    findings
}

fn check_fields(tree: &Tree, machine: &str) -> Vec<Finding> {
    let path = format!("{SOURCES}machines/{machine}.rs");
    let name = struct_name(machine) + "State";
    let tokens = tree.tokens(&path);
    let Some(&start) = find(tokens, &format!("struct {name}")).first() else {
        // A machine that remembers nothing borrows no state.
        let exists = !find(tokens, &format!("struct {}", struct_name(machine))).is_empty();
        if exists && find(tokens, "state :").is_empty() {
            return Vec::new();
        }
        return vec![Finding::new(path, format!("keep the machine's state in `struct {name}`"))];
    };
    let opening = (start..tokens.len()).find(|at| matches!(text_at(tokens, *at), "{" | "(" | ";"));
    let fields = opening.map_or(&[][..], |opening| inside(tokens, opening));
    let message = format!("a field of `{name}` is not private: give the machine a method");
    find(fields, "pub").into_iter().map(|at| Finding::at(&path, &fields[at], &message)).collect()
}

/// `ReadRepair` for `read_repair`.
fn struct_name(machine: &str) -> String {
    let words = machine.split('_').filter_map(|word| word.split_at_checked(1));
    words.map(|(initial, rest)| initial.to_uppercase() + rest).collect()
}

/// Counts the blocks `impl Node`, without the implementations of traits.
fn count_node_blocks(tokens: &[Token]) -> usize {
    let is_for_node = |at: &usize| {
        let header = tokens[*at..].iter().map(|token| &*token.text).take_while(|text| *text != "{");
        let header: Vec<&str> = header.collect();
        matches!(header[..], ["impl", "Node"] | ["impl", .., "::", "Node"])
            && !header.contains(&"for")
    };
    find_outside_tests(tokens, "impl").into_iter().filter(is_for_node).count()
}

/// Every path that begins with `crate` or `super`, from the crate's root, with its last token.
fn crate_paths<'a>(tokens: &'a [Token], module: &[&'a str]) -> Vec<(&'a Token, Vec<&'a str>)> {
    let mut paths = Vec::new();
    for at in ["crate ::", "super ::"].iter().flat_map(|root| find_outside_tests(tokens, root)) {
        if at == 0 || tokens[at - 1].text != "::" {
            follow_path(&tokens[at..], module.to_vec(), &mut paths);
        }
    }
    paths
}

/// Extends `path` by the segments with which `tokens` begin. A `use` tree gives several paths.
fn follow_path<'a>(
    tokens: &'a [Token],
    mut path: Vec<&'a str>,
    paths: &mut Vec<(&'a Token, Vec<&'a str>)>,
) {
    let Some(first) = tokens.first() else { return };
    match &*first.text {
        "{" => {
            let is_comma = |token: &Token| token.text == "," && token.depth == first.depth + 1;
            for branch in inside(tokens, 0).split(is_comma) {
                follow_path(branch, path.clone(), paths);
            }
            return;
        }
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" => {}
        segment => path.push(segment),
    }
    if text_at(tokens, 1) == "::" {
        follow_path(&tokens[2..], path, paths);
    } else {
        paths.push((first, path));
    }
}

/// Why a machine may not use this path, if it may not.
fn objection(path: &[&str], forbidden: &[&str]) -> Option<String> {
    match *path {
        ["node" | "Node", ..] => Some("only `Node` knows all machines: return news to it".into()),
        ["*"] | ["machines"] | ["machines", "*"] => {
            Some("this hides which machines are used: write `crate::machines::<name>`".into())
        }
        ["machines", used, ..] => {
            let later =
                forbidden.iter().find(|name| **name == used || struct_name(name) == used)?;
            Some(format!("`{later}` comes later in machines.rs: return news to `Node` instead"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{SOURCES, check};
    use crate::tidy::packages::Package;
    use crate::tidy::tree::Tree;

    const FILES: [(&str, &str); 5] = [
        ("lib.rs", "mod machines; impl Node {} impl Debug for crate::Node {}"),
        ("machines.rs", "/// Sends.\npub(crate) mod outbox;\n\npub(crate) mod read_repair;"),
        ("machines/outbox.rs", "mod part; pub(crate) struct Other { pub(crate) a: u8 }"),
        ("machines/outbox/part.rs", ""),
        ("machines/read_repair.rs", "pub(crate) struct ReadRepair { pub(crate) state: u8 }"),
    ];
    const STATE: &str = "pub(crate) struct ReadRepairState { a: u8 }";

    /// The messages for a crate with two machines, after `code` is put at the top of one file.
    fn messages(file: &str, code: &str) -> Vec<String> {
        let files = FILES.map(|(path, text)| {
            let added = if path == file { code } else { "" };
            let state = if path == "machines/read_repair.rs" { STATE } else { "" };
            (format!("{SOURCES}{path}"), format!("{added} {text} {state}"))
        });
        let tree = Tree::of(files.each_ref().map(|(path, text)| (&**path, &**text)));
        let findings = check(&tree, &[Package::of("crates/protocol/dynamo-protocol", &[])]);
        findings.into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn a_machine_may_name_itself_and_earlier_machines() {
        let code = "use crate::{machines::{Notice, outbox::Outbox, read_repair}, config::Node};";
        assert_eq!(messages("machines/read_repair.rs", code), [""; 0]);
        assert_eq!(messages("machines/outbox/part.rs", "use super::{*, read_repair};"), [""; 0]);
    }

    #[test]
    fn each_broken_rule_is_found() {
        let (outbox, part) = ("machines/outbox.rs", "machines/outbox/part.rs");
        for (file, code, expected) in [
            (outbox, "crate::machines::read_repair::f();", "`read_repair` comes later"),
            (outbox, "use super::ReadRepair;", "`read_repair` comes later"),
            (part, "use crate::{a, machines::{b::{c, d}, read_repair::X}};", "comes later"),
            (part, "use super::super::read_repair;", "comes later"),
            (part, "use crate::machines::{self};", "hides which machines"),
            (part, "use crate::node::A;", "only `Node`"),
            (part, "fn f(node: &crate::Node) {}", "only `Node`"),
            (
                "machines/read_repair.rs",
                "struct ReadRepairState { pub(super) b: u8 }",
                "not private",
            ),
            ("machines/read_repair.rs", "use crate::*;", "hides which machines"),
            ("machines.rs", "mod base;", "`struct OutboxState`"),
            ("lib.rs", &"impl crate::Node {}".repeat(5), "stands in 6 blocks"),
        ] {
            let found = messages(file, code);
            assert!(found.len() == 1 && found[0].contains(expected), "{code}: {found:?}");
        }
    }
}
