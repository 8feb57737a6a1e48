#!/bin/sh
# The steps that `ranch deploy` adds to those in ../upgrade/machine.sh. The command defines
# `each_unit FUNCTION`, which passes each unit's path and text, `config`, which prints the file, and
# $OWNER, its name in the lease.
# shellcheck disable=SC3013 # dash, bash and BusyBox all have `-ef` and `-nt`.

CONFIG=/etc/ranch/ranch.toml
WANTS=/etc/systemd/system/multi-user.target.wants
# Has the owner of the last lease, and its end in seconds since the boot.
LEASE=/run/ranch-deploy.lease

# A command that another one has overtaken must not go on with its outdated plan.
case $STEP in deploy_greet | deploy_lease | deploy_disable) ;; *)
    [ -z "$OWNER" ] || [ ! -e $LEASE ] || [ "$(cut -d ' ' -f 1 $LEASE)" = "$OWNER" ] ||
        fail "another deployment has taken over this machine" ;;
esac

# Prefixes each line with the name of the fact that it belongs to.
fact() { sed "s/^/$1 /"; echo; }

listens() { ss -Hltnp | grep -q "pid=$(main_pid "$1"),"; }

# Whether the router still is the process $1, and listens. One that keeps exiting may listen briefly.
has_lasted() { [ "$1" = "$(main_pid ranch-router)" ] && listens ranch-router; }

is_member() { grep -qs '^settled = true' "$DATA_DIR/identity.toml"; }

# Whether `ranch node forget-cluster` has run, and the node has joined no cluster since.
has_forgotten() { [ "$(ls /etc/ranch/memberships 2>/dev/null)" = forgotten ]; }

is_ours() { [ "$(stat -c %U "$1")" = ranch ]; }

# Sets $program, and $prefix, below which the units belong.
find_program() {
    program=$(systemctl cat ranch-node 2>/dev/null | sed -n 's/^ExecStart=\([^ ]*\) .*/\1/p' | tail -n 1)
    program=${program:-/usr/local/bin/ranch}
    if [ "$program" = /usr/bin/ranch ]; then prefix=/usr; else prefix=/usr/local; fi
}

# Sets $root to the directory in which the node keeps admin.key, or will keep it.
find_root() {
    root=$(dirname "$DATA_DIR")
    if [ -e "$root/admin.key" ]; then return; fi
    if [ -e "$DATA_DIR/admin.key" ] || mountpoint -q "$DATA_DIR"; then root=$DATA_DIR; fi
    [ "$root" = /var/lib/ranch ] || [ ! -e "$root" ] || is_ours "$root" || root=$DATA_DIR
}

# Runs the installed binary with this machine's admin key, so that the key stays here.
ranch() (
    for name in $(env | sed -n 's/^\(RANCH_[A-Z0-9_]*\)=.*/\1/p'); do unset "$name"; done
    pid=$(main_pid ranch-router)
    [ "$pid" != 0 ] || pid=$(main_pid ranch-node)
    for name in RANCH_ADMIN_KEY RANCH_ROUTER_LISTEN; do
        line=$(grep -zs "^$name=" "/proc/$pid/environ" | tr -d '\0')
        [ -z "$line" ] || export "${line?}"
    done
    RANCH_PATIENCE_S=5 exec timeout 60 "$program" "$@" --config $CONFIG
)

unit_text() { printf '%s' "$1" | sed "s|/usr/local/bin/ranch|$program|"; }

compare_unit() { unit_text "$2" | cmp -s - "$prefix/$1" || echo other_units; }

is_our_binary() { [ -e "$1" ] && [ "$(cksum <"$1")" = "$CHECKSUM" ]; }

