package probe

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	maxDocument  = 4 << 20 // limits a manifest, a token, or an error, in bytes
	maxRedirects = 10
)

var (
	errDowngrade   = errors.New("the server sends its clients from https to http")
	errOtherHost   = errors.New("the server sends its clients to another host, which wants a login")
	errNotRegistry = errors.New("the response is not from a registry")
)

// Client sends the requests of a probe. It is not safe for concurrent use.
type Client struct {
	// Authorization is the Authorization header for the registry and its token server, or "".
	Authorization string

	base             *url.URL
	http             *http.Client
	followsRedirects bool
}

// NewClient returns a Client for the registry at base, which omits /v2/. It follows no redirects.
func NewClient(base *url.URL, transport http.RoundTripper) *Client {
	c := &Client{base: base}
	c.http = &http.Client{Transport: transport, CheckRedirect: c.checkRedirect}
	return c
}

// checkRedirect allows the redirects that keep the method and TLS.
func (c *Client) checkRedirect(next *http.Request, via []*http.Request) error {
	if !c.followsRedirects || next.Method != via[0].Method || len(via) > maxRedirects {
		return http.ErrUseLastResponse
	}
	if !c.isOwnHost(next.URL) { // Package http would keep the header for a subdomain or another port.
		next.Header.Del("Authorization")
	}
	return c.checkScheme(next.URL)
}

// isOwnHost reports whether a URL may get the login, which clients keep for one host and port.
func (c *Client) isOwnHost(target *url.URL) bool {
	return remote.HostName(target.Host, target.Scheme) == remote.HostName(c.base.Host, c.base.Scheme)
}

// checkScheme keeps credentials from being sent in plain text.
func (c *Client) checkScheme(target *url.URL) error {
	if c.base.Scheme == "https" && target.Scheme != "https" {
		return errDowngrade
	}
	return nil
}

// ResponseError is a response with a status other than 2xx.
type ResponseError struct {
	Status int
	// Message is the registry's explanation. It is empty if another server, such as a proxy, has
	// responded.
	Message string

	challenge string
}

func (e *ResponseError) Error() string {
	return fmt.Sprintf("status %d: %.500s", e.Status, cmp.Or(e.Message, http.StatusText(e.Status)))
}

// StatusOf returns the status of a *ResponseError, and 0 for any other error.
func StatusOf(err error) int {
	if response, ok := errors.AsType[*ResponseError](err); ok {
		return response.Status
	}
	return 0
}

// send returns a response with a 2xx status, whose body the caller must close.
func (c *Client) send(ctx context.Context, method string, target *url.URL, body document) (*http.Response, error) {
	if err := c.checkScheme(target); err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, method, target.String(), bytes.NewReader(body.content))
	if err != nil {
		return nil, httperr.WithoutURL(err)
	}
	request.Header.Set("User-Agent", "elliptics-registry-probe")
	request.Header.Set("Accept", acceptedTypes)
	if body.mediaType != "" {
		request.Header.Set("Content-Type", body.mediaType)
	}
	if c.Authorization != "" && c.isOwnHost(target) {
		request.Header.Set("Authorization", c.Authorization)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, httperr.WithoutURL(err)
	}
	if response.StatusCode < http.StatusMultipleChoices {
		return response, nil
	}
	defer response.Body.Close()
	if last := response.Request.URL; response.StatusCode == http.StatusUnauthorized && !c.isOwnHost(last) {
		return nil, fmt.Errorf("%w: %s", errOtherHost, last.Host)
	}
	failure := &ResponseError{Status: response.StatusCode, challenge: response.Header.Get("WWW-Authenticate")}
	var details struct{ Errors []struct{ Message string } }
	if json.NewDecoder(io.LimitReader(response.Body, maxDocument)).Decode(&details) == nil && len(details.Errors) > 0 {
		failure.Message = details.Errors[0].Message
	}
	return nil, failure
}

// get downloads a small document.
func (c *Client) get(ctx context.Context, target *url.URL) ([]byte, http.Header, error) {
	response, err := c.send(ctx, http.MethodGet, target, document{})
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(io.LimitReader(response.Body, maxDocument))
	return content, response.Header, err
}

// Ping requests /v2/. It fails with a *ResponseError if the registry wants a login.
func (c *Client) Ping(ctx context.Context) error {
	_, header, err := c.get(ctx, c.base.JoinPath("v2/"))
	if err == nil && strings.HasPrefix(header.Get("Content-Type"), "text/html") {
		return errNotRegistry
	}
	return err
}

// TokenServer is the server to which a Bearer challenge sends clients.
type TokenServer struct{ Realm, Service string }

var challengeParameter = regexp.MustCompile(`(\w+)="([^"]*)"`)

// tokenServerOf parses a WWW-Authenticate header. It returns nil unless the scheme is Bearer.
func tokenServerOf(challenge string) *TokenServer {
	if !strings.HasPrefix(strings.ToLower(challenge), "bearer ") {
		return nil
	}
	parameters := make(map[string]string)
	for _, match := range challengeParameter.FindAllStringSubmatch(challenge, -1) {
		parameters[match[1]] = match[2]
	}
	return &TokenServer{Realm: parameters["realm"], Service: parameters["service"]}
}

// Token requests a bearer token. It returns "" if a successful response has none.
func (c *Client) Token(ctx context.Context, server TokenServer, scopes ...string) (string, error) {
	target, err := url.Parse(server.Realm)
	if err != nil {
		return "", httperr.WithoutURL(err)
	}
	query := target.Query()
	query.Set("service", server.Service)
	query["scope"] = scopes
	target.RawQuery = query.Encode()
	if err := c.checkScheme(target); err != nil {
		return "", err
	}
	issuer := NewClient(target, c.http.Transport)
	issuer.Authorization = c.Authorization
	issuer.followsRedirects = c.followsRedirects
	content, _, err := issuer.get(ctx, target)
	if err != nil {
		return "", fmt.Errorf("no token from %s: %w", target.Host, err)
	}
	var response struct {
		Token       string `json:"token"`
		AccessToken string `json:"access_token"`
	}
	_ = json.Unmarshal(content, &response)
	return cmp.Or(response.Token, response.AccessToken), nil
}
