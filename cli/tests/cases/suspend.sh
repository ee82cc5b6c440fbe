#!/usr/bin/env bash
# All nodes are frozen while their clocks move on by an hour, as on a machine that sleeps. Right: no
# write fails for which a node makes the id.
CASES=$(dirname "$(realpath "$0")"); source "$CASES/common.sh"
gcc -shared -fPIC -O2 -o clock.so "$CASES/clock.c" -ldl
echo 0 > offset
for n in 1 2 3; do
  serve $n LD_PRELOAD="$W/clock.so" CLOCK_OFFSET_FILE="$W/offset" PLIMSOLL_HTTP_OPEN=true PLIMSOLL_HTTP=127.0.0.1:$((PORT+10+n))
done
call put before 1 --deadline 25 || exit 1
# A node that is still starting would take the later time from its own clock.
for n in 1 2 3; do
  curl -sSf -o /dev/null --retry 30 --retry-delay 1 --retry-all-errors "http://127.0.0.1:$((PORT+10+n))/readyz" || exit 1
done
kill -STOP "${PID[@]}"; echo 3600000 > offset; sleep 1; kill -CONT "${PID[@]}"
# The cluster's time follows the clocks after five seconds.
for i in $(seq 16); do
  curl -sSf -m 30 -X PUT -d v "http://127.0.0.1:$((PORT+11))/v1/kv/k$i" || exit 1
  sleep 0.5
done
