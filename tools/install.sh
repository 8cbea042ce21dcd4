#!/usr/bin/env bash
# Usage: tools/install.sh PROGRAM...
#
# Installs pinned versions of the programs that the checks need and Debian lacks, and prints the
# directory to add to PATH. Programs are kept in ELLIPTICS_TOOLS, which defaults to
# ~/.cache/elliptics-registry/tools.
#
# A program comes from conda-forge if micromamba or conda is installed. Otherwise it is compiled,
# which takes minutes. A program that "go install" cannot build must then be on the PATH already.
set -euo pipefail
tools=${ELLIPTICS_TOOLS:-${XDG_CACHE_HOME:-$HOME/.cache}/elliptics-registry/tools}
conda=$(command -v micromamba || command -v conda || true)

# The columns are the program, its version, its conda-forge package, and its Go package.
pins='
coredns                  1.8.4                coredns            -
cosign                   3.0.4                cosign             github.com/sigstore/cosign/v3/cmd/cosign
docker-compose           5.5.1                docker-compose     -
etcd                     3.4.16               etcd               -
garage                   2.2.0                garage             -
golangci-lint            2.15.0               -                  github.com/golangci/golangci-lint/v2/cmd/golangci-lint
govulncheck              1.11.0               -                  golang.org/x/vuln/cmd/govulncheck
grype                    0.110.0              grype              -
helm                     4.2.0                kubernetes-helm    -
kube-apiserver           1.34.3               kubernetes-server  -
kube-controller-manager  1.34.3               kubernetes-server  -
kube-proxy               1.34.3               kubernetes-node    -
kube-scheduler           1.34.3               kubernetes-server  -
kubectl                  1.34.3               kubernetes-client  -
kubelet                  1.34.3               kubernetes-node    -
minio                    2025.01.20.14.49.07  minio-server       -
node                     26.10.0              nodejs             -
npm                      26.10.0              nodejs             -
pebble                   2.10.1               -                  github.com/letsencrypt/pebble/v2/cmd/pebble
trivy                    0.70.0               trivy              -
'

fail() {
  echo "tools/install.sh: $*" >&2
  exit 1
}

install_program() {
  local program version package module dir
  read -r program version package module < <(grep "^$1 " <<<"$pins") || fail "$1 has no pinned version; add it to this script"
  dir=$tools/$program-$version
  # The marker is written last, so an interrupted installation is repeated.
  if [ ! -e "$dir/installed" ]; then
    rm -rf "$dir" "${tools:?}/bin/$program"
    if [ -n "$conda" ] && [ "$package" != - ]; then
      "$conda" create -qy -p "$dir" --override-channels -c conda-forge "$package=$version"
    elif [ "$module" != - ]; then
      GOBIN=$dir/bin "${GO:-go}" install "$module@v$version"
    elif command -v "$program" >/dev/null; then
      echo "using $(command -v "$program"), which may not be the pinned version $version"
      return
    else
      fail "$program is missing; install micromamba, or put $program $version on the PATH"
    fi
    [ -x "$dir/bin/$program" ] || fail "installing $program $version did not create $dir/bin/$program"
    touch "$dir/installed"
  fi
  # Only the program is linked, because a conda environment also has its own copies of system tools.
  ln -sf "$dir/bin/$program" "$tools/bin/$program"
}

mkdir -p "$tools/bin"
for name in "$@"; do
  install_program "$name" >&2
done
echo "$tools/bin"
