//! The terms of real values, and the laws of their encoding.
#![cfg(test)]

mod catalog;
mod examples;
mod laws;

use dynamo_terms::{Definition, Scalar, Term, terms};

fn index(fields: &[&str]) -> Definition {
    Definition::new(fields).unwrap()
}

fn terms_of(fields: &[&str], value: impl AsRef<[u8]>) -> Vec<Term> {
    Vec::from_iter(terms([&index(fields)], value.as_ref()).remove(0).unwrap())
}

fn decoded(fields: &[&str], value: impl AsRef<[u8]>) -> Vec<Vec<Scalar>> {
    terms_of(fields, value).iter().map(|term| index(fields).split(term).unwrap().0).collect()
}
