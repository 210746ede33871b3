//! Compiles the part of etcd's API that the comparison uses, without `protoc`, which etcd's own client crate needs.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const CONTRACT: &str = "proto/etcd.proto";
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed={CONTRACT}");
    tonic_prost_build::configure().build_server(false).bytes(".").compile_fds(protox::compile([CONTRACT], ["."])?)?;
    Ok(())
}
