#!/bin/sh
# The steps of an upgrade on one machine. $STEP names the function to run, and $STAGE is the
# directory with the uploaded file and the previous binary.

main_pid() { systemctl show --property=MainPID --value "$1"; }

prepare() {
    [ -z "$NODE_PID" ] || [ "$NODE_PID" = "$(main_pid ranch-node)" ] ||
        fail "the node does not run as the service ranch-node: use --restart instead"
    install -d -m 700 "$STAGE"
}

# Proves that the new binary runs here.
inspect() {
    [ "$(wc -c <"$STAGE/upload")" = "$UPLOAD_BYTES" ] || fail "the upload is incomplete"
    if [ -n "$IN_PACKAGE" ]; then
        dpkg-deb --fsys-tarfile "$STAGE/upload" | tar -xO "./$IN_PACKAGE" >"$STAGE/new"
    else
        mv "$STAGE/upload" "$STAGE/new"
    fi
    chmod 755 "$STAGE/new"
    "$STAGE/new" versions

    # The file on disk may already be newer than the running process.
    pid=${NODE_PID:-$(main_pid ranch-router)}
    if [ "$pid" != 0 ]; then
        program=$(tr '\0' '\n' <"/proc/$pid/cmdline" | head -n 1)
        running=/proc/$pid/exe
    fi
    program=$(command -v "${program:-ranch}") || fail "cannot find the installed ranch"
    cp "${running:-$program}" "$STAGE/previous"
    readlink -f "$program" >"$STAGE/path"
}

# The node keeps its database directory open, wherever that is configured.
hold() {
    database=$(find "/proc/$NODE_PID/fd" -lname '*/state/db' -print -quit 2>/dev/null) || true
    [ -n "$database" ] || fail "cannot find the node's data directory"
    echo "$CLUSTER_VERSION" >"$STAGE/hold"
    install -m 644 "$STAGE/hold" "$database/../../$HOLD_FILE"
    sync "$database/../../$HOLD_FILE" "$database/../.."
}

replace_binary() {
    path=$(cat "$STAGE/path")
    install -m 755 "$1" "$path.new"
    sync "$path.new"
    mv "$path.new" "$path"
}

install_new() {
    if [ -n "$IN_PACKAGE" ]; then dpkg --install "$STAGE/upload"; else replace_binary "$STAGE/new"; fi
}

install_previous() { replace_binary "$STAGE/previous"; }

restart_node() { systemctl restart ranch-node; }

has_router() { if systemctl is-active ranch-router >/dev/null; then echo yes; fi; }

# Waits until the new process has survived a second, listens, and has a connection.
restart_router() {
    systemctl restart ranch-router
    for _ in $(seq 30); do
        pid=$(main_pid ranch-router)
        sleep 1
        if ss -Hltnp | grep -q "pid=$pid," && ss -Htnp | grep -q "pid=$pid,"; then return; fi
    done
    fail "the router did not come back: see journalctl -u ranch-router"
}

clean_up() { rm -f "$STAGE/upload" "$STAGE/new" "$STAGE/hold"; }

"$STEP"
