#!/usr/bin/env bash
# Runs the tests that "go test ./..." omits, skips, or shortens: those in files with the build tag
# "full", and those that use the package internal/testing/longtest. Arguments are passed to
# "go test". With --list, it only lists the tests. It plays a sample of their seeds and
# repetitions, or all of them with ELLIPTICS_TEST_LONG=1.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck disable=SC2016 # the dollar signs are awk's
tests=$(grep -rlE --include='*.go' '/testing/longtest"|^//go:build full' . | xargs awk '
  FNR == 1 {
    isTagged = /^\/\/go:build full/
    package = FILENAME
    sub("/[^/]*$", "", package)
  }
  /^(func|var) / { name = $2; sub(/\(.*/, "", name) }
  isTagged && /^func (Test|Example|Fuzz)/ && name != "TestMain" { print package, name }
  /longtest\.[A-Z]/ {
    if (name !~ /^Test/) {
      print FILENAME ":" FNR ": use longtest directly in a test function" >"/dev/stderr"
      exit 1
    }
    print package, name
  }' | sort -u)

if [ "${1:-}" = --list ]; then
  echo "$tests"
  exit
fi
names=$(cut -d ' ' -f 2 <<<"$tests" | paste -sd '|' -)
packages=$(cut -d ' ' -f 1 <<<"$tests" | sort -u)
# shellcheck disable=SC2086 # each package is one argument
ELLIPTICS_TEST_LONG=${ELLIPTICS_TEST_LONG:-sample} "${GO:-go}" test -tags full -vet=off -timeout 30m -run "^($names)\$" $packages "$@"
