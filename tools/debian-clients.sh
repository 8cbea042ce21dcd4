#!/usr/bin/env bash
# Usage: tools/debian-clients.sh SUITE DIRECTORY
#
# Creates a root file system with the container clients of a Debian suite, such as trixie or sid,
# and prints their versions. The end-to-end tests use it as a reader's laptop. The script needs
# root and mmdebstrap.
set -euo pipefail
suite=${1:?name a Debian suite}
root=${2:?name a new directory}
clients=(docker.io docker-cli docker-buildx containerd podman)

# On another distribution, the list is empty, and mmdebstrap uses its default mirror.
# shellcheck disable=SC2016 # apt-get expands the field
mapfile -t -n 1 mirror < <(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian')
# mmdebstrap ignores the system's apt configuration, which says whether that mirror may be a snapshot.
check_expiry=true
eval "$(apt-config shell check_expiry Acquire::Check-Valid-Until/b)"

mmdebstrap --variant=essential --include="ca-certificates mount ${clients[*]}" \
  --aptopt="Acquire::Check-Valid-Until $check_expiry" "$suite" "$root" "${mirror[@]}"
dpkg-query --admindir="$root/var/lib/dpkg" --show "${clients[@]}"
