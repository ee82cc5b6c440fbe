#!/usr/bin/env bash
# make-crashed.sh COMMIT LEVEL NAME...: writes data/NAME-LEVEL.tar.xz with that release. The names are
# `replayed`, `crashed-plain`, `crashed-groups` and `crashed-regrouped`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
commit=${1:?a commit} level=${2:?its level}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# Runs a command under a boot id that no machine has, so that its data opens alike everywhere.
elsewhere() {
    echo 00000000-0000-4000-8000-000000000006 >"$scratch/boot_id"
    # shellcheck disable=SC2016
    unshare --map-root-user --mount sh -c 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"' "$scratch/boot_id" "$@"
}

for name in "${@:3}"; do
    archive=$here/data/$name-$level.tar.xz directory=$scratch/$name
    [ ! -e "$archive" ] || { echo "$archive exists, and is never written again" >&2; exit 1; }
    program=$("$here/link-release.sh" "$commit" "${name%-*}")
    if [ "$name" = replayed ]; then
        elsewhere "$program" write "$directory"
        rm -f "$directory"/data/replica-1/results-*
    else
        elsewhere "$program" write "$directory" "${name#*-}"
    fi
    # Log segments are mostly zeros.
    find "$directory" -type f -size +1M -exec fallocate --dig-holes {} \;
    tar --sparse --sort=name --owner=0 --group=0 --numeric-owner -C "$directory" -cJf "$archive" .
done
