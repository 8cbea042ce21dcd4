# Contents of the Debian and RPM packages. tools/dist sets the version, the
# architecture, the program, the directory of other built files, and the manual.
name: elliptics-registry
arch: ${ARCH}
platform: linux
version: ${VERSION}
version_schema: none
release: "1"
section: net
priority: optional
maintainer: elliptics-registry authors <elliptics-registry@users.noreply.github.com>
homepage: https://github.com/elliptics-registry/elliptics-registry
license: Apache-2.0
description: |
  Container registry in one binary, without a database
  A Docker and OCI image registry that keeps images on the local disk. It can
  back itself up to an S3 bucket, and three machines can form a cluster.
scripts:
  postinstall: deploy/packages/postinstall.sh
  preremove: deploy/packages/preremove.sh
  postremove: deploy/packages/postremove.sh
overrides:
  deb:
    depends: [passwd]
    recommends: [logrotate]
  rpm:
    depends: [shadow-utils]
    recommends: [logrotate]
rpm:
  buildhost: reproducible
  group: System Environment/Daemons
  compression: gzip
contents:
  - {src: "${PROGRAM}", dst: /usr/bin/elliptics-registry, file_info: {mode: 0755}}
  # As a conffile, dpkg would prompt on every upgrade that changes this file
  # after the administrator has edited it. postinstall.sh copies it on first
  # installation instead.
  - {src: deploy/packages/config.yml, dst: /usr/share/elliptics-registry/config.yml, packager: deb, file_info: {mode: 0644}}
  - {src: deploy/packages/config.yml, dst: /etc/elliptics-registry/config.yml, type: config|noreplace, packager: rpm, file_info: {mode: 0640}}
  - {src: deploy/packages/logrotate.conf, dst: /etc/logrotate.d/elliptics-registry, type: config|noreplace, file_info: {mode: 0644}}
  - {src: deploy/systemd/*.service, dst: /usr/lib/systemd/system/, file_info: {mode: 0644}}
  - {src: deploy/systemd/*.socket, dst: /usr/lib/systemd/system/, file_info: {mode: 0644}}
  - {src: deploy/systemd/*.timer, dst: /usr/lib/systemd/system/, file_info: {mode: 0644}}
  - {src: deploy/systemd/sysusers.conf, dst: /usr/lib/sysusers.d/elliptics-registry.conf, file_info: {mode: 0644}}
  - {src: "${DIST}/man/*.1.gz", dst: /usr/share/man/man1/, file_info: {mode: 0644}}
  - {src: "${DIST}/completions/bash", dst: /usr/share/bash-completion/completions/elliptics-registry, file_info: {mode: 0644}}
  - {src: "${DIST}/completions/zsh", dst: /usr/share/zsh/vendor-completions/_elliptics-registry, packager: deb, file_info: {mode: 0644}}
  - {src: "${DIST}/completions/zsh", dst: /usr/share/zsh/site-functions/_elliptics-registry, packager: rpm, file_info: {mode: 0644}}
  - {src: "${DIST}/completions/fish", dst: /usr/share/fish/vendor_completions.d/elliptics-registry.fish, file_info: {mode: 0644}}
  # An upgrade keeps the installed configuration, whose comments may name these paths.
  - {src: docs/reference/configuration.md, dst: /usr/share/doc/elliptics-registry/configuration.md, type: symlink, file_info: {mode: 0777}}
  - {src: reference/configuration.md, dst: /usr/share/doc/elliptics-registry/docs/configuration.md, type: symlink, file_info: {mode: 0777}}
  - {src: deploy/packages/copyright, dst: /usr/share/doc/elliptics-registry/copyright, packager: deb, file_info: {mode: 0644}}
  - {src: "${DIST}/debian/changelog.Debian.gz", dst: /usr/share/doc/elliptics-registry/changelog.Debian.gz, packager: deb, file_info: {mode: 0644}}
  - {src: deploy/packages/lintian-overrides, dst: /usr/share/lintian/overrides/elliptics-registry, packager: deb, file_info: {mode: 0644}}
  - {src: "${DIST}/THIRD-PARTY-LICENSES", dst: /usr/share/doc/elliptics-registry/THIRD-PARTY-LICENSES, file_info: {mode: 0644}}