# Names the directory of another node on this machine. A running node keeps its database open.
find_other_data() {
    database=$(find "/proc/$node/fd" -lname '*/state/db' -printf %l -quit 2>/dev/null) || true
    for dir in "${database%/state/db}" /var/lib/ranch/* "$(dirname "$DATA_DIR")"/*; do
        if [ -e "$dir/identity.toml" ] && [ ! "$dir" -ef "$DATA_DIR" ]; then
            echo "other_data $dir"
            return
        fi
    done
}

deploy_greet() {
    for tool in systemctl systemd-sysusers systemd-tmpfiles cmp find flock; do
        command -v $tool >/dev/null || fail "$tool is missing: install it"
    done
    echo "architecture $(uname -m)"
    [ ! -e "$STAGE/job" ] || echo job
}

# Lets this command's lease end in $LEASE_S seconds, or else prints the other one. With $TAKES, it
# replaces a lease that has expired, or whose owner is $ENDED.
deploy_lease() {
    umask 077
    exec 8>>$LEASE.lock
    flock -w 10 8
    holder=$OWNER end=0
    [ ! -e $LEASE ] || read -r holder end <$LEASE
    if [ "$holder" = "$OWNER" ] || [ "$holder" = "$ENDED" ] || { [ -n "$TAKES" ] && [ "$end" -le "$(now)" ]; }; then
        echo "$OWNER $(($(now) + LEASE_S))" >$LEASE.new
        mv $LEASE.new $LEASE
    else
        printf 'holder %s\nend %s\n' "$holder" "$end"
    fi
}

# Prints the variables that override settings. A stopped machine will read them from its file.
variables() {
    if [ "$node$router" = 00 ]; then
        sed "s/=[\"']\(.*\)[\"']\$/=\1/" /etc/ranch/ranch.env
    else
        cat "/proc/$router/environ" "/proc/$node/environ" | tr '\0' '\n'
    fi 2>/dev/null | grep -E '^RANCH_(CLUSTER|STORAGE|PLACEMENT|ROUTER|OAUTH|LIMITS|EMBEDDINGS|TLS|LOG|NODE)_'
}

# Whether a program here is connected to the router, or accepts other machines as a proxy would.
has_local_clients() {
    ss -Htnp | grep "pid=$router," | grep -qE ' (127[.0-9]*|\[::1\]):' ||
        ss -Hltnp | grep -qvE "pid=($node|$router|1),|\"sshd\"| (127[.0-9]*|\[::1\])[:%]"
}

# Prints the size of the disk that the data directory is on, or will be on.
measure_disk() {
    dir=$DATA_DIR
    while [ ! -e "$dir" ]; do dir=$(dirname "$dir"); done
    stat -f -c '%S %a %b' "$dir" | {
        read -r block free all && printf 'free_bytes %s\ndisk_bytes %s\n' $((block * free)) $((block * all))
    }
}

# Prints what the plan depends on, and changes nothing.
deploy_survey() {
    find_program
    find_root
    identity=${IDENTITY_DIR:-$root/identity}
    node=$(main_pid ranch-node)
    router=$(main_pid ranch-router)
    if has_local_clients; then echo local_clients; fi
    variables | fact variable
    measure_disk || true
    for unit in ranch-node ranch-router; do [ ! -L $WANTS/$unit.service ] || echo "enabled $unit"; done
    sed -n 's/^node = /id /p' "$DATA_DIR/identity.toml" 2>/dev/null || true
    if is_member; then sed -n 's/^cluster_id = /cluster /p' "$DATA_DIR/identity.toml"; fi
    find_other_data
    [ ! -e "$identity/machine.key" ] || echo key
    [ ! -e "$identity/removed.txt" ] || echo removed
    [ ! -e "$identity/members.toml" ] || fact members <"$identity/members.toml"
    [ ! -e "$root/join.secret" ] || fact secret <"$root/join.secret"
    [ ! -e "$STAGE/drain" ] || echo drain
    if has_forgotten; then echo forgotten; fi
    [ ! -e $CONFIG ] || fact config <$CONFIG
    config | cmp -s - $CONFIG || echo other_text
    # Somebody has edited the file since the node has read it.
    [ "$node" = 0 ] || [ ! $CONFIG -nt "/proc/$node" ] || echo edited
    each_unit compare_unit
    case :$PATH: in *:"${program%/*}":*) ;; *) echo "full_path $program" ;; esac
    [ "$node$router" = 00 ] || ranch status --json 2>/dev/null | fact status
    if has_lasted "$router"; then echo router; else router=0; fi
    if is_our_binary "$program"; then echo has_binary; else echo other_binary; fi
    for pid in $node $router; do
        [ "$pid" = 0 ] || [ "/proc/$pid/exe" -ef "$program" ] || is_our_binary "/proc/$pid/exe" ||
            echo other_binary
    done
    "$program" versions 2>/dev/null | fact versions
    if listens ranch-node; then echo "pid $(main_pid ranch-node)"; fi
}

# Runs a command, and prints its two streams as facts.
capture() {
    errors=$(mktemp)
    "$@" 2>"$errors" | fact output
    fact errors <"$errors"
    rm "$errors"
}

deploy_ask() {
    find_program
    capture ranch $COMMAND ${ARGUMENT:+"$ARGUMENT"}
}

# Connects to the router at $URL as a client. The installed binary may be too old for that.
deploy_probe() {
    find_program
    find_root
    [ ! -x "$RUN/new" ] || program=$RUN/new
    capture env -i "$program" step probe "$URL" ${HAS_OUR_CA:+--ca "${IDENTITY_DIR:-$root/identity}/ca.crt"}
}

enter() {
    cd "$RUN" 2>/dev/null || fail "another command has taken over this machine"
    lock
    find_program
    find_root
}

# Writes standard input to `files`, as the next version of $1, and saves the current one.
stage_file() {
    mkdir -p "files${1%/*}" "saved${1%/*}"
    if [ -e "$1" ]; then cp -p "$1" "saved$1"; cp -p "$1" "files$1"; fi
    (umask 022 && cat >"files$1")
}

stage_unit() { unit_text "$2" | stage_file "$prefix/$1"; }

# Proves that the binary runs here and accepts the file, and prepares the job.
deploy_inspect() {
    enter
    [ -e upload ] || cp "$program" upload
    unpack
    config | stage_file $CONFIG
    each_unit stage_unit
    is_member || [ ! -d "$DATA_DIR" ] || is_ours "$DATA_DIR" ||
        [ -z "$(find "$DATA_DIR/" -mindepth 1 -maxdepth 1 ! -name lost+found)" ] ||
        fail "$DATA_DIR is not empty"
    # A member's units may have drop-ins that allow such a directory.
    is_member || ! readlink -m "$DATA_DIR" | grep -qE '^/(home|root|tmp|var/tmp|run|dev)(/|$)' ||
        fail "the services cannot keep data in $DATA_DIR: use /var/lib/ranch/$NODE_NAME"
    is_member || [ "$(main_pid ranch-node)$(main_pid ranch-router)" != 00 ] || is_new=yes
    # A drop-in may give the node its name.
    name=$(systemctl cat ranch-node 2>/dev/null | sed -n 's/^ExecStart=.*--name[ =]\([^ ]*\).*/\1/p')
    findings=$(env -i PATH="$PATH" ./new step check "$NODE_NAME" ${is_new:+--new} \
        ${name:+--name "$name"} --config "files$CONFIG" 2>&1) || fail "$findings"
    printf '%s' "$findings" | fact findings
    if [ -e "$program" ]; then save_previous; else (umask 022 && mkdir -p "${program%/*}"); fi
    write_job
    # The new file may repair a router that does not run now.
    case $UNITS in *ranch-router) echo ranch-router >router-unit ;; esac
    sync -f .
}

