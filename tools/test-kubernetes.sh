#!/usr/bin/env bash
# Usage: tools/test-kubernetes.sh [TEST FLAG...]
#
# Runs the tests in e2e/kubernetes on a temporary node, or on the cluster whose kubeconfig is
# CLUSTER. Such a cluster also needs NODE_ADDRESS and IMAGE, and OLD_IMAGE to test the upgrade.
# Run the script on one of its nodes. The cluster needs a default storage class that allows
# expansion, and must pull from NODE_ADDRESS:30500 without TLS. The test creates and deletes the
# namespace "registry".
#
# For the temporary node, PROGRAM and OLD_PROGRAM name binaries to use instead of building them.
set -euo pipefail
cd "$(dirname "$0")/.."
export CGO_ENABLED=0
go=${GO:-go}
old=1764a646 # the version from which the upgrade is tested

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/old"
git archive "$old" | tar -x -C "$work/old"
"$go" test -c -tags e2e -o "$work/test" ./e2e/kubernetes
test=("$work/test" -test.v -test.timeout 90m -old-chart "$work/old/deploy/helm" "$@")

if [ -n "${CLUSTER:-}" ]; then
  NODE_ADDRESS=${NODE_ADDRESS:?set it to the address of this machine in the cluster} \
    "${test[@]}" -kubeconfig "$CLUSTER" -image "${IMAGE:?set it to an image that the cluster can pull}" -old-image "${OLD_IMAGE:-}"
  exit
fi

[ -n "${PROGRAM:-}" ] || "$go" build -o "${PROGRAM:=$work/program}" ./cmd/elliptics-registry
[ -n "${OLD_PROGRAM:-}" ] || "$go" -C "$work/old" build -o "${OLD_PROGRAM:=$work/old/program}" ./cmd/elliptics-registry
image=localhost/elliptics-registry
# shellcheck disable=SC2016 # KUBECONFIG is set only inside the node
tools/kubernetes-node.sh "$image:new=$PROGRAM" "$image:old=$OLD_PROGRAM" -- \
  sh -c '"$@" -kubeconfig "$KUBECONFIG"' sh "${test[@]}" -image "$image:new" -old-image "$image:old"
