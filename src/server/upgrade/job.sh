#!/bin/sh
# Upgrades this machine, or returns it to its previous binary, without the operator's command.
#
# It runs in the directory that machine.sh has prepared, and starts over after a power cut. It is a
# script, because the new binary may be broken and the previous one may be any release. It does not
# exit on errors, so that it also rolls back if it cannot write its own files.
#
# For `ranch deploy`, `files` has the units and the configuration, and `saved` those that they replace.

# Seconds for which a new process must listen.
STABLE_S=2
# Seconds without a lasting process after which a service counts as broken.
CRASHING_S=8
# Minimum seconds for each wait during a rollback.
UNDO_WAIT_S=60

export LC_ALL=C
program=$(cat program)
# Each is empty unless the upgrade includes that service.
node=$(cat node-unit)
router=$(cat router-unit)

# The command reads the file at any moment, and must never get parts of two lines.
say() { echo "$*" | tee progress.new && mv progress.new progress; }

# The time of day may jump, especially after a boot.
now() { cut -d . -f 1 /proc/uptime; }

main_pid() { systemctl show --property=MainPID --value "$1"; }

listens() { ss -Hltnp | grep -q "pid=$(main_pid "$1"),"; }

runs() { cmp -s "$2" "/proc/$(main_pid "$1")/exe" && listens "$1"; }

# The previous binary may not know the settings of a deployment.
if [ -d files ]; then client=new; else client=previous; fi
ranch() { env -i timeout 20 ./$client "$@" 2>/dev/null; }

# Prints `node STATE DUTY` for this machine's node, and `check CODE` for each finding.
status() { ranch status --json | ./reader step read-status "$(cat name)" 2>/dev/null; }

is_up() { status | grep -q '^node up '; }

# The status needs a router and an admin key here, so it counts only if it has worked before.
is_serving() {
    if [ -e has-status ]; then
        is_up
    else
        [ "$1" = ranch-node ] || ss -Htnp | grep -q "pid=$(main_pid "$1"),"
    fi
}

# The functions below set $error if they fail.

# Waits until the service $1 keeps listening, and passes the check $2.
await() {
    deadline=$(($(now) + WAIT_S)) stable=0 crashing=0
    while :; do
        pid=$(main_pid "$1")
        sleep 1
        if [ "$pid" = 0 ] || [ "$pid" != "$(main_pid "$1")" ]; then
            # A shutdown stops the services before this job, which continues after the boot.
            [ "$(systemctl is-system-running 2>/dev/null)" != stopping ] || exit 0
            stable=0 crashing=$((crashing + 1))
        elif listens "$1"; then
            stable=$((stable + 1))
            if [ $stable -ge $STABLE_S ] && "$2" "$1"; then return 0; fi
        fi
        error="$1 keeps exiting: see journalctl -u $1"
        [ $crashing -lt $CRASHING_S ] || return 1
        error="$1 did not become healthy within $WAIT_S s: see journalctl -u $1"
        [ "$(now)" -le $deadline ] || return 1
    done
}

replace_binary() {
    error=$({
        install -m 755 "$1" "$program.new" && sync "$program.new" &&
            mv "$program.new" "$program" && sync "${program%/*}"
    } 2>&1) && return
    rm -f "$program.new"
    return 1
}

# Copies the tree $1 over the root directory.
copy_files() {
    for file in $([ ! -d "$1" ] || find "$1" -type f); do
        target=$(readlink -m "${file#"$1"}")
        error=$({
            (umask 022 && mkdir -p "${target%/*}") && cp -p "$file" "$target.new" &&
                sync "$target.new" && mv "$target.new" "$target" && sync "${target%/*}"
        } 2>&1) || return
    done
}

replace_files() {
    [ -d "$1" ] || return 0
    copy_files "$1" && error=$({
        systemd-sysusers ranch.conf && systemd-tmpfiles --create ranch.conf && systemctl daemon-reload
    } 2>&1)
}

# Installs the package $1, and waits up to $2 seconds for dpkg's lock.
install_package() {
    deadline=$(($(now) + $2))
    until error=$(dpkg --install "$1" 2>&1); do
        case $error in *"locked by another process"*) ;; *) return 1 ;; esac
        error="the package manager is still busy after $2 s"
        [ "$(now)" -lt $deadline ] || return 1
        say "waiting for the package manager"
        sleep 2
    done
    # dpkg may not have made its last renames durable.
    sync -f "$program"
}

