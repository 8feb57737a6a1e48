//! The `ranch` binary: nodes, routers, and the commands to use and administrate a ranch.

use std::process::ExitCode;

/// Names the CPU instructions that `scripts/rocksdb` compiles `RocksDB` for, if this processor
/// lacks them.
#[cfg(feature = "server")]
fn missing_instructions() -> Option<&'static str> {
    #[cfg(target_arch = "x86_64")]
    if !is_x86_feature_detected!("sse4.2") || !is_x86_feature_detected!("pclmulqdq") {
        return Some("SSE 4.2 and PCLMUL");
    }
    #[cfg(target_arch = "aarch64")]
    if !std::arch::is_aarch64_feature_detected!("crc") {
        return Some("CRC32");
    }
    None
}

fn main() -> ExitCode {
    #[cfg(feature = "server")]
    if let Some(missing) = missing_instructions() {
        eprintln!("ranch: this processor lacks the instructions {missing}; use a newer machine");
        return ExitCode::FAILURE;
    }
    // The kernel zeroes a whole huge page at its first access. With huge pages, the start of a node
    // takes twice the memory and three times the processor time, which slows down other processes.
    // If they cannot be disabled, everything still works.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    ranch::main(option_env!("RANCH_COMMIT"))
}
