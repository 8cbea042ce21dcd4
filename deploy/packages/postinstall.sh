#!/bin/sh
# Debian calls this script with "configure" and the previously installed
# version, RPM with the number of installed versions.
set -e
user=elliptics-registry
config=/etc/elliptics-registry/config.yml

if ! getent passwd "$user" >/dev/null; then
	if command -v systemd-sysusers >/dev/null; then
		systemd-sysusers elliptics-registry.conf
	else
		useradd --system --user-group --no-create-home --home-dir "/var/lib/$user" --shell /usr/sbin/nologin "$user"
	fi
fi
install -d -m 0700 -o "$user" -g "$user" "/var/lib/$user" "/var/lib/$user-known" "/var/backups/$user"
if [ "$1:$2" = configure: ] && [ ! -e "$config" ]; then
	install -D -m 0640 /usr/share/elliptics-registry/config.yml "$config"
fi
if [ -e "$config" ]; then # it may contain a secret
	chgrp "$user" "$config"
	chmod 0640 "$config"
fi

[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
case "$1:$2" in
configure:)
	systemctl enable --now elliptics-registry.service || echo "elliptics-registry does not start: see systemctl status elliptics-registry" >&2
	;;
1:) systemctl preset elliptics-registry.service ;;
*)
	systemctl try-restart elliptics-registry.service || :
	# Restart the nodes one at a time, waiting until each is ready.
	for node in $(systemctl list-units --plain --no-legend 'elliptics-registry-node@*' | cut -d ' ' -f 1); do
		systemctl try-restart "$node" || :
	done
	;;
esac
