#!/bin/sh
# Debian calls this script with "configure" and the previously installed
# version, RPM with the number of installed versions.
set -e
user=elliptics-registry
config=/etc/elliptics-registry/config.yml
removed=/var/lib/elliptics-registry.removed # the units that preremove.sh has disabled
socket_env=/run/elliptics-registry-socket.env # an EnvironmentFile of the service

# permits ACTION UNIT fails if the local policy forbids the action (Debian Policy 9.3.3).
permits() {
	status=0
	[ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d "$2" "$1" || status=$?
	[ "$status" != 101 ]
}

activate() {
	systemctl enable "$1" || :
	permits start "$1" || return 0
	systemctl start "$1" || echo "$1 does not start: see systemctl status $1" >&2
}

restart() {
	permits restart "$1" || return 0
	systemctl is-active --quiet "$1" && was_active=true || was_active=false
	systemctl try-restart "$1" || :
	if "$was_active" && ! systemctl is-active --quiet "$1"; then
		echo "$1 is not running after its restart: see systemctl status $1" >&2
	fi
}

# socket_address prints the TCP address of an active socket unit, which replaces http.addr.
socket_address() {
	systemctl is-active --quiet "$1" || return 0
	systemctl show --property Listen "$1" | sed -n 's|^Listen=\([^/@].*\) (Stream)$|\1|p' | head -n 1
}

# check_running fails if the new program refuses the configuration of the running registry, which
# a restart would take down. A reload runs check-config with the service's user and environment.
check_running() {
	permits restart "$1" && systemctl is-active --quiet "$1" || return 0
	socket=${1%.service}.socket
	address=$(socket_address "$socket")
	[ -z "$address" ] || printf 'REGISTRY_HTTP_NET=tcp\nREGISTRY_HTTP_ADDR="%s"\n' "$address" >"$socket_env"
	systemctl reload "$1" && has_passed=true || has_passed=false
	rm -f "$socket_env"
	"$has_passed" && return 0
	journalctl --unit "$1" --lines 20 --no-pager >&2 || :
	echo "$config fails the check of the new version, so the previous version keeps running." >&2
	[ -z "$address" ] || echo "The check used the address of $socket, $address, in place of http.addr." >&2
	echo "Correct the file, and install the package again." >&2
	return 1
}

if ! getent passwd "$user" >/dev/null; then
	if command -v systemd-sysusers >/dev/null; then
		systemd-sysusers elliptics-registry.conf
	else
		useradd --system --user-group --no-create-home --home-dir "/var/lib/$user" --shell /usr/sbin/nologin "$user"
	fi
fi
install -d -m 0700 -o "$user" -g "$user" "/var/lib/$user" "/var/lib/$user-known"
[ -d "/var/log/$user" ] || install -d -m 0750 -o "$user" -g "$user" "/var/log/$user"
# An upgrade keeps the permissions with which another program may collect the backups.
if [ "$1:$2" = configure: ] || [ "$1" = 1 ] || [ ! -d "/var/backups/$user" ]; then
	install -d -m 0700 -o "$user" -g "$user" "/var/backups/$user"
fi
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
configure:) activate elliptics-registry.service ;;
1:) systemctl preset elliptics-registry.service ;;
*)
	check_running elliptics-registry.service
	restart elliptics-registry.service
	# Restart the nodes one at a time, waiting until each is ready.
	for node in $(systemctl list-units --plain --no-legend 'elliptics-registry-node@*' | cut -d ' ' -f 1); do
		restart "$node"
	done
	restart elliptics-registry-scan.service
	# After a removal, dpkg calls this script as it does for an upgrade.
	if [ -e "$removed" ]; then
		while read -r unit; do
			activate "$unit"
		done <"$removed"
		rm "$removed"
	fi
	;;
esac
