//! Tests of the in-process node, through its public API.

#![cfg(test)]

mod example;
mod process;
mod serving;

#[test]
fn the_manual_shows_the_example_that_is_run() {
    let (_, example) = include_str!("example.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../../../../../docs/use/testing.md").contains(example));
}
