# What the gate and the long tier share. Sourced at the root of the repository.

target=${CARGO_TARGET_DIR:-target}
# Where `cargo test` has built incrementally, that build is reused. In a fresh clone nothing is built
# twice, so what incremental builds keep would only cost time and disk space.
compgen -G "$target/debug/incremental/*" >/dev/null || export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
unpublished=(--exclude=plimsoll-{bench,compat,features,load,model,nemesis,schemas} --exclude=tickets)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# step FUNCTION: runs it, and prints its time. The script ends if it fails.
step() {
    local start=$SECONDS
    printf '\n== %s\n' "$1"
    "$1"
    printf '%5d s  %s\n' $((SECONDS - start)) "$1" | tee -a "$scratch/times"
}

steps() {
    local name
    for name; do step "$name"; done
}

# side_by_side "STEP..." "STEP...": runs each list in order, and the lists at the same time. The first
# one computes, so it gives way to the others, which wait for real time and print when they have ended.
side_by_side() {
    local lane pids=() status=0
    # shellcheck disable=SC2086
    (renice -n 10 $BASHPID >/dev/null; steps $1) &
    pids[1]=$!
    for ((lane = 2; lane <= $#; lane++)); do
        # shellcheck disable=SC2086
        steps ${!lane} >"$scratch/lane-$lane" 2>&1 &
        pids[lane]=$!
    done
    for lane in "${!pids[@]}"; do
        wait "${pids[lane]}" || status=$?
        [ "$lane" = 1 ] || cat "$scratch/lane-$lane"
    done
    [ $status = 0 ] || echo "FAILED: see the step above that has not printed its time"
    return $status
}

slow_tests() {
    grep -v '^#\|^$' .ci/slow.txt
}

summary() {
    printf '\n== passed\n'
    cat "$scratch/times"
    printf '%5d s  in all\n' "$SECONDS"
}

# quietly NAME COMMAND...: shows the output only of a command that fails.
quietly() {
    if "${@:2}" >"$scratch/$1.out" 2>&1; then
        echo "$1: passed"
    else
        cat "$scratch/$1.out"
        echo "$1: FAILED"
        return 1
    fi
}

# run_scenarios PROGRAMS SEED SCENARIO...: runs each with the simulator in the directory PROGRAMS.
run_scenarios() {
    export -f quietly
    # shellcheck disable=SC2016
    printf '%s\n' "${@:3}" | scratch=$scratch sim=$1/plimsoll-sim seed=$2 xargs -L 1 -P "$(nproc)" \
        bash -c 'quietly "$1-$seed" "$sim" run "$1" --seed "$seed" --json "$scratch/$1-$seed.json"' -
}
