package mirror

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"
)

// identityToken is the user name with which credential helpers and docker login
// mark an identity token.
const identityToken = "<token>"

// authorized returns an authenticated client. It drops tokens when the password
// changes. refused requests another password than the last one.
func (u *upstream) authorized(ctx context.Context, refused bool) (*auth.Client, error) {
	login := auth.EmptyCredential
	if u.credentials != nil {
		user, password, err := u.credentials(ctx, refused)
		if err != nil {
			return nil, u.failed(err)
		}
		login = auth.Credential{Username: user, Password: password}
		if user == identityToken {
			login = auth.Credential{RefreshToken: password}
		}
	}
	u.mu.Lock()
	client, same := u.client, login == u.login
	u.mu.Unlock()
	if client != nil && same {
		return client, nil
	}
	networks, err := u.refusedNetworks(ctx)
	if err != nil {
		return nil, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.client == nil || login != u.login {
		u.login, u.client = login, &auth.Client{Client: u.http, Cache: auth.NewCache(), Credential: auth.StaticCredential(u.url.Host, login), BlockedRealmPrefixes: networks}
		u.client.SetUserAgent("elliptics-registry")
	}
	return u.client, nil
}

// refusedNetworks are those in which no server of tokens is asked: a registry could
// have requests sent to what listens only on this machine. One that is on this
// machine itself may have its server of tokens there, too, under any name.
func (u *upstream) refusedNetworks(ctx context.Context) ([]netip.Prefix, error) {
	refused := auth.DefaultBlockedRealmPrefixes()
	if proxy, err := http.ProxyFromEnvironment(&http.Request{URL: u.url}); err != nil || proxy != nil {
		return refused, nil // only the proxy may know the name
	}
	sent := time.Now().UnixNano()
	addresses, err := u.lookup(ctx, "ip", u.url.Hostname())
	if err != nil {
		return nil, u.broken(ctx, err, sent)
	}
	for _, a := range addresses {
		if !a.Unmap().IsLoopback() {
			return refused, nil
		}
	}
	return slices.DeleteFunc(refused, func(p netip.Prefix) bool { return p.Addr().IsLoopback() }), nil
}
