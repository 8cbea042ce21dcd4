#!/bin/bash
# Fills a directory with the layers of a series of builds, for the benchmark "deltas". It keeps the
# layers that exist. It needs Debian 12, Go, npm, and two builds of one program.
set -euo pipefail
[ $# = 3 ] || { echo "usage: $0 DIRECTORY OLD-PROGRAM NEW-PROGRAM" >&2; exit 2; }
old=$(realpath "$2")
new=$(realpath "$3")
mkdir -p "$1"
go -C "$(dirname "$0")" build -o "$(realpath "$1")/gzip" ./gzip
cd "$1"

packages=(libc6 libssl3 openssl curl libcurl4 libcurl3-gnutls git git-man perl perl-base perl-modules-5.36 libperl5.36
  python3.11 python3.11-minimal libpython3.11-stdlib libpython3.11-minimal libpq5 libsqlite3-0 libexpat1 libxml2 libicu72
  libgnutls30 libkrb5-3 libstdc++6 bash coreutils tzdata ca-certificates libglib2.0-0 openssh-client nginx libgcrypt20
  libnghttp2-14 libldap-2.5-0 util-linux tar dpkg apt libapt-pkg6.0)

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

# modules VERSION installs an application's dependencies, with that version of axios.
modules() {
  npm install --prefix root --silent --ignore-scripts --no-audit --no-fund \
    "axios@$1" date-fns@3 eslint@8 express@4 lodash@4 pg@8 rxjs@7 typescript@5.4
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
  rm -r work
}

layer debian1 debian 2 "${packages[@]}"
layer debian2 debian 1 "${packages[@]}"
layer tools debian 1 make vim
layer npm1 modules 1.7.7
layer npm2 modules 1.7.9
layer npm3 modules 1.7.9
layer program1 cp "$old" root/program
layer program2 cp "$new" root/program
layer program3 cp "$new" root/program
gzip -dc npm3.gz | gzip -n > npm3-gnu.gz

cat > builds.txt <<END
first build: debian1.gz npm1.gz program1.gz
updated Debian packages: debian2.gz npm1.gz program1.gz
one updated npm package: debian2.gz npm2.gz program1.gz
recompiled program: debian2.gz npm2.gz program2.gz
inserted layer, which shifts two rebuilt ones: debian2.gz tools.gz npm3.gz program3.gz
npm packages, with another compressor: debian2.gz tools.gz npm3-gnu.gz program3.gz
END
