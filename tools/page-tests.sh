#!/usr/bin/env bash
# Usage: tools/page-tests.sh PAGE...
#
# Lists the tests that read one of the Markdown pages, with one "PACKAGE TEST" on each line. The
# line ends in "e2e" if the test needs that build tag.
#
# A declaration reads a page if it has a string with the page's file name, directory, or extension,
# or if it uses another declaration of its package that reads the page.
set -euo pipefail
cd "$(dirname "$0")/.."

patterns='"docs"|"[.]md"'
for page in "$@"; do
  patterns+="|[\"/ ]$(basename "$page" .md)[.]md[\" ]|$(dirname "$page")/[*][.]md\""
done

for package in $(grep -rlE --include='*_test.go' "$patterns" -- * | xargs -n 1 dirname | sort -u); do
  awk -v patterns="$patterns" -v package="./$package" '
    FNR == 1 { tag = "" }
    /^\/\/go:build e2e/ { tag = " e2e" }
    /^(func|var|const|type) / {
      inGroup = $2 == "("
      name = $0
      sub(/^func \([^)]*\) /, ".", name) # Methods are used as ".name".
      sub(/^(func|var|const|type) /, "", name)
      sub(/[[( ].*/, "", name)
      tags[name] = tag
    }
    inGroup && /^\t[[:alpha:]]/ { name = $1 }
    /^\t*\/\// { next }
    $0 ~ patterns { reads[name] }
    {
      gsub(/"[^"]*"/, "")
      gsub(/[.]/, " .")
      for (i = split($0, words, /[^[:alnum:]_.]+/); i > 0; i--) uses[name, words[i]]
    }
    END {
      do {
        grew = 0
        for (use in uses) {
          split(use, pair, SUBSEP)
          if (pair[1] != "" && pair[2] != "" && pair[2] in reads && !(pair[1] in reads)) { reads[pair[1]]; grew = 1 }
        }
      } while (grew)
      for (name in reads) if (name ~ /^Test/ && name != "TestMain") print package, name tags[name]
    }' "$package"/*_test.go
done | sort
