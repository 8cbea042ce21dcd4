#!/usr/bin/env bash
# Usage: tools/fuzz.sh FUZZTIME SEED
#
# Runs each fuzz target for FUZZTIME, starting from the inputs in the repository. The seed 0
# means a random seed. Do not run this script at a low priority on a busy machine: Go's fuzzer
# reports any input that takes ten seconds as a failure.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
export fuzztime=$1
[ "$2" = 0 ] || export GODEBUG="${GODEBUG:+$GODEBUG,}fuzzseed=$2"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
export dir

# fuzz PACKAGE runs the targets of a package, and prints the output of the first one that fails.
# Inputs are not minimized, because the attempts would count towards FUZZTIME and use most of it.
fuzz() {
  local binary=$dir/${1##*/}.test targets target output
  cd "$1" || return
  if ! targets=$("$binary" -test.list '^Fuzz') || [ -z "$targets" ]; then
    echo "FAIL $1: the test binary lists no fuzz target"
    return 1
  fi
  for target in $targets; do
    if ! output=$("$binary" -test.run '^$' -test.fuzz "^$target\$" -test.fuzztime "$fuzztime" \
      -test.fuzzminimizetime 0 -test.parallel 1 -test.fuzzcachedir "$binary.corpus" 2>&1); then
      printf 'FAIL %s %s\n%s\n' "$1" "$target" "$output"
      return 1
    fi
    echo "ok   $1 $target"
  done
}
export -f fuzz

list=$(git grep -l '^func Fuzz' -- '*_test.go' | sed 's|^|./|; s|/[^/]*$||' | sort -u)
mapfile -t packages <<<"$list"
# Only this module is instrumented. "go test -fuzz" would also recompile all dependencies.
"$go" test -c -tags full -vet=off -gcflags="$("$go" list -m)/...=-d=libfuzzer" -o "$dir/" "${packages[@]}"
# shellcheck disable=SC2016 # the child shell expands $1
printf '%s\n' "${packages[@]}" | xargs -n 1 -P "$(getconf _NPROCESSORS_ONLN)" bash -c 'fuzz "$1"' _
