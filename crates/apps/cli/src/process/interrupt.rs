//! Says what Ctrl-C leaves of a change. The process still ends immediately and by that signal, so
//! that a shell also ends the script around it.

use std::io;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use ranch_terminal::notice;
use ranch_terminal::signals::StopSignals;
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;

/// Listens on a separate thread, because the command may be blocked on its input.
pub fn report_outcome() -> io::Result<()> {
    if may_be_ignored() {
        return Ok(());
    }
    let mut signals = Signals::new([SIGINT])?;
    std::thread::Builder::new().name("interrupt".to_owned()).spawn(move || {
        if signals.forever().any(|_| !StopSignals::are_caught()) {
            // The notice can block, so a second Ctrl-C ends the process without it.
            let always = Arc::new(AtomicBool::new(true));
            let _ = signal_hook::flag::register_conditional_default(SIGINT, always);
            notice(if ranch_http_client::stop_changes() {
                "ranch: interrupted; this request may have been applied"
            } else {
                "ranch: interrupted; this request changed nothing"
            });
            // It fails only for an unknown signal.
            let _ = signal_hook::low_level::emulate_default_handler(SIGINT);
        }
    })?;
    Ok(())
}

/// Whether the parent may have shielded this process, as a script does with its background jobs.
/// Only Linux shows that without unsafe code. Elsewhere, a child inherits the shield and tries it.
fn may_be_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    let survives = || Command::new("/bin/sh").args(["-c", "kill -INT $$"]).status();
    mask.map_or_else(
        || survives().ok().is_none_or(|status| status.success()),
        |mask| mask & (1 << (SIGINT - 1)) != 0,
    )
}
