#!/usr/bin/env bash
# Measures the speed of backups relative to that of their disk, the effect of a rate-limited backup on
# client latency, and the time to verify a backup and to restore it into an empty ranch. Prints
# Markdown. Exits with 1 if a request failed, or if the restored data differs.
#
#   scripts/measure/backup [--mib 1024] [--rate 500] [--throttle 32] [--rounds 3]
#
# --mib: data to store; --rate: requests per second during backups; --throttle: rate limit of those
# backups in MiB/s (the default of `ranch backup`); --rounds: number of alternations between load alone
# and load with a backup. The three nodes, the backup and the file that dd measures with are on the same
# disk. The page cache is dropped before reads. `lib` describes the load and the environment variables.
set -euo pipefail
# shellcheck source=scripts/measure/lib
source "$(dirname "${BASH_SOURCE[0]}")/lib"

mib=1024 rate=500 throttle=32 rounds=3
slice=5 # seconds
options mib rate throttle rounds -- "$@"

# Drops the files in this directory from the page cache.
forget() {
    sync -f .
    find . -type f -size +64k -exec dd if={} iflag=nocache count=0 status=none \;
}

# Runs a command; sets `took`.
timed() {
    local began=$EPOCHREALTIME
    "$@"
    took=$(since "$began")
}

copy() { dd if="$1" of="$2" bs=1M status=none "${@:3}"; }

# Measures the disk. Sets `disk_write` (through the page cache, as a backup writes), `disk_direct`
# (without it) and `disk_read`.
measure_disk() {
    say "measuring the disk"
    copy /dev/urandom dd.from count="$mib" iflag=fullblock
    sync -f .
    timed copy dd.from dd.to conv=fdatasync
    disk_write=$(ratio "$mib" "$took")
    timed copy dd.from dd.to conv=fdatasync oflag=direct
    disk_direct=$(ratio "$mib" "$took")
    timed copy dd.to /dev/null iflag=direct
    disk_read=$(ratio "$mib" "$took")
    rm -f dd.from dd.to
}

back_up() { "$RANCH" backup "$1" --rate-mb-s "$2" --json >"$1.json" 2>>backup.log; }

# Collects the slices of load during a backup, except the one in which it ends. Starts at the beginning
# of a slice.
beside_a_backup() {
    rm -rf throttled
    sync -f .
    load_cut between
    back_up throttled "$throttle" || die "a backup failed: $(tail -1 backup.log)"
    load_take beside
    load_cut between
}

# Prints a row. Arguments: label, seconds, MiB.
sped() {
    local speed
    speed=$(ratio "$3" "$2")
    echo "| $1 | $2 | $speed | $(ratio "$speed" "$disk_direct") | $(ratio "$speed" "$disk_write") | $(ratio "$speed" "$disk_read") |"
}

begin
found 1 2 3
fill "$mib"
rest
measure_disk

say "backup without a rate limit"
forget
timed back_up full 0
backed_up=$took stored=$(jq '.new_bytes / 1048576 | round' full.json)
forget
say "next backup, without new data"
timed back_up full 0
again=$took

load_begin "$rate" "$slice"
: >beside
for ((round = 1; round <= rounds; round++)); do
    say "round $round of $rounds: load with a backup at $throttle MiB/s, and without"
    before=$(wc -l <beside)
    beside_a_backup
    ((longer = $(wc -l <beside) - before)) || die "a backup at $throttle MiB/s is over within $slice s: raise --mib or lower --throttle"
    for ((i = 0; i < longer; i++)); do load_cut alone; done
done
load_end

say "verifying"
forget
timed "$RANCH" verify full >verify.out
verified=$took

say "restoring into an empty ranch"
stop_all
rm -rf data"$port" throttled
use_ports $((port + 10))
found 1 2 3
forget
timed "$RANCH" restore full --json >restore.json 2>restore.log
restored=$took
all_alike && alike=yes || alike=no
scrolls=$(jq .scrolls full.json) there=$(jq .scrolls restore.json)
# Back up the restored ranch: identical data has identical chunks.
back_up full 0
new=$(jq .new_bytes full.json)

cat <<END

The disk, $mib MiB at a time: $disk_direct MiB/s written around the cache, $disk_write through it with one sync in the end, \
$disk_read read around it.

| $stored MiB | seconds | MiB/s | to the disk's writing, around the cache | through it | to its reading |
|---|---|---|---|---|---|
$(sped 'a first backup, no limit' "$backed_up" "$stored")
$(sped 'the next one, nothing new' "$again" "$stored")
$(sped '`ranch verify`' "$verified" "$stored")
$(sped '`ranch restore` into an empty ranch' "$restored" "$stored")

Beside a backup at $throttle MiB/s, $rate requests a second:

$load_heading
$(load_row 'load alone' alone)
$(load_row 'beside a backup' beside)

p99 to that of load alone: $(p99_ratio beside alone).
Scrolls backed up and restored: $scrolls and $there; new bytes in a backup of what was restored: $new; \
all replicas identical: $alike
END
[[ $alike == yes ]] || { cat verify.out >&2; exit 1; }
((scrolls == there)) && none_failed alone beside between
