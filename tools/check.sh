#!/usr/bin/env bash
# Usage: tools/check.sh [REVISION]
#
# Tests and lints the packages that differ from a revision, including uncommitted and new files.
# For a changed page of the manual, it runs the quick and the long tests that read the page.
# The default is the commit at which this branch left origin/main, or HEAD if there is no origin.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
head=$(git rev-parse HEAD) # Outside a clone, this ends the script with a short error.
base=${1:-$(git merge-base HEAD origin/main 2>/dev/null || echo "$head")}
git --no-pager log -1 --format='comparing with %h: %s' "$base" --

# nearest PATTERN FILE prints the closest directory above FILE that has a file matching PATTERN.
nearest() {
  local dir
  dir=$(dirname "$2")
  while [ "$dir" != . ] && ! compgen -G "$dir/$1" >/dev/null; do
    dir=$(dirname "$dir")
  done
  echo "$dir"
}

# Templates and test data belong to the closest package above them. Other files, such as the
# manual, belong to the tests of the whole repository.
files=$(git diff --name-only --no-renames "$base" -- && git ls-files --others --exclude-standard)
packages=() pages=()
while read -r file; do
  [ -n "$file" ] || continue
  if [[ $file == *.md ]]; then
    pages+=("$file")
    packages+=(./internal/repotest)
  fi
  if [ "$(nearest go.mod "$file")" != . ]; then
    echo "$file is outside the main module, and is left to .ci/run"
    continue
  fi
  path=./$file
  package=$(nearest '*.go' "${path/\/testdata\/*//testdata}")
  [ "$package" != . ] || package=./internal/repotest
  packages+=("$package")
  case $file in
    *.md) ;; # Its tests are found below.
    internal/cli/* | examples/* | testdata/*)
      packages+=(./cmd/elliptics-registry) # It has the tests of all commands, which use these files.
      ;;
    go.mod) echo 'go.mod can affect every package, so also run "make test"' ;;
    deploy/*) echo "$file is left to .ci/run" ;;
  esac
  if grep -qsx '//go:build e2e' "$file"; then
    echo "$file is only linted; its tests are left to .ci/run"
  fi
done <<<"$files"
if [ ${#packages[@]} = 0 ]; then
  echo "no package differs from $base; to compare with another revision, run: make check BASE=REVISION"
  exit
fi
# shellcheck disable=SC2207 # the paths have no spaces, and macOS has a Bash without mapfile
packages=($(printf '%s\n' "${packages[@]}" | sort -u))

"$go" test -tags full "${packages[@]}" -vet=off

if [ ${#pages[@]} -gt 0 ]; then
  tests=$(tools/page-tests.sh "${pages[@]}")
  for package in $(awk 'NF == 2 { print $1 }' <<<"$tests" | uniq); do
    names=$(awk -v package="$package" 'NF == 2 && $1 == package { print $2 }' <<<"$tests" | paste -sd '|' -)
    ELLIPTICS_TEST_LONG=1 "$go" -C "$package" test -tags full -vet=off -run "^($names)\$" .
  done
  awk 'NF == 3 { print $2 " in " $1 " reads a changed page, and is left to .ci/run or its nightly steps" }' <<<"$tests"
fi

lint=$(tools/install.sh golangci-lint)/golangci-lint
"$lint" run --allow-parallel-runners --build-tags e2e,full "${packages[@]}"
"$lint" run --allow-parallel-runners --build-tags e2e,full --config .golangci-new.yml --new-from-rev "$base" "${packages[@]}"

# Each test program is listed with all the packages that it links.
# shellcheck disable=SC2016 # the dollar signs are awk's
importers=$("$go" list -test -f '{{if eq .Name "main"}}{{.ImportPath}} {{join .Deps " "}}{{end}}' ./... |
  awk -v list="$("$go" list "${packages[@]}" | xargs)" '
    BEGIN { for (i = split(list, names); i > 0; i--) changed[names[i]] }
    sub(/\.test$/, "", $1) && !($1 in changed) {
      for (i = 2; i <= NF; i++) if ($i in changed) { count++; next }
    }
    END { print count + 0 }')
echo "changed packages that passed: ${#packages[@]}; importers left to \"make test\": $importers"
