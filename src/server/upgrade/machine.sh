#!/bin/sh
# The steps that `ranch upgrade` and `ranch deploy` run on a machine. $STEP names the function. Every
# step can be repeated or cut off, because only the job in job.sh changes a machine that serves.
#
#   $STAGE/job    exists while a job is pending, and runs it
#   $STAGE/lock   is held while that job runs
#   $STAGE/drain  says that the node's drain is an upgrade's, not the operator's
#   $RUN          has one command's files. A later command deletes it, so late steps fail.

main_pid() { systemctl show --property=MainPID --value "$1"; }

now() { cut -d . -f 1 /proc/uptime; }

has_systemd() { [ -d /run/systemd/system ]; }

# Keeps jobs and other commands out until this step ends.
lock() {
    exec 9>>"$STAGE/lock"
    flock -w 10 9 && [ ! -e "$STAGE/job" ] ||
        fail "another upgrade is running here: run this command again to wait for it"
}

prepare() {
    [ -z "$NODE_PID" ] || [ "$NODE_PID" = "$(main_pid ranch-node)" ] ||
        fail "the node does not run as the service ranch-node: use --restart instead"
    for tool in cmp flock; do
        command -v $tool >/dev/null || fail "$tool is missing: install it"
    done
    install -d -m 700 "$STAGE"
    lock
    rm -rf "$STAGE"/run-* "$STAGE/log"
    mkdir "$RUN"
}

# Proves that the new binary runs here and accepts the configuration, and saves what a rollback needs.
inspect() {
    lock
    unpack
    error=$(RANCH_CHECK_PIDS="$NODE_PID $(main_pid ranch-router)" ./new versions 2>&1 >/dev/null) ||
        fail "the new binary rejects the configuration: ${error#ranch: }; nothing was changed"
    save_previous
    write_job
}

unpack() {
    [ "$(wc -c <upload)" = "$UPLOAD_BYTES" ] || fail "the upload is incomplete"
    if [ -n "$IN_PACKAGE" ]; then
        dpkg-deb --fsys-tarfile upload | tar -xO "./$IN_PACKAGE" >new
    else
        [ -e new ] || ln upload new
    fi
    chmod 755 new
    ./new versions >/dev/null
}

# Sets $program to the services' binary, and $running to that of their process.
find_running() {
    pid=${NODE_PID:-$(main_pid ranch-router)}
    if [ "$pid" != 0 ]; then
        program=$(tr '\0' '\n' <"/proc/$pid/cmdline" | head -n 1)
        running=/proc/$pid/exe
    fi
    program=$(command -v "${program:-ranch}") || fail "cannot find the installed ranch"
    program=$(readlink -f "$program")
}

# Prints `yes` if the package would replace the services' binary. `ranch deploy`, for example, has
# installed it elsewhere.
takes_package() {
    find_running
    if command -v dpkg >/dev/null && [ "$program" = "$(readlink -m "/$IN_PACKAGE")" ]; then
        echo yes
    fi
}

save_previous() {
    find_running
    # The file on disk may already be newer than the running process.
    cp "${running:-$program}" previous
    if [ -n "$IN_PACKAGE" ] && dpkg-query -s ranch 2>&1 | grep -q '^Status:.* installed'; then
        repack
    fi
}

