#!/bin/sh
# Keep the images and the user that owns them. The administrator removes them.
set -e
[ -d /run/systemd/system ] && systemctl daemon-reload || :
if [ "$1" = purge ]; then
	etc=/etc/elliptics-registry
	# Remove the files that "init" has created, but none that the administrator has supplied.
	if grep -qs 'written by "elliptics-registry init"' "$etc/config.yml"; then
		rm -f "$etc/htpasswd"
	fi
	if grep -qs 'written by "elliptics-registry init"' /etc/default/elliptics-registry-scan; then
		rm -f /etc/default/elliptics-registry-scan
	fi
	# "init" writes both keys at once, so a key with another date is the administrator's.
	if [ -e "$etc/cert.pem.ca-key" ] && [ -e "$etc/key.pem" ]; then
		apart=$(($(stat -c %Y "$etc/key.pem") - $(stat -c %Y "$etc/cert.pem.ca-key")))
		if [ "${apart#-}" -le 10 ]; then
			rm -f "$etc/cert.pem" "$etc/key.pem" "$etc/cert.pem.ca-key"
		fi
	fi
	rm -f "$etc/config.yml" /var/lib/elliptics-registry.removed
	if [ -d "$etc" ] && ! rmdir "$etc" 2>/dev/null; then
		echo "other files stay in $etc: remove them by hand, because they may hold secrets" >&2
	fi
fi
case "$1" in
purge | 0)
	rm -rf /var/lib/elliptics-registry-known
	rm -rf /var/cache/elliptics-registry-scan /var/cache/private/elliptics-registry-scan
	for kept in images:/var/lib logs:/var/log backups:/var/backups; do
		dir=${kept#*:}/elliptics-registry
		if [ -d "$dir" ] && ! rmdir "$dir" 2>/dev/null; then
			echo "${kept%:*} stay in $dir: remove it by hand if they are not needed" >&2
		fi
	done
	;;
esac