# Writes standard input to the file $2, with the mode $1. The `install` of uutils, as in Ubuntu,
# cannot copy a pipe over a file.
write_file() { rm -f "$2" && (umask 077 && cat >"$2") && chmod "$1" "$2"; }

# The units can write only to /var/lib/ranch, and the backup units look for the admin key there.
allow_root() {
    for unit in node router backup backup-due; do
        install -d -m 755 /etc/systemd/system/ranch-$unit.service.d
        case $unit in
            backup*) printf '[Unit]\nConditionPathExists=|%s/admin.key\n' "$root" ;;
            *) printf '[Unit]\nRequiresMountsFor=%s\n[Service]\nReadWritePaths=%s\n' "$root" "$root" ;;
        esac | write_file 644 /etc/systemd/system/ranch-$unit.service.d/data-dir.conf
    done
    systemctl daemon-reload
}

# Starts the services. A node that serves is left alone, because only a job may restart it.
deploy_start() {
    enter
    if is_member && listens ranch-node; then
        verb=start
    else
        verb=restart
        sh job.sh install
        if ! is_member; then
            for dir in "$root" "$DATA_DIR"; do install -d -m 700 -o ranch -g ranch "$dir"; done
            case $root in /var/lib/ranch | /var/lib/ranch/*) ;; *) allow_root ;; esac
        fi
        if [ -n "$JOIN_SECRET" ]; then
            # Without a secret, that command has kept the old member list.
            if has_forgotten && [ ! -e "$root/join.secret" ]; then
                for file in ca-links.crt members.toml; do rm -f "${IDENTITY_DIR:-$root/identity}/$file"; done
            fi
            echo "$JOIN_SECRET" | write_file 600 join.secret
            install -m 600 -o ranch -g ranch join.secret "$root/join.secret.new"
            rm join.secret
            mv -T "$root/join.secret.new" "$root/join.secret"
        fi
        sync -f "$root" /etc
    fi
    systemctl enable $UNITS
    sync $WANTS
    systemctl $verb $UNITS 9>&-
}

# Starts the router beside a running node. If it fails with its own file, it gets the new one, which
# the node reads after its next restart.
deploy_repair_router() {
    enter
    systemctl enable $UNITS
    sync $WANTS
    systemctl start $UNITS 9>&- || true
    case $UNITS in *ranch-router) ;; *) return ;; esac
    for _ in 1 2 3 4; do
        router=$(main_pid ranch-router)
        sleep 2
        if has_lasted "$router"; then return; fi
    done
    sh job.sh install
    systemctl restart ranch-router 9>&-
}

# Restarts a machine that has failed after `deploy_start` with the files that it had before.
deploy_go_back() {
    enter
    sh job.sh restore
    systemctl restart $UNITS 9>&-
}

# Installs the file, or else $TEXT. It differs only in comments and other nodes, so it needs no restart.
deploy_rewrite() {
    install -d -m 700 "$STAGE"
    lock
    file=$(readlink -f $CONFIG)
    cp -p "$file" "$file.new"
    if [ -n "${TEXT:-}" ]; then printf %s "$TEXT"; else config; fi >"$file.new"
    touch -r "$file" "$file.new"
    sync "$file.new"
    mv "$file.new" "$file"
    sync "${file%/*}"
}

# Runs `ranch step declared` on the request in $REQUEST, whose secrets must not be arguments.
# The previous release lacks that step, and shows its status instead.
deploy_declared() {
    find_program
    if "$program" step declared --help >/dev/null 2>&1; then
        printf %s "$REQUEST" | ranch step declared 2>&1 || true
    else
        ranch status --json 2>/dev/null | tr -d '\n'
    fi
}

deploy_release_drain() { lock; release_drain; }

deploy_forget_secret() { find_root; rm -f "$root/join.secret"; }

deploy_disable() { systemctl disable --now ranch-router ranch-node; }
