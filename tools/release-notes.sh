#!/usr/bin/env bash
# Usage: tools/release-notes.sh VERSION
#
# Prints a version's section of CHANGELOG.md, and the upgrade steps that follow it. A prerelease,
# such as 0.1.0-rc.1, gets the sections of its release. The notes are shown outside the repository,
# so their links lead to the files of the version's tag on GitHub.
set -euo pipefail
cd "$(dirname "$0")/.."
version=${1:?usage: tools/release-notes.sh VERSION}
version=${version#v}
release=${version%%-*}
files=https://github.com/${GITHUB_REPOSITORY:-elliptics-registry/elliptics-registry}/blob/v$version

notes=$(awk -v release="$release" '/^## / && $2 != "Upgrading" { selected = ($2 == release); next } selected' CHANGELOG.md)
if [ -z "$notes" ]; then
  echo "CHANGELOG.md has no section \"## $release\"; add it, and tag that commit" >&2
  exit 1
fi
sed -E -e 's|\]\(#|](CHANGELOG.md#|g' -e "s|\]\(([^):]+)\)|]($files/\1)|g" <<<"$notes"
