#!/bin/sh
# Debian passes "remove", and RPM passes 0, for a removal that is not an
# upgrade.
set -e
case "$1" in
remove | 0) ;;
*) exit 0 ;;
esac
[ -d /run/systemd/system ] || exit 0
action=$1
# The socket comes first, because it cannot start while the service runs.
set -- elliptics-registry.socket elliptics-registry.service elliptics-registry-scan.service \
	elliptics-registry-fsck.timer elliptics-registry-scrub.timer \
	elliptics-registry-backup.timer elliptics-registry-probe.timer
if [ "$action" = remove ]; then
	# postinstall.sh enables these units if the package is installed again.
	for unit; do
		if systemctl --quiet is-enabled "$unit"; then
			echo "$unit"
		fi
	done >/var/lib/elliptics-registry.removed
fi
systemctl disable --now "$@" || :