write_job() {
    if systemctl is-active ranch-router >/dev/null; then echo ranch-router; fi >router-unit
    echo "$NODE_UNIT" >node-unit
    printf '%s' "$JOB" >job.sh
    echo "$program" >program
    echo "$NODE_NAME" >name
    find_reader 2>/dev/null || echo "no reader"
    sync ./* . "$STAGE" "$STAGE/.."
}

# Chooses the binary that reads the status for the job. If neither can, the command sends its own.
find_reader() {
    [ ! -e own ] || chmod 755 own
    for binary in previous new own; do
        facts=$(echo '{"checks": [{"code": "x"}]}' | timeout 20 "./$binary" step read-status x) || true
        if [ "$facts" = "check x" ]; then ln -f "$binary" reader; return; fi
    done
    false
}

# Rebuilds the installed package, of which dpkg keeps no copy.
repack() {
    umask 022
    rm -rf package
    mkdir -p package/DEBIAN
    dpkg-query -s ranch >installed
    grep -Ev '^(Status|Config-Version):' installed >package/DEBIAN/control
    for file in $(dpkg-query --control-path ranch); do cp "$file" "package/DEBIAN/${file##*.}"; done
    # Minimal systems do not install manual pages.
    dpkg-query -L ranch | sed -n 's|^/||p' |
        tar -cC / --no-recursion --dereference --ignore-failed-read -T - | tar -xC package
    [ ! -e "package$program" ] || cp previous "package$program"
    dpkg-deb -Znone --build package previous.deb
    rm -r package
}

# The node keeps its database directory open, wherever that is configured.
hold() {
    database=$(find "/proc/$NODE_PID/fd" -lname '*/state/db' -print -quit 2>/dev/null) || true
    [ -n "$database" ] || fail "cannot find the node's data directory"
    echo "$CLUSTER_VERSION" >hold
    install -m 644 hold "$database/../../$HOLD_FILE"
    sync "$database/../../$HOLD_FILE" "$database/../.."
}

claim_drain() {
    case $DUTY in draining | leaving) ;; *) touch "$STAGE/drain" && sync "$STAGE" ;; esac
    [ ! -e "$STAGE/drain" ] || echo claimed
}

release_drain() { rm -f "$STAGE/drain" && sync "$STAGE"; }

# Starts the job that runs the function $1 of job.sh, unless it has been started before.
submit() {
    if grep -qs "$RUN" "$STAGE/job" || [ -e "$1.outcome" ]; then return; fi
    lock
    if has_systemd; then
        cat >"$UNIT_FILE" <<END
# Written by ranch upgrade. It continues after a boot, and deletes itself in the end.
[Unit]
Description=Ranch upgrade
Before=ranch-node.service ranch-router.service
ConditionPathExists=$STAGE/job
RequiresMountsFor=$STAGE

[Service]
ExecStartPre=-$(command -v flock) -o $STAGE/lock sh $STAGE/job rewind
ExecStart=$(command -v flock) -o $STAGE/lock sh $STAGE/job
SyslogIdentifier=ranch-upgrade
# flock turns the job's death by a signal into an exit status.
Restart=on-failure

[Install]
WantedBy=multi-user.target
END
        systemctl enable ranch-upgrade
        sync -f "$UNIT_FILE"
    fi
    echo "cd $RUN && TASK=$1 WAIT_S=$WAIT_S UNIT_FILE=$UNIT_FILE exec sh job.sh \$1" >job
    sync job
    mv job "$STAGE/job"
    sync "$STAGE"
    exec 9>&-
    launch
}

launch() {
    if has_systemd && systemctl start --no-block ranch-upgrade; then return; fi
    setsid --fork flock -o "$STAGE/lock" sh "$STAGE/job" >>"$STAGE/log" 2>&1
}

# Waits up to 20 s for the job, and resumes it if it was killed. Prints its progress as soon as
# that differs from $SEEN, or else the file $1 once no job is left.
follow() {
    deadline=$(($(now) + 20))
    while :; do
        if [ ! -e "$STAGE/lock" ] || flock -n "$STAGE/lock" true; then
            if [ ! -e "$STAGE/job" ]; then cat "$1"; return; fi
            launch
        fi
        sleep 0.5
        progress=$(cat "$STAGE"/run-*/progress 2>/dev/null) || true
        [ "${progress:=$SEEN}" = "$SEEN" ] && [ "$(now)" -lt $deadline ] || break
    done
    echo "running: $progress"
}

settle() { follow /dev/null; }

upgrade() { submit upgrade; follow upgrade.outcome; }

undo() { submit undo; follow undo.outcome; }

clean_up() {
    [ ! -e "$RUN/previous" ] || mv "$RUN/previous" "$STAGE/previous"
    rm -rf "$RUN"
}

case $STEP in
    settle | prepare | clean_up | deploy_*) ;;
    *) cd "$RUN" 2>/dev/null || fail "another upgrade has taken over this machine" ;;
esac
"$STEP"
