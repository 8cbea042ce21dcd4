package remote

import (
	"context"
	"encoding/base64"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"
)

// IdentityToken is a special user name. Credential helpers and "docker login" use it to say that
// the password is an identity token (an OAuth 2 refresh token).
const IdentityToken = "<token>"

// authorized returns an HTTP client that logs in with the current credentials. If the credentials
// have changed, it creates a new client, which discards the cached bearer tokens.
func (u *Endpoint) authorized(ctx context.Context, credentialsRefused bool) (*auth.Client, error) {
	login := auth.EmptyCredential
	if u.credentials != nil {
		user, password, err := u.credentials(ctx, credentialsRefused)
		if err != nil {
			return nil, u.Failed(err)
		}
		login = auth.Credential{Username: user, Password: password}
		if user == IdentityToken {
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
		u.login, u.client = login, &auth.Client{Client: u.loginClient, Cache: auth.NewCache(), Credential: auth.StaticCredential(u.URL.Host, login), BlockedRealmPrefixes: networks}
		u.client.SetUserAgent("elliptics-registry")
	}
	return u.client, nil
}

// isAnonymous reports whether requests are sent without credentials.
func (u *Endpoint) isAnonymous() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.login == auth.EmptyCredential
}

// isLoginRefused reports whether a response with status 401 shows that the credentials are wrong.
//
// Harbor answers a wrong password with an anonymous token, and then refuses that token as it
// refuses a valid one for a forbidden or unknown project. The API's base path tells them apart.
func (u *Endpoint) isLoginRefused(resp *http.Response) bool {
	sent := resp.Request.Header.Get("Authorization")
	offered, _, _ := strings.Cut(resp.Header.Get("Www-Authenticate"), " ")
	switch {
	case u.credentials == nil:
		return false
	case strings.HasPrefix(sent, "Basic "):
		return true
	case sent == "":
		return offered == ""
	case strings.EqualFold(offered, "Bearer"):
		return false
	}
	base := u.URL.JoinPath("v2/")
	base.Scheme, base.Host = resp.Request.URL.Scheme, resp.Request.URL.Host // It may have switched to HTTPS.
	req, err := http.NewRequestWithContext(resp.Request.Context(), http.MethodGet, base.String(), nil)
	if err != nil {
		return false
	}
	req.Header = http.Header{"Authorization": {sent}, "User-Agent": {resp.Request.UserAgent()}}
	answer, err := u.http.Do(req)
	if err != nil {
		return false
	}
	defer answer.Body.Close()
	return answer.StatusCode == http.StatusUnauthorized
}

// refusedNetworks returns the networks in which the mirror refuses to contact a token server.
// Without this restriction, upstream could make the mirror send requests to local services.
// Loopback is allowed if upstream itself is on loopback.
func (u *Endpoint) refusedNetworks(ctx context.Context) ([]netip.Prefix, error) {
	refused := auth.DefaultBlockedRealmPrefixes()
	if proxy, err := http.ProxyFromEnvironment(&http.Request{URL: u.URL}); err != nil || proxy != nil {
		// Requests go through an HTTP proxy, which may be the only host that can resolve upstream's
		// name. So skip the DNS lookup, and assume that upstream is not on loopback.
		return refused, nil
	}
	sent := time.Now().UnixNano()
	addresses, err := u.Lookup(ctx, "ip", u.URL.Hostname())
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

// authorization matches the value of an Authorization header, so that redact can remove it from an
// error message. It does not match prose such as "basic authentication".
var authorization = regexp.MustCompile(`\b(Basic|Bearer) [\w.~+/=-]{16,}`)

// redact prepares text from upstream for an error message. It joins the lines, and removes the
// credentials, which some servers echo. requestHeader may be nil.
func (u *Endpoint) redact(text string, requestHeader http.Header) string {
	u.mu.Lock()
	login := u.login
	u.mu.Unlock()
	_, token, _ := strings.Cut(requestHeader.Get("Authorization"), " ")
	secrets := []string{token, login.RefreshToken, login.Password}
	if login.Password != "" {
		secrets = slices.Insert(secrets, 0, base64.RawStdEncoding.EncodeToString([]byte(login.Username+":"+login.Password)))
	}
	var pairs []string
	for _, secret := range secrets {
		if secret != "" {
			pairs = append(pairs, secret, "[redacted]", url.QueryEscape(secret), "[redacted]")
		}
	}
	text = authorization.ReplaceAllString(strings.NewReplacer(pairs...).Replace(text), "$1 [redacted]")
	return strings.Join(strings.Fields(text), " ")
}
