//! A TCP relay in front of a node's peer port, with which a test cuts or delays the connections to that node.
//!
//! The node advertises the relay's address, so every other node reaches it through the relay. This needs no root, but
//! affects only the connections that others open to the node.

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::node::{Node, free_address};

pub struct Relay {
    address: String,
    target: String,
    one_way_delay: Duration,
    /// The task that listens, while the relay is open. It owns the connections.
    listening: JoinSet<()>,
}

impl Relay {
    /// Opens a relay that adds `round_trip` to each connection, and makes the node advertise it from its next start on.
    pub async fn in_front_of(node: &Node, round_trip: Duration) -> Relay {
        let address = free_address();
        node.adjust(&format!("[advertise]\npeer = \"{address}\"\n"));
        let target = node.addresses.peer.clone();
        let mut relay = Relay { address, target, one_way_delay: round_trip / 2, listening: JoinSet::new() };
        relay.open().await;
        relay
    }

    /// Accepts connections again, unless the relay is open already.
    pub async fn open(&mut self) {
        if self.listening.is_empty() {
            let listener = TcpListener::bind(&self.address).await.expect("the port is reserved for this relay");
            self.listening.spawn(accept(listener, self.target.clone(), self.one_way_delay));
        }
    }

    /// Breaks all connections, and refuses new ones.
    pub async fn cut(&mut self) {
        self.listening.shutdown().await;
    }
}

async fn accept(listener: TcpListener, target: String, delay: Duration) {
    let mut connections = JoinSet::new();
    while let Ok((caller, _)) = listener.accept().await {
        let Ok(node) = TcpStream::connect(&target).await else { continue };
        let _ = caller.set_nodelay(true).and(node.set_nodelay(true));
        let (from_caller, to_caller) = caller.into_split();
        let (from_node, to_node) = node.into_split();
        connections.spawn(carry(from_caller, to_node, delay));
        connections.spawn(carry(from_node, to_caller, delay));
    }
}

/// Copies bytes until either side closes. Each byte arrives `delay` after it was sent.
async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sender, mut in_transit) = mpsc::channel::<(Instant, Vec<u8>)>(1_024);
    let read = async move {
        let mut bytes = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut bytes).await {
            if sender.send((Instant::now() + delay, bytes[..count].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((arrives_at, bytes)) = in_transit.recv().await {
            if !delay.is_zero() {
                sleep_until(arrives_at).await;
            }
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}
