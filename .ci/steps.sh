# What the gate and the long tier share. Sourced at the root of the repository.

target=${CARGO_TARGET_DIR:-target}
# Nothing is built twice here, so what incremental builds keep would only fill the disk.
export CARGO_INCREMENTAL=0
times=()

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

# Beyond the promised faults so many outcomes stay unknown that a checker may be unable to decide,
# which is status 2. A violation is status 1.
sweep_beyond_promises() {
    "$target/release/plimsoll-sim" sweep swarm-exceed --seeds "$1" || test $? -eq 2
}
