# What the scripts of the benchmarks in tests/bench share. Sourced by them.

benches=$(dirname "$(realpath "${BASH_SOURCE[0]}")")

# program_of BENCH [CARGO_ARGUMENT ...]: prints PROGRAM if that is set, and otherwise builds it.
program_of() {
    if [ -n "${PROGRAM:-}" ]; then
        realpath -e "$PROGRAM"
    else
        cargo bench --locked -p plimsoll-bench --bench "$@" --no-run --message-format json-render-diagnostics |
            sed -n 's/.*"executable":"\([^"]*\)".*/\1/p'
    fi
}

# Goes to a new directory in SCRATCH. At the end it is removed, with whatever still runs in it.
enter_scratch() {
    [ -z "${KEEP:-}" ] || { mkdir -p "$KEEP"; KEEP=$(realpath "$KEEP"); }
    unset "${!PLIMSOLL_@}"
    work=$(realpath "$(mktemp -d -p "${SCRATCH:-/var/tmp}")"); cd "$work"; running=
    trap '[ -z "$running" ] || kill "$running" 2>/dev/null || true; stop_postgres; cd /; rm -rf "$work"' EXIT
    trap 'exit 2' TERM INT
}

# run COMMAND...: runs it such that a signal to the script ends it at once.
run() {
    "$@" & running=$!
    wait "$running" || { running=; [ ! -f nodes.log ] || tail nodes.log >&2; exit 1; }
    running=
}

# count COMMAND...: runs it under callgrind and still.c, and leaves profiles for cost/figures.py.
count() {
    [ -x "$work/still" ] || cc -O2 "$benches/cost/still.c" -o "$work/still"
    # Callgrind would count each byte of `rep movsb` as an instruction.
    GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold=1000000000:glibc.cpu.x86_rep_stosb_threshold=1000000000 \
        run "$work/still" valgrind -q --tool=callgrind --trace-children=yes --vgdb=no --callgrind-out-file=counts.%p "$@"
}

postgres_owner=(); [ "$(id -u)" != 0 ] || postgres_owner=(setpriv --reuid=nobody "--regid=$(id -g nobody)" --clear-groups)

# start_postgres [SETTING ...]: starts a primary that waits for one of its two standbys, on the
# ports from PORT_BASE + 11 on.
start_postgres() {
    local n binaries=${PG_BIN:-$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)}
    unset "${!PG@}"
    export PATH=$binaries:$PATH LC_ALL=C PGHOST=127.0.0.1 PGPORT=$((PORT_BASE + 11)) PGUSER=bench PGDATABASE=postgres
    command -v initdb >/dev/null || { echo "PostgreSQL's server is missing; set PG_BIN" >&2; exit 2; }
    mkdir pg; [ "$(id -u)" != 0 ] || { chmod 711 .; chown nobody pg; }
    "${postgres_owner[@]}" initdb --no-sync --no-locale --auth=trust --username=bench pg/1 >/dev/null
    cat >>pg/1/postgresql.conf <<'SETTINGS'
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
shared_buffers = 512MB
max_wal_size = 4GB
checkpoint_timeout = 30min
random_page_cost = 1.1
jit = off
fsync = on
synchronous_commit = on
synchronous_standby_names = 'ANY 1 (*)'
SETTINGS
    printf '%s\n' "$@" >>pg/1/postgresql.conf
    for n in 1 2 3; do
        [ $n = 1 ] || "${postgres_owner[@]}" pg_basebackup --no-sync --write-recovery-conf --checkpoint=fast --pgdata=pg/$n
        "${postgres_owner[@]}" pg_ctl -s -w -D pg/$n -l pg/$n.log -o "-p $((PORT_BASE + 10 + n))" start || { cat pg/$n.log >&2; exit 2; }
    done
    sync -f .
    for _ in $(seq 100); do
        [ "$(psql -XAtc "select count(*) from pg_stat_replication where sync_state = 'quorum'")" != 2 ] || return 0
        sleep 0.1
    done
    echo "PostgreSQL's standbys have not joined" >&2; exit 2
}

stop_postgres() {
    local n
    for n in 3 2 1; do
        [ ! -f "$work/pg/$n/postmaster.pid" ] || "${postgres_owner[@]}" pg_ctl -s -D "$work/pg/$n" -m immediate stop || true
    done
}
