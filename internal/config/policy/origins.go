package policy

import (
	"cmp"
	"errors"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Origins are patterns such as https://ci.example.com:8443 and https://*.example.com. The wildcard
// stands for one or more labels.
type Origins []string

type origin struct{ scheme, host, port string }

var (
	// hostName accepts only ASCII, because an HTTP client maps other characters before it connects.
	hostName = regexp.MustCompile(`^([A-Za-z0-9_-]+\.)*[A-Za-z][A-Za-z0-9_-]*$`)

	defaultPorts = map[string]string{"http": "80", "https": "443"}
)

// originOf returns false unless the host is a name or an IP address in its usual notation.
func originOf(u *url.URL) (_ origin, ok bool) {
	address, err := netip.ParseAddr(u.Hostname())
	isAddress := err == nil && address.Zone() == ""
	isHost := isAddress || hostName.MatchString(u.Hostname())
	o := origin{u.Scheme, strings.ToLower(u.Hostname()), cmp.Or(u.Port(), defaultPorts[u.Scheme])}
	return o, isHost && defaultPorts[u.Scheme] != "" && u.User == nil
}

func parseOrigin(pattern string) (_ origin, hasWildcard, ok bool) {
	plain := strings.Replace(strings.TrimSuffix(pattern, "/"), "://*.", "://", 1)
	hasWildcard = strings.Contains(pattern, "://*.")
	u, err := url.Parse(plain)
	if err != nil {
		return origin{}, false, false
	}
	o, ok := originOf(u)
	if hasWildcard && !hostName.MatchString(o.host) {
		return origin{}, false, false
	}
	return o, hasWildcard, ok && strings.EqualFold(plain, u.Scheme+"://"+u.Host)
}

// CheckOrigin checks one pattern of Origins.
func CheckOrigin(pattern string) error {
	o, _, ok := parseOrigin(pattern)
	if !ok {
		return errors.New("write a scheme, a host, and perhaps a port, as in https://ci.example.com or https://*.example.com:8443")
	}
	// Ports are compared as text.
	if _, err := strconv.ParseUint(o.port, 10, 16); err != nil || strings.HasPrefix(o.port, "0") {
		return Caveat("write a port from 1 to 65535, without leading zeros")
	}
	return nil
}

// Allow reports whether a URL has one of the origins, and no login.
func (patterns Origins) Allow(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	got, ok := originOf(u)
	return ok && slices.ContainsFunc(patterns, func(pattern string) bool {
		want, hasWildcard, ok := parseOrigin(pattern)
		hasHost := got.host == want.host
		if hasWildcard {
			hasHost = strings.HasSuffix(got.host, "."+want.host)
		}
		return ok && hasHost && got.scheme == want.scheme && got.port == want.port
	})
}
