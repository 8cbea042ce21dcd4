#!/bin/bash
# Fills a directory with the layers of a team's builds, for the benchmark "deltas". It keeps the
# layers that exist. It needs Debian 12, Go, npm, and micromamba.
set -euo pipefail
[ $# = 1 ] || { echo "usage: $0 DIRECTORY" >&2; exit 2; }
mkdir -p "$1"
go -C "$(dirname "$0")" build -o "$(realpath "$1")/gzip" ./gzip
cd "$1"

base=(libc6 libssl3 openssl curl libcurl4 perl-base libsqlite3-0 libexpat1 libxml2 libgnutls30 libkrb5-3 libstdc++6 bash coreutils
  tzdata ca-certificates libsystemd0 libgcrypt20 libnghttp2-14 libldap-2.5-0 util-linux tar dpkg apt libapt-pkg6.0)

# debian N PACKAGE... unpacks the Nth newest version of each package, or else the oldest one.
debian() {
  local n=$1 package
  shift
  for package; do
    apt-cache madison "$package" | awk '!seen[$3]++ {print $1 "=" $3}' | sed -n "1,${n}p" | tail -1
  done | xargs apt-get -qq download
  for package in *.deb; do dpkg-deb -x "$package" root; done
  find root -type d -exec touch {} +
}

# modules PACKAGE... installs an application's dependencies, and the given ones.
modules() {
  npm install --prefix root --silent --ignore-scripts --no-audit --no-fund date-fns@3 express@4 lodash@4 rxjs@7 "$@"
}

interpreter() {
  micromamba create --quiet --yes --prefix "$PWD/root/python" --override-channels --channel conda-forge --no-deps "python=$1"
}

# sources N copies a tree of source files, and changes N of them.
sources() {
  cp -r "$(go env GOROOT)/src/runtime" root/src
  find root/src -name '*.go' | sort | sed -n "1,${1}p" | while read -r file; do echo "// changed" >> "$file"; done
}

# program VERSION STATEMENT compiles a web server.
program() {
  cat > main.go <<END
package main

import (
	_ "expvar"
	"log"
	"net/http"
	_ "net/http/pprof"
	_ "net/rpc"
)

var version string

func main() {
	$2
	log.Fatal(version, http.ListenAndServe("localhost:8080", nil))
}
END
  go build -trimpath -ldflags "-w -X main.version=$1" -o root/server main.go
}

# layer NAME COMMAND... runs a command that fills the directory root, and packs that as NAME.gz.
layer() {
  local name=$1
  shift
  [ ! -e "$name.gz" ] || return 0
  mkdir -p work/root
  (cd work && "$@")
  tar --sort=name --owner=0 --group=0 --numeric-owner -c -C work/root . | ./gzip > work/layer.gz
  mv work/layer.gz "$name.gz"
  rm -rf work
}

layer base-1 debian 2 "${base[@]}"
layer base-2 debian 1 "${base[@]}"
layer tools-1 debian 1 git make
layer npm-1 modules axios@1.7.7 eslint@8.56.0 pg@8.11.5 typescript@5.4.2
layer npm-2 modules axios@1.7.7 eslint@8.56.0 pg@8.11.5 typescript@5.4.2
layer npm-3 modules axios@1.7.9 eslint@8.56.0 pg@8.11.5 typescript@5.4.2
layer npm-4 modules axios@1.7.9 eslint@8.57.1 pg@8.13.1 typescript@5.5.4
layer npm-5 modules axios@1.7.9 eslint@8.57.1 pg@8.13.1 typescript@5.5.4
gzip -dc npm-5.gz | gzip -n > npm-6.gz
layer python-1 interpreter 3.12.8
layer python-2 interpreter 3.12.9
for n in {1..9}; do layer "source-$n" sources "$n"; done
layer go-1 program 1.0.1 ''
layer go-2 program 1.0.2 ''
for n in {3..6}; do layer "go-$n" program "1.0.$n" 'http.Handle("/old", http.RedirectHandler("/", 301))'; done

cat > builds.txt <<END
first build: web base-1.gz npm-1.gz source-1.gz
first build: api base-1.gz go-1.gz
first build: worker base-1.gz python-1.gz
first build: shop base-1.gz source-8.gz
first build: shop base-1.gz go-5.gz
a changed source file: web base-1.gz npm-1.gz source-2.gz
another changed source file: web base-1.gz npm-1.gz source-3.gz
a build without a cache: web base-1.gz npm-2.gz source-4.gz
one updated npm package: web base-1.gz npm-3.gz source-5.gz
three updated npm packages: web base-1.gz npm-4.gz source-6.gz
a Go program with a new version stamp: api base-1.gz go-2.gz
a Go program with one more line: api base-1.gz go-3.gz
updated Debian packages: api base-2.gz go-4.gz
Python 3.12.8 to 3.12.9: worker base-2.gz python-2.gz
an inserted layer before two rebuilt ones: web base-2.gz tools-1.gz npm-5.gz source-7.gz
the same npm packages, with another compressor: web base-2.gz tools-1.gz npm-6.gz source-7.gz
one of two kinds of image in a repository: shop base-1.gz source-9.gz
the other kind: shop base-1.gz go-6.gz
END
