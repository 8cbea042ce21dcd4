package remote

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
)

// hubRealm is the origin of Docker Hub's token server.
const hubRealm = "https://auth.docker.io"

// realmGuard is a transport that refuses requests to untrusted token servers. It lets redirects
// pass, because they lead to object stores, and package auth removes the login from them.
type realmGuard struct {
	next    http.RoundTripper
	trusted []string // results of originOf
}

func originOf(u *url.URL) string { return u.Scheme + "://" + HostName(u.Host, u.Scheme) }

// restrictRealms makes an Endpoint use only the given token servers, and those of its registry.
func (u *Endpoint) restrictRealms(realms []string) error {
	upgraded := &url.URL{Scheme: "https", Host: HostName(u.URL.Host, u.URL.Scheme)}
	guard := &realmGuard{next: u.http.Transport, trusted: []string{originOf(u.URL), originOf(upgraded)}}
	if u.IsHub {
		guard.trusted = append(guard.trusted, hubRealm)
	}
	for _, realm := range realms {
		address, err := url.Parse(realm)
		if err != nil {
			return err
		}
		guard.trusted = append(guard.trusted, originOf(address))
	}
	u.loginClient = &http.Client{Transport: guard}
	return nil
}

func (g *realmGuard) RoundTrip(r *http.Request) (*http.Response, error) {
	isRedirect := r.Response != nil
	if isRedirect || slices.Contains(g.trusted, originOf(r.URL)) {
		return g.next.RoundTrip(r)
	}
	if r.Body != nil {
		r.Body.Close()
	}
	return nil, fmt.Errorf("the token server %s is not trusted; if it should get the cache's login, add it to proxy.trustedrealms", originOf(r.URL))
}
