#!/usr/bin/env bash
# Usage: tools/release-notes.sh VERSION
#
# Prints a version's section of CHANGELOG.md. A prerelease, such as 0.1.0-rc.1, gets the section of
# its release.
set -euo pipefail
cd "$(dirname "$0")/.."
version=${1:?usage: tools/release-notes.sh VERSION}
version=${version#v}
version=${version%%-*}

notes=$(awk -v version="$version" '/^## / { selected = ($2 == version); next } selected' CHANGELOG.md)
if [ -z "$notes" ]; then
  echo "CHANGELOG.md has no section \"## $version\"; add it, and tag that commit" >&2
  exit 1
fi
echo "$notes"