install_new() {
    if cmp -s upload new; then replace_binary new; else install_package upload "$WAIT_S"; fi &&
        replace_files files
}

# Runs at a boot, before the services. They would start the new node together with an unproven
# router, and so could raise the cluster version.
rewind() {
    [ ! -e has-new-node ] || return 0
    { cmp -s previous "$program" || replace_binary previous; } && copy_files saved ||
        echo "cannot put the previous binary back: $error"
}

# Creates the file $1 so that it survives a power cut.
mark() { touch "$1" && sync "$1" .; }

# After a boot, the node may still be starting. A previous node that has worked counts in any case.
has_node() {
    [ -n "$node" ] || return
    listens "$node" || { systemctl start "$node" && await "$node" true; } ||
        { [ -e has-status ] && [ ! -e has-new-node ]; }
}

go_forward() {
    # The router goes first, unless it lacks its node: the last new node lets the cluster version
    # rise, and a broken router could then no longer be rolled back.
    if has_node; then units="$router $node"; else units="$node $router"; fi
    if is_up; then mark has-status; fi
    install_new || return
    for unit in $units; do
        [ "$unit" != "$node" ] || mark has-new-node
        say "restarting its ${unit#ranch-}"
        systemctl restart "$unit"
        await "$unit" is_serving || return
    done
}

# Whether the service $1 may have started with a deployment's files.
has_new_files() { [ -d files ] && { [ "$1" != "$node" ] || [ -e has-new-node ]; }; }

go_back() {
    say "returning to its previous binary$([ ! -d files ] || echo " and settings")"
    is_package_due=
    if [ -e previous.deb ]; then
        # The services must not stay down because the package manager is busy.
        { dpkg-query -s ranch | cmp -s - installed && cmp -s previous "$program"; } ||
            install_package previous.deb 0 || is_package_due=yes
    fi
    cmp -s previous "$program" || replace_binary previous || return
    replace_files saved || return
    for unit in $node $router; do
        runs "$unit" previous && ! has_new_files "$unit" || systemctl restart "$unit"
    done
    is_back=yes
    for unit in $node $router; do await "$unit" is_serving || { is_back=; break; }; done
    [ -z "$is_package_due" ] || install_package previous.deb "$WAIT_S" || return
    [ -n "$is_back" ]
}

undo() {
    [ "$WAIT_S" -ge $UNDO_WAIT_S ] || WAIT_S=$UNDO_WAIT_S
    outcome="undone: $reason"
    go_back && return
    outcome="stuck: ${reason:+$reason; then }$error"
    if [ -z "$node" ] || await "$node" true; then return; fi
    # The cluster version may have risen while the new binary ran. Only that binary starts then.
    say "its previous binary does not start; trying the new one again"
    if install_new && systemctl restart "$node" && await "$node" true; then
        outcome="$outcome. Only the new binary starts, so it stays"
    elif go_back; then
        outcome="undone: $reason"
    fi
}

upgrade() {
    if [ -z "$reason" ]; then
        outcome="upgraded: $router"
        go_forward && return
        reason=$error
        echo "$reason" >reason && sync reason .
    fi
    undo
}

# Ends the upgrade's drain once the replicas have caught up. If that takes long, or this machine
# has no admin key, the command does it. A node that leaves is not shown as draining.
undrain() {
    for _ in $(seq 30); do
        [ -e ../drain ] || return
        # A busy machine may miss one request for the status.
        facts=$(status) || [ -e has-status ] || return
        if echo "$facts" | grep -q '^node up '; then
            echo "$facts" | grep -qx 'node up draining' || return
            if ! echo "$facts" | grep -q '^check replica_'; then
                ranch node undrain "$(cat name)" && rm ../drain && return
            fi
        fi
        sleep 1
    done
}

case $1 in
    rewind) rewind; exit ;;
    # For a machine that does not serve, the command decides whether it gets its files back.
    install) install_new && exit; echo "$error" >&2; exit 1 ;;
    restore) replace_files saved && exit; echo "$error" >&2; exit 1 ;;
esac
reason=$(cat reason 2>/dev/null)
"$TASK"
case $outcome in upgraded:* | undone:*) undrain ;; esac
echo "$outcome" | paste -sd " " | tee "$TASK.outcome"
sync "$TASK.outcome" .
rm -f ../job progress
sync ..
if [ -e "$UNIT_FILE" ]; then
    systemctl disable --no-reload ranch-upgrade
    rm "$UNIT_FILE"
fi
