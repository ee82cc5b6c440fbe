#!/usr/bin/env bash
# Writes data/first-cluster.tar.xz: three nodes of $PLIMSOLL, built from commit b3330cb, that are
# killed while clients write.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
: "${PLIMSOLL:?the binary}" "${PORT:=24950}"
cd "$(mktemp -d)"
"$PLIMSOLL" certs all --nodes 3 --out credentials >/dev/null
export PLIMSOLL_NODES=1=127.0.0.1:$((PORT + 1)),2=127.0.0.1:$((PORT + 2)),3=127.0.0.1:$((PORT + 3))
nodes=()
for node in 1 2 3; do
    PLIMSOLL_PEERS=$PLIMSOLL_NODES "$PLIMSOLL" serve --folder "node-$node" --credentials "credentials/node-$node" \
        --listen "127.0.0.1:$((PORT + node))" --members 1,2,3 2>"log-$node" &
    nodes+=($!)
done
sleep 2
for client in a b c; do
    for ((turn = 0; ; turn++)); do
        "$PLIMSOLL" put --cluster credentials/client "$client/$turn" "value-$turn" >/dev/null 2>&1 || break
        echo "$client/$turn value-$turn" >>acknowledged.txt
    done &
done
sleep 12
kill -9 "${nodes[@]}"
wait
tar -cJf "$here/data/first-cluster.tar.xz" acknowledged.txt node-?
rm -r "$PWD"
