//! A TCP load balancer, as a deployment has in front of its nodes.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use anyhow::{Context, Result};

use crate::console::complain;

/// Passes each connection to the first node that accepts it, until this program ends. Returns the
/// balancer's address.
pub(super) fn start(nodes: Vec<String>) -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("no port is free")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming() {
            if let Err(error) = client.and_then(|client| connect(client, &nodes)) {
                complain(&format!("the load balancer drops a connection: {error}"));
            }
        }
    });
    Ok(address)
}

fn connect(client: TcpStream, nodes: &[String]) -> io::Result<()> {
    let node = nodes.iter().find_map(|node| TcpStream::connect(node).ok());
    let node = node.ok_or_else(|| io::Error::other("no node accepts it"))?;
    for (mut from, mut to) in [(client.try_clone()?, node.try_clone()?), (node, client)] {
        to.set_nodelay(true)?;
        thread::spawn(move || {
            // However one side ends, the other side learns of it by the end of its connection.
            drop(io::copy(&mut from, &mut to));
            drop(to.shutdown(Shutdown::Both));
        });
    }
    Ok(())
}
