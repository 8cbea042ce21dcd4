#!/usr/bin/env bash
# Usage: tools/test-platform.sh [EMULATOR] PROGRAM
#
# Runs a push, a pull, a deletion, and a compaction with a build for another platform, such as
# "qemu-aarch64-static registry-arm64" or "wine registry.exe". PROGRAM is an absolute path. The data
# directory is in TMPDIR, which thus selects the file system. The script needs curl.
set -euo pipefail
registry=("${@:?name the program}")
type=application/vnd.oci.image
layer_kib=8192

work=$(mktemp -d)
server=
trap '[ -z "$server" ] || { kill "$server"; wait "$server" || true; cat log; }; cd /; rm -rf "$work"' EXIT
cd "$work"

start() {
  "${registry[@]}" serve --data data --listen 127.0.0.1:0 >log 2>&1 &
  server=$!
  for _ in {1..600}; do
    host=127.0.0.1:$(sed -n 's|.*browse at .*:\([0-9]*\)/ui/.*|\1|p' log)
    if [ "$host" != 127.0.0.1: ] && curl -sf -o /dev/null "$host/readyz"; then
      return
    fi
    kill -0 "$server"
    sleep 0.2
  done
  return 1
}

stop() {
  kill -INT "$server"
  wait "$server"
  server=
}

request() { curl --fail --silent --show-error --max-time 120 "$@"; }

digest() { echo "sha256:$(sha256sum <"$1" | cut -c1-64)"; }

descriptor() { echo "{\"mediaType\":\"$type.$2\",\"digest\":\"$(digest "$1")\",\"size\":$(wc -c <"$1")}"; }

push() {
  local blob
  echo '{"os":"linux","architecture":"arm64"}' >config
  head -c "${layer_kib}K" /dev/urandom >"$1.layer"
  echo "{\"schemaVersion\":2,\"mediaType\":\"$type.manifest.v1+json\",
    \"config\":$(descriptor config config.v1+json),\"layers\":[$(descriptor "$1.layer" layer.v1.tar)]}" >"$1.manifest"
  for blob in config "$1.layer"; do
    request -H 'Content-Type: application/octet-stream' --data-binary "@$blob" "$host/v2/$1/blobs/uploads/?digest=$(digest "$blob")"
  done
  request -X PUT -H "Content-Type: $type.manifest.v1+json" --data-binary "@$1.manifest" "$host/v2/$1/manifests/1"
}

pull() {
  request -H "Accept: $type.manifest.v1+json" "$host/v2/$1/manifests/1" | cmp - "$1.manifest"
  request "$host/v2/$1/blobs/$(digest "$1.layer")" | cmp - "$1.layer"
}

segments_kib() { echo $(($(cat data/group-1/*.seg | wc -c) / 1024)); }

set -m # Without job control, a background process ignores SIGINT.
start
for name in kept deleted; do
  push "$name"
  pull "$name"
done
stop # Wine has no Unix sockets, so commands cannot run beside the server.

before=$(segments_kib)
"${registry[@]}" rm --data data deleted:1
"${registry[@]}" garbage-collect --data data --now
after=$(segments_kib)
echo "the compaction has shrunk the segments from $before KiB to $after KiB"
[ "$((before - after))" -gt "$((layer_kib * 9 / 10))" ]
"${registry[@]}" fsck --data data

start
pull kept
[ "$(curl -s -o /dev/null -w '%{http_code}' "$host/v2/deleted/manifests/1")" = 404 ]
stop
echo ok
