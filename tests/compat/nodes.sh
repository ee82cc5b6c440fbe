# Sourced by the scripts here: nodes of $PLIMSOLL in a directory of their own, ended with the script.
set -u; HERE=$(cd "$(dirname "$0")" && pwd)
: "${PLIMSOLL:?the binary}" "${PORT:=24900}"
T=$(mktemp -d); PIDS=(); cd "$T"
trap 'set +e; for p in "${PIDS[@]}"; do kill -9 $p 2>/dev/null; done; wait 2>/dev/null; rm -rf "$T"' EXIT
# cluster NAME N: makes one. start NAME I N BASE [flags]: starts node I (QUIC at BASE+I, HTTP at BASE+10+I); its pid is $LAST.
cluster() { "$PLIMSOLL" certs all --nodes $2 --out $1/cred >/dev/null && "$PLIMSOLL" init --nodes $2 --out $1/data >/dev/null; }
nodes() { local i l=; for i in $(seq $1); do l+=,$i=127.0.0.1:$(($2+i)); done; echo ${l#,}; }
start() { local c=$1 i=$2 n=$3 b=$4; shift 4
  PLIMSOLL_HTTP_OPEN=true PLIMSOLL_PEERS=$(nodes $n $b) "$PLIMSOLL" serve --folder $c/data/node-$i --credentials $c/cred/node-$i --listen 127.0.0.1:$((b+i)) --http 127.0.0.1:$((b+10+i)) "$@" 2>>$c/log-$i & LAST=$!; PIDS+=($LAST); disown $LAST; }
ready() { local k; for k in $(seq 600); do curl -sf -m 2 http://127.0.0.1:$1/readyz >/dev/null && return; sleep .1; done; echo "the node at $1 is not ready"; exit 2; }
use() { export PLIMSOLL_CREDENTIALS=$T/$1/cred/client PLIMSOLL_NODES=$(nodes $2 $3); }
