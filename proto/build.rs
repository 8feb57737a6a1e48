//! Compiles `schema/*.proto` to Rust. protox replaces protoc, which then need not be installed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=schema");
    let files = protox::compile(["schema/link.proto"], ["schema"])?;
    let mut config = tonic_prost_build::Config::new();
    config.bytes(["."]);
    config.boxed(".ranch.v1.Command.move_step");
    // Rare, and too large for every operation and change.
    config.boxed(".ranch.v1.Op.origin").boxed(".ranch.v1.ChangeDetails.origin");
    // Contains a secret. `join_token` implements `Debug` for it.
    config.skip_debug([".ranch.v1.JoinRequest"]);
    config.compile_fds(files)?;
    Ok(())
}
