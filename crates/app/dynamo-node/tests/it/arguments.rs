//! The rules of the command line.

use clap::Parser as _;
use dynamo_node::arguments::{Arguments, Command, command};
use dynamo_node::init::NodePlan;

#[test]
fn the_command_line_is_consistent() {
    command().debug_assert();
}

fn refused(arguments: &[&str]) -> String {
    let typed = ["dynamo-node"].iter().chain(arguments);
    Arguments::try_parse_from(typed).unwrap_err().to_string()
}

#[test]
fn nodes_on_machines_and_nodes_on_one_address_exclude_each_other() {
    let machine = ["init", "--dir", "x", "--node", "a=10.0.0.1"];
    for other in [
        &["--nodes", "3"][..],
        &["--host", "10.0.0.1"],
        &["--quic-base", "7100"],
        &["--http-base", "8100"],
        &["--zones", "a,b"],
    ] {
        let said = refused(&[&machine, other].concat());
        assert!(said.contains("cannot be used with") && said.contains(other[0]), "{said}");
    }
    let said = refused(&["init", "--dir", "x", "--data", "/srv"]);
    assert!(said.contains("--node"), "{said}");
}

#[test]
fn no_directory_is_a_url_or_a_hyphen() {
    for command in ["init", "add-node", "add-client", "renew", "man"] {
        assert!(refused(&[command, "--dir", "s3://b"]).contains("URLs are not supported"));
        assert!(refused(&[command, "--dir", "-"]).contains("stdin and stdout cannot"));
    }
}

#[test]
fn one_more_node_needs_a_machine_or_both_addresses() {
    for arguments in [
        &["add-node", "--dir", "x"][..],
        &["add-node", "--dir", "x", "--name", "d"],
        &["add-node", "--dir", "x", "--name", "d", "--address", "h:1"],
        &["add-node", "--dir", "x", "--node", "d=10.0.0.4", "--zone", "b"],
    ] {
        refused(arguments);
    }
    let typed = ["dynamo-node", "add-node", "--dir", "x", "--node", "d=10.0.0.4,weight=2"];
    let Command::AddNode(arguments) = Arguments::try_parse_from(typed).unwrap().command else {
        panic!("add-node was typed")
    };
    let plan = NodePlan::from(arguments);
    assert_eq!((plan.name.as_str(), plan.weight), ("d", 2));
    assert_eq!(plan.address, "10.0.0.4:7100");
}

#[test]
fn an_error_quotes_a_long_argument_only_in_part() {
    let long = "x".repeat(100_000);
    for (arguments, code) in [(&["completions", &long][..], 2), (&["man", "--dir", &long], 1)] {
        let refused = crate::cluster::run(arguments);
        assert_eq!(refused.status.code(), Some(code));
        assert!(refused.stderr.len() < 17 << 10, "{} bytes", refused.stderr.len());
    }
}
