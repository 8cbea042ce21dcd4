package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// apiFlags are the flags of the commands that are clients of a running registry.
type apiFlags struct {
	tokenFile, ca    string
	podmanIsOptional bool // see loginFinder
}

func (f *apiFlags) add(flags *pflag.FlagSet) {
	flags.StringVar(&f.tokenFile, "token-file", "", "`file` with a token from \"token create\" (default: the login from docker login or podman login)")
	flags.StringVar(&f.ca, "ca", "", "`file` with additional CA certificates for the registry")
}

// endpoint is a registry with the CAs and the client certificates for it.
type endpoint struct {
	base      *url.URL
	transport *http.Transport
}

// newEndpoint reads the certificates for the registry at address. caFile may be "".
func newEndpoint(address, caFile string) (endpoint, error) {
	base, err := url.Parse(address)
	if err != nil || !isAPIAddress(address) {
		return endpoint{}, errNoURL
	}
	roots, err := trustedCAs(address, caFile)
	if err != nil {
		return endpoint{}, cli.Usagef("--ca: %v", err)
	}
	return endpoint{base, &http.Transport{
		Proxy:           http.ProxyFromEnvironment,
		TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: clientCertificates(address)},
		IdleConnTimeout: time.Minute,
	}}, nil
}

// errNoURL omits the argument, which may contain a password.
var errNoURL = cli.Usagef("the first argument must be the URL of the registry without a login, such as https://registry.example.com")

// importAttempts is the maximum number of attempts for each request to the source registry. The
// pauses between the attempts total about eight seconds, so an import survives an outage of that
// length.
const importAttempts = 6

// pullOptions returns the options for a client that pulls images.
func (e endpoint) pullOptions(login remote.Credentials) remote.ClientOptions {
	config := e.transport.TLSClientConfig
	return remote.ClientOptions{URL: e.base.String(), Credentials: login, RootCAs: config.RootCAs, Certificates: config.Certificates, Attempts: importAttempts}
}

// connection is a client of a registry's JSON API, with what other clients need to log in likewise.
type connection struct {
	*apiclient.Client
	endpoint
	login remote.Credentials
}

// connect finds the certificates and the login for the registry at address. All errors are usage
// errors.
func (f *apiFlags) connect(ctx context.Context, address string) (*connection, error) {
	e, err := newEndpoint(address, f.ca)
	if err != nil {
		return nil, err
	}
	login := f.loginFor(e)
	if _, _, err := login(ctx, false); err != nil {
		return nil, cli.UsageError{Err: err}
	}
	return &connection{apiclient.New(e.base, login, e.transport), e, login}, nil
}

// isAPIAddress reports whether an address can be the URL of a registry, without a login.
func isAPIAddress(address string) bool {
	u, err := url.Parse(address)
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != "" && u.RawQuery == "" && u.User == nil
}

func (f *apiFlags) loginFor(e endpoint) remote.Credentials {
	login := &cachedLogin{read: f.readToken}
	if f.tokenFile == "" {
		login.read = loginFinder{endpoint: e, podmanIsOptional: f.podmanIsOptional, instead: "--token-file"}.find
	}
	return login.get
}

func (f *apiFlags) readToken(context.Context) (user, password string, err error) {
	text, err := credentials.ReadText(f.tokenFile)
	if err != nil {
		return "", "", fmt.Errorf("--token-file: %w", err)
	}
	password = strings.TrimSpace(string(text))
	if password == "" {
		return "", "", fmt.Errorf("--token-file: %s is empty", f.tokenFile)
	}
	return "token", password, nil
}
