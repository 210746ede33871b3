//! Two DNS servers that resolve `node-1.test` to `node-9.test` for this program and its nodes.

use std::{
    fs,
    net::{Ipv4Addr, UdpSocket},
    sync::Once,
    thread,
};

use jangbu_tests::scratch_dir;

use crate::network::{CLIENTS, Network, address, mount_privately};

/// The size of a DNS message's header, which the question follows (RFC 1035, section 4.1).
const HEADER_BYTES: usize = 12;

/// Returns a node's peer address with a host name.
pub(super) fn peer_address(id: u64) -> String {
    format!("node-{id}.test:7401")
}

/// Starts the servers, unless they are running. The first server shares the address of the node `first_at`, so
/// isolating that node makes the server unreachable too.
pub(super) fn start(network: &Network, first_at: u64) {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let bind = |id: u64| UdpSocket::bind((address(id), 53)).expect("the DNS port is free");
        for socket in [network.at_node(first_at, || bind(first_at)), bind(CLIENTS)] {
            thread::spawn(move || serve(&socket));
        }
        override_in_etc("resolv.conf", &format!("nameserver {}\nnameserver {}\n", address(first_at), address(CLIENTS)));
        // Otherwise, lookups might go to the host's systemd-resolved.
        override_in_etc("nsswitch.conf", "hosts: files dns\n");
    });
}

fn override_in_etc(name: &str, text: &str) {
    let path = scratch_dir().join(name);
    fs::write(&path, text).expect("the scratch directory is writable");
    mount_privately(&["--bind", &path.display().to_string(), &format!("/etc/{name}")]);
}

fn serve(socket: &UdpSocket) {
    let mut query = [0_u8; 512];
    while let Ok((length, client)) = socket.recv_from(&mut query) {
        // The client repeats its query if the response is lost.
        let _ = socket.send_to(&respond(&query[..length]), client);
    }
}

/// Returns the response to a query. It has no record unless the query asks for a node's IPv4 address.
fn respond(query: &[u8]) -> Vec<u8> {
    let mut response = query.to_vec();
    response[2..4].copy_from_slice(&[0x81, 0x80]); // the flags of a successful response
    for id in 1..=9 {
        // Each label follows its length. The type is A, and the class is IN.
        let question = format!("\x06node-{id}\x04test\x00\x00\x01\x00\x01");
        if query[HEADER_BYTES..].starts_with(question.as_bytes()) {
            let ip: Ipv4Addr = address(id).parse().expect("a node has an IPv4 address");
            response[7] = 1; // the number of records
            response.extend_from_slice(question.as_bytes());
            response.extend_from_slice(&0_u32.to_be_bytes()); // the time to live
            response.extend_from_slice(&4_u16.to_be_bytes()); // the length of the address
            response.extend_from_slice(&ip.octets());
        }
    }
    response
}
