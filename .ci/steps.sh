# What the gate and the long tier share. Sourced at the root of the repository.

target=${CARGO_TARGET_DIR:-target}
# Nothing is built twice here, so what incremental builds keep would only fill the disk.
export CARGO_INCREMENTAL=0
times=()
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# step FUNCTION: runs it, and prints its time. The script ends if it fails.
step() {
    local start=$SECONDS
    printf '\n== %s\n' "$1"
    "$1"
    times+=("$(printf '%5d s  %s' $((SECONDS - start)) "$1")")
    echo "${times[-1]}"
}

summary() {
    printf '\n== passed\n'
    printf '%s\n' "${times[@]}"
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
