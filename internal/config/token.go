package config

import (
	"net/url"
	"strings"
	"time"
)

// HasRemoteKeys reports whether JWKS is a URL.
func (t *Token) HasRemoteKeys() bool { return strings.Contains(t.JWKS, "://") }

// RefreshInterval returns how often JWKS is read again, or 0. The default is an hour for a URL, and
// 0 for a file.
func (t *Token) RefreshInterval() time.Duration {
	switch {
	case t.JWKSRefreshInterval != nil:
		return *t.JWKSRefreshInterval
	case t.HasRemoteKeys():
		return time.Hour
	}
	return 0
}

// HasFixedKeys reports whether the keys are files that need a restart after a change.
func (t *Token) HasFixedKeys() bool {
	return t.JWKS == "" || (!t.HasRemoteKeys() && t.RefreshInterval() == 0)
}

// checkKeysURL checks an auth.token.jwks that is a URL.
func (d *decoder) checkKeysURL(address string) {
	const key = "auth.token.jwks"
	u, err := url.Parse(address)
	switch {
	case err != nil || !isURL(address):
		d.bad(key, address, "a file, or an address such as https://auth.example.org/keys")
	case !isSafe(u):
		d.warn(key, "an attacker on the network can replace these keys, and log in as anybody; use https")
	}
}
