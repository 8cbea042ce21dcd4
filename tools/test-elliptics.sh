#!/usr/bin/env bash
# Runs the tests of the client, the storage driver, and package v1 against the Elliptics
# servers of ELLIPTICS_TEST_REMOTES. Without that variable, it first starts three local
# nodes, one for each of the groups 1, 2, and 3. Arguments are passed to "go test".
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}

# start_node GROUP starts a node on a free port, and adds its address to ELLIPTICS_TEST_REMOTES.
start_node() {
  local log=$dir/node$1.log address
  : >"$log"
  "$dir/elliptics-registry" node --group "$1" --data "$dir/node$1" --listen 127.0.0.1:0 --sync none >>"$log" 2>&1 &
  nodes+=("$!")
  for _ in $(seq 600); do
    address=$(sed -n 's/^elliptics node of groups .* at \([^,]*\),.*/\1/p' "$log")
    if [ -n "$address" ]; then
      ELLIPTICS_TEST_REMOTES+="$address "
      return
    fi
    kill -0 "$!" 2>/dev/null || break
    sleep 0.1
  done
  echo "the node of group $1 did not start:" >&2
  cat "$log" >&2
  exit 1
}

clean_up() {
  [ ${#nodes[@]} -eq 0 ] || kill "${nodes[@]}" 2>/dev/null || true
  wait
  rm -rf "$dir"
}

if [ -z "${ELLIPTICS_TEST_REMOTES:-}" ]; then
  dir=$(mktemp -d) nodes=()
  trap clean_up EXIT
  "$go" build -o "$dir/elliptics-registry" ./cmd/elliptics-registry
  export ELLIPTICS_TEST_REMOTES='' ELLIPTICS_TEST_GROUPS='1 2 3'
  for group in $ELLIPTICS_TEST_GROUPS; do
    start_node "$group"
  done
elif [ -z "${ELLIPTICS_TEST_GROUPS:-}" ]; then
  echo "ELLIPTICS_TEST_REMOTES needs ELLIPTICS_TEST_GROUPS, the groups of these servers, such as 1,2,3" >&2
  exit 2
fi

echo "testing groups $ELLIPTICS_TEST_GROUPS on $ELLIPTICS_TEST_REMOTES"
ELLIPTICS_TEST_LONG=1 "$go" test -tags full -vet=off -count 1 "$@" ./elliptics ./driver ./v1
