#!/usr/bin/env bash
# Usage: golang-image.sh DIRECTORY
#
# Fills a directory with a root file system that stands in for the image "golang". It has BusyBox,
# the local Go, and the program's modules and compiled packages, so that a build needs no network
# and only seconds. Run it in the root of the repository.
set -euo pipefail
root=$1
export CGO_ENABLED=0

mkdir -p "$root"/{bin,tmp,usr/local/go,go/pkg/mod,cache}
cp "$(command -v busybox)" "$root/bin"
chroot "$root" /bin/busybox --install /bin
tar -C "$(go env GOROOT)" -ch --exclude src/cmd --exclude testdata bin pkg src lib go.env VERSION | tar -C "$root/usr/local/go" -x

# packages TEMPLATE DIRECTORY prints a path for each package of the program, relative to DIRECTORY.
packages() {
  go list -trimpath -deps -export -f "$1" ./cmd/elliptics-registry | sed -n "s|^$2/||p" | sort -u
}

modules=$(go env GOMODCACHE)
packages '{{with .Module}}{{.Dir}}{{end}}' "$modules" |
  tar -C "$modules" -c --exclude '*.zip' --exclude testdata cache/download -T - | tar -C "$root/go/pkg/mod" -x

# The build cache has a file for each compiled package, and an entry NAME-a that holds its hash.
cache=$(go env GOCACHE)
compiled=$(packages '{{.Export}}' "$cache")
entries=$(cd "$cache" && grep -rlF --include '*-a' -f <(cut -c 4-67 <<<"$compiled") .)
printf '%s\n' "$compiled" "$entries" | tar -C "$cache" -c -T - | tar -C "$root/cache" -x
