#!/usr/bin/env bash
# Usage: tools/concurrent-tests.sh [DIRECTORY...]
#
# Prints the arguments of "go test" that select the concurrent tests outside the given directories.
# A test is concurrent if its function starts a goroutine or calls longtest.SkipConcurrent.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck disable=SC2016 # the dollar signs are awk's
tests=$(git ls-files {cmd,driver,elliptics,internal,v1}/'*_test.go' "${@/#/:!}" | xargs awk '
  /^(func|var) / { name = $2; sub(/\(.*/, "", name) }
  name ~ /^Test/ && /^\t+go |\.Go\(|longtest\.SkipConcurrent/ {
    package = FILENAME
    sub("/[^/]*$", "", package)
    print "./" package, name
  }' | sort -u)

echo "-run=^($(cut -d ' ' -f 2 <<<"$tests" | paste -sd '|' -))\$"
cut -d ' ' -f 1 <<<"$tests" | uniq
