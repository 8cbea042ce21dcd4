#!/usr/bin/env bash
# Usage: tools/publish.sh VERSION REGISTRY/OWNER/NAME
#
# Pushes the images that "make dist" has built to the given repository, and the Helm chart to
# REGISTRY/OWNER/charts. It prints the digests in the format of a GitHub Actions output. It needs
# skopeo, Helm, and Docker's login.
set -euo pipefail
cd "$(dirname "$0")/.."
image=${2:?usage: tools/publish.sh VERSION REGISTRY/OWNER/NAME}
version=${1#v}
files=dist/elliptics-registry_$version
digest=$(mktemp)
trap 'rm -f "$digest"' EXIT

echo "image=$image"
skopeo copy --all --digestfile "$digest" "oci-archive:${files}_image.tar" "docker://$image:$version" >&2
echo "digest=$(<"$digest")"
skopeo copy --all --digestfile "$digest" "oci-archive:${files}_compat.tar" "docker://$image:$version-compat" >&2
echo "compat=$(<"$digest")"
helm push "${files}_chart.tgz" "oci://${image%/*}/charts" >&2
