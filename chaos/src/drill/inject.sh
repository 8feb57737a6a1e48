#!/bin/sh
# Runs the fault script in $FAULT on the target. The fault has its own session and log file, so it
# ends on time whatever happens to the drill or its ssh connection.

log=$(mktemp)
trap 'cat "$log" >&2; rm -f "$log"' EXIT
setsid --fork --wait sh -euc '
    eval "$FAULT"
    trap undo EXIT
    trap "exit 1" HUP INT TERM
    inject
    sleep "$HOLD_S"
' >"$log" 2>&1
