"""Tests which profile a restarted scripts/release/build uses. Nothing is compiled."""

# ruff: noqa: D102

import platform

from checkout import Checkout

# The server is a copy of the file `source`, and its profile lists all servers trained so far.
# The optimized build prints its profile, and ends the script.
STAND_INS = {
    "scripts/deps": "",
    "scripts/commit": "",
    "scripts/rocksdb": "",
    "scripts/release/zig": "tools=$PWD PATH=$PWD/bin:$PATH",
    "scripts/release/train": 'cat "$1" >>trained; install -D trained "$2/1.profraw"',
    "bin/rustc": "",
    "bin/rustup": "",
    "bin/profdata": '[ "$1" = show ] || { cp "$5" "$4"; [ -z "$INTERRUPT" ] || kill -9 $PPID; }',
    "bin/cargo": """mkdir -p "$ZIG_GLOBAL_CACHE_DIR/o"
        built=$CARGO_TARGET_DIR/$(uname -m)-unknown-linux-gnu/dist/ranch
        case $RUSTFLAGS in
            *profile-generate*) install -D source "$built" ;;
            *profile-use*) echo "profile: $(cat "${RUSTFLAGS##*=}")." >&2; exit 1 ;;
        esac""",
}


class Resume(Checkout):
    """Runs the real script with stand-ins for its tools."""

    def test_only_a_complete_profile_of_the_same_server_is_reused(self) -> None:
        (self.root / "bin").mkdir()
        for name, text in STAND_INS.items():
            (self.root / name).write_text(f"#!/bin/sh\n{text}\n")
            (self.root / name).chmod(0o755)
        self.git("commit", "--allow-empty", "--message", "Begin")
        self.environment["LLVM_PROFDATA"] = "bin/profdata"
        for source, interrupt, expected in [
            ("a", "while merging", "instrumented server"),
            ("a", "", "profile: aa."),
            ("a", "", "profile: aa."),
            ("b", "", "profile: aab."),
        ]:
            (self.root / "source").write_text(source)
            self.environment["INTERRUPT"] = interrupt
            self.fails(self.script("build", platform.machine()), expected)
