//! Generates the client and the server of the gRPC service. Its messages are in `ranch-proto`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../../../proto/schema/link.proto");
    let files = protox::compile(["../../../proto/schema/link.proto"], ["../../../proto/schema"])?;
    let mut config = tonic_prost_build::Config::new();
    config.extern_path(".ranch.v1", "::ranch_proto::schema");
    config.extern_path(".ranch.v1.Envelope", "crate::link::Envelope");
    tonic_prost_build::configure().compile_fds_with_config(files, config)?;
    Ok(())
}
