//! A node whose allocator counts, for `cargo xtask sweep`. It takes the arguments of `dynamo-node run`.
//!
//! The file `heap-address`, beside the configuration, names a port. Each connection to it gets the most bytes
//! that were allocated at once since the last connection, as a big-endian `u64`.

use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::{env, fs, thread};

use anyhow::{Result, bail};
use clap::Parser as _;
use dynamo_node::arguments::{Arguments, Command};
use dynamo_node::{config_file, run};
use peak_alloc::PeakAlloc;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

fn main() -> Result<()> {
    let Command::Run(arguments) = Arguments::parse().command else {
        bail!("this program only runs a node");
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    fs::write(arguments.config.with_file_name("heap-address"), listener.local_addr()?.to_string())?;
    thread::spawn(move || {
        for visitor in listener.incoming() {
            let peak = (ALLOCATOR.peak_usage() as u64).to_be_bytes();
            ALLOCATOR.reset_peak_usage();
            visitor.and_then(|mut it| it.write_all(&peak)).expect("the sweep reads its answer");
        }
    });
    let working = env::current_dir()?;
    let settings =
        config_file::load(&arguments.config, env::vars(), &arguments.overrides, &working)?;
    Ok(run::run(settings)?)
}
