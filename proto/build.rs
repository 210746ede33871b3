//! Compiles the .proto files to Rust without `protoc`, and stores their descriptors for gRPC reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

const CLIENT_API: &[&str] = &["jangbu/v1/ledger.proto", "cluster/v1/operator.proto", "cluster/v1/admin.proto"];
const PEER_API: &[&str] = &["cluster/v1/peer.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    // protox doesn't tell Cargo which files it read.
    println!("cargo:rerun-if-changed=build.rs");
    for file in CLIENT_API.iter().chain(PEER_API) {
        println!("cargo:rerun-if-changed={file}");
    }

    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("client_api.bin"), protox::compile(CLIENT_API, ["."])?.encode_to_vec())?;

    let all = protox::compile(CLIENT_API.iter().chain(PEER_API), ["."])?;
    tonic_prost_build::configure()
        .build_server(cfg!(feature = "server"))
        .bytes(".")
        // Decoding copies each transfer, so the fields that few transfers have take only a pointer's space.
        .boxed(".jangbu.v1.Account.names")
        .boxed(".jangbu.v1.Transfer.names")
        .boxed(".jangbu.v1.Transfer.leg")
        .boxed(".jangbu.v1.Transfer.limit")
        .boxed(".jangbu.v1.Transfer.original_id")
        .boxed(".jangbu.v1.RecordText.leg")
        // The control state is comparable. prost derives `Eq` only for messages without lists of messages.
        .message_attribute(".jangbu.v1.Declaration", "#[derive(Eq)]")
        .extern_path(".jangbu.v1.Uint128", "crate::uint128::Uint128")
        .codec_path("crate::codec::CheckedCodec")
        .compile_fds(all)?;
    Ok(())
}
