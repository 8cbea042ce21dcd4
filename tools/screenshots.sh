#!/bin/sh
# Regenerates the screenshots in docs/images from the sample registry of TestShow.
# Needs chromium and curl.
set -eu
cd "$(dirname "$0")/.."
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$work"' EXIT

go test -c -o "$work/web.test" ./internal/server/web
"$work/web.test" -test.v -test.run '^TestShow$' -show 127.0.0.1:0 >"$work/log" 2>&1 &
server=$!
seconds=0
until address=$(grep -so '127\.0\.0\.1:[1-9][0-9]*' "$work/log"); do
	if [ $((seconds += 1)) -gt 120 ]; then
		echo "the sample registry did not start: $(cat "$work/log")" >&2
		exit 1
	fi
	sleep 1
done

# prepare PATH waits until the server has read the data that a page needs.
prepare() {
	curl -sSf -o /dev/null --noproxy '*' -H 'Accept: application/json' "http://$address/ui/$1"
}

# shot NAME HEIGHT PATH
shot() {
	prepare "$3"
	chromium --headless --no-sandbox --no-proxy-server --hide-scrollbars --log-level=3 \
		--disable-gpu --disable-quic --no-first-run --disable-background-networking --disable-component-update --disable-sync \
		--host-resolver-rules='MAP * ~NOTFOUND, EXCLUDE 127.0.0.1' --user-data-dir="$work/profile" \
		--window-size="1280,$2" --screenshot="docs/images/$1.png" "http://$address/ui/$3"
}
shot repositories 700 ''
shot repository 1080 repository/shop/checkout
shot space 400 space
shot image 1000 image/shop/checkout:latest
shot files 790 'compare/files?from=data/forecast:1.4&to=data/forecast:1.5'
shot deleted 520 deleted
prepare refusals # A team's page shows them without waiting.
shot team 760 team/shop
shot untagged 650 untagged/ci/nightly
