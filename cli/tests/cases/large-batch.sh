#!/usr/bin/env bash
# large-batch.sh GROUPS: small batches that read and write more than the nodes' memory end no node,
# neither at once nor when they are replayed.
source "$(dirname "$0")/common.sh"
printf '[[place]]\nprefix = "up"\ngroup = 2\n' >rules.toml
[ "$1" = 1 ] || { rm -r data && "$P" init --nodes 3 --groups "$1" --place rules.toml --out data >/dev/null; } || exit 2
boot() { for n in 1 2 3; do PEERS="$PEERS --memory 128MiB --http-open --http 127.0.0.1:$((PORT+10+n))" serve $n prlimit --data=$((400 << 20)) --core=0; done; }
all_commit() {
  local n end=$((SECONDS+180))
  for n in 1 2 3; do
    until only $n txn get large add up 1 >/dev/null 2>&1; do
      [ $SECONDS -lt $end ] && kill -0 "${PID[$n]}" || { echo "WRONG: node $n does not commit $1"; tail -n 3 log-?; exit 1; }
      sleep 0.2
    done
  done
  for n in 1 2 3; do grep VmHWM "/proc/${PID[$n]}/status" || { echo "WRONG: node $n has ended $1"; exit 1; }; done
}
boot; all_commit "at first"
head -c 750000 /dev/urandom | base64 -w0 >value
call put large --file value || exit 2
for item in '{"operations":[{"get":{"key":"large"}},{"add":{"key":"up","number":1}}]}' '{"call":"plimsoll.append","arguments":{"key":"large","bytes":"x"}}'; do
  echo "{\"transactions\":[$(yes "$item" | head -n 400 | paste -sd,)]}" >batch
  curl --noproxy '*' -fsS -m 180 -o answer -H 'Content-Type: application/json' -d @batch "http://127.0.0.1:$((PORT+11))/v1/batch" || exit 1
  all_commit "after $item"
done
kill -9 "${PID[@]}"; wait 2>/dev/null
boot; all_commit "after a restart"
count() { grep -oE "\"status\":($1)" answer | wc -l; }
appended=$(($(call get large --raw | wc -c) - 1000000))
echo "$appended bytes were appended, and $(count 200) acknowledged"
[ $appended -gt 0 ] && [ $appended -ge "$(count 200)" ] && [ $appended -le "$(count '200|504')" ]
