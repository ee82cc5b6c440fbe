#!/usr/bin/env bash
# open-archives.sh LEVEL: opens data/*-LEVEL.tar.xz with $PLIMSOLL, which is compat-apiLEVEL, or
# compat-api5 for level 6. That program compares rows and indexes with its model, waits for the
# overdue jobs, and writes again.
LEVEL=${1:?the level of a release}
. "$(dirname "$0")/nodes.sh"
set -eE
trap 'echo "failed: $BASH_COMMAND"; tail -n 3 ./*/log-?' ERR
export API3_TOOL=1 API4_TOOL=1 API5_TOOL=1
program() { timeout 300 env -u API3_TOOL -u API4_TOOL -u API5_TOOL "$PLIMSOLL" "$@"; }
# From level 5 on an archive also has the sinks of its feeds.
unpack() { rm -rf "$1" && mkdir "$1" && tar --no-same-owner -xJf "$HERE/data/$1-$LEVEL.tar.xz" -C "$1"; export API5_SINKS=$T/$1; }

# The last phase that the program had filled in each archive, and what it expects of feeds.
in_cluster=5 in_groups=3 in_backup=4 go_on= start_over=
if [ "$LEVEL" -ge 5 ]; then
    in_cluster=4 in_backup=3 go_on=continue start_over=start-over
    # A feed goes on only if its consumer was away for less than a week, so the clock stands two hours after the writing.
    gcc -shared -fPIC -O2 -o clock.so "$HERE/../../cli/tests/cases/clock.c" -ldl
    echo $((($(date -ud '2025-01-15 14:00' +%s) - $(date +%s)) * 1000)) >offset
    export LD_PRELOAD=$T/clock.so CLOCK_OFFSET_FILE=$T/offset
fi

# serve NAME N: replaces the running nodes by those of this cluster.
serve() {
    local i
    for i in "${PIDS[@]}"; do kill -9 "$i"; done
    PIDS=() PORT=$((PORT + 20))
    for i in $(seq "$2"); do start "$1" "$i" "$2" $PORT; done
    for i in $(seq "$2"); do ready $((PORT + 10 + i)); done
    use "$1" "$2" $PORT
}

# killed NAME PHASE: three nodes that were killed after this phase of the program.
killed() {
    local i
    unpack "$1"
    "$PLIMSOLL" certs authority --cluster "$(cat "$1/cluster-id")" --out "$1/cred/authority"
    for i in 1 2 3; do "$PLIMSOLL" certs node $i --authority "$1/cred/authority" --out "$1/cred/node-$i"; done
    "$PLIMSOLL" certs client --authority "$1/cred/authority" --out "$1/cred/client"
    serve "$1" 3
    for i in 1 2 3; do PLIMSOLL_NODES=$i=127.0.0.1:$((PORT + i)) program rows "$2"; done
    program check "$2" $go_on
    for i in $(seq 100); do "$PLIMSOLL" status >said 2>&1 && grep -x 'the cluster is at level [0-9]*' said && return; sleep .3; done
    cat said
    return 1
}

# filled NAME COMMAND...: a new node, into which the command has written.
filled() {
    cluster "$1" 1
    serve "$1" 1
    "$PLIMSOLL" "${@:2}"
}

unpack embedded
program read embedded/embedded $go_on
killed cluster $in_cluster
killed groups $in_groups
unpack backup
"$PLIMSOLL" backup verify backup/archive
filled last restore backup/archive
program check $in_backup $start_over
unpack backup
filled earlier restore backup/archive --at "$(cat backup/moment)"
program check $((in_backup - 1)) $start_over
unpack export
filled imported import export/export.jsonl
if [ "$LEVEL" = 3 ]; then program rows $in_backup; else program check $in_backup $start_over; fi
