//! Compiles `schema/*.proto` to Rust. protox replaces protoc, which then need not be installed.

use protox::prost_reflect::prost::Message as _;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=schema");
    let files = protox::compile(["schema/link.proto", "schema/job.proto"], ["schema"])?;
    let descriptors = std::path::Path::new(&std::env::var("OUT_DIR")?).join("descriptors.bin");
    let mut bare = files.clone();
    bare.file.iter_mut().for_each(|file| file.source_code_info = None);
    std::fs::write(descriptors, bare.encode_to_vec())?;
    let mut config = tonic_prost_build::Config::new();
    config.bytes(["."]);
    // `src/command/wire.rs` encodes and decodes this message.
    config.extern_path(".ranch.v1.Command", "crate::Command");
    // These fields are large and rarely set. Unboxed, they would enlarge the messages of every
    // write.
    config.boxed(".ranch.v1.CommandResult.range").boxed(".ranch.v1.Request.body.meta");
    config.boxed(".ranch.v1.RangeProgress.erasure").boxed(".ranch.v1.Request.body.gossip");
    config.boxed(".ranch.v1.Reply.body.meta").boxed(".ranch.v1.StepPlan.action.long_op");
    // These fields are rarely set. Unboxed, they would enlarge every operation and change.
    config.boxed(".ranch.v1.ChangeDetails.ancestors");
    config.boxed(".ranch.v1.Operation.ancestors");
    config.boxed(".ranch.v1.Op.undone").boxed(".ranch.v1.ChangeDetails.undone");
    config.boxed(".ranch.v1.Op.origin").boxed(".ranch.v1.ChangeDetails.origin");
    config.boxed(".ranch.v1.Op.folder_move").boxed(".ranch.v1.ChangeDetails.folder_move");
    config.boxed(".ranch.v1.CommandResult.upload");
    config.boxed(".ranch.v1.Op.uploaded").boxed(".ranch.v1.ReadReply.kind.version");
    config.boxed(".ranch.v1.CommandResult.overtaken");
    config.boxed(".ranch.v1.RangeProgress.operation");
    config.boxed(".ranch.v1.Reply.body.status").boxed(".ranch.v1.Reply.body.gossip");
    // Every process keeps all keys in memory, and few of them have a parent.
    config.boxed(".ranch.v1.KeyRecord.grant").boxed(".ranch.v1.KeyRecord.parent");
    // These contain secrets, which the `Debug` in `join_token.rs` or `secret_setting.rs` omits.
    let with_secrets = ["JoinRequest", "JoinReply", "SecretSetting", "SetSecret"];
    config.skip_debug(with_secrets.map(|name| format!(".ranch.v1.{name}")));
    config.compile_fds(files)?;
    Ok(())
}
