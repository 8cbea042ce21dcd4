package target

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

// APIFlags are the flags of the commands that are clients of a running registry.
type APIFlags struct {
	tokenFile, ca    string
	PodmanIsOptional bool // see LoginFinder
}

// Add defines --token-file and --ca.
func (f *APIFlags) Add(flags *pflag.FlagSet) {
	flags.StringVar(&f.tokenFile, "token-file", "", "`file` with a token from \"token create\" (default: the login from docker login or podman login)")
	flags.StringVar(&f.ca, "ca", "", "`file` with additional CA certificates for the registry")
}

// Endpoint is a registry with the CAs and the client certificates for it.
type Endpoint struct {
	Base      *url.URL
	Transport *http.Transport
}

// NewEndpoint reads the certificates for the registry at address. caFile may be "".
func NewEndpoint(address, caFile string) (Endpoint, error) {
	base, err := url.Parse(address)
	if err != nil || !IsAPIAddress(address) {
		return Endpoint{}, errNoURL
	}
	roots, err := trustedCAs(address, caFile)
	if err != nil {
		return Endpoint{}, cli.Usagef("--ca: %v", err)
	}
	return Endpoint{base, &http.Transport{
		Proxy:           http.ProxyFromEnvironment,
		TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: ClientCertificates(address)},
		IdleConnTimeout: time.Minute,
	}}, nil
}

// errNoURL omits the argument, which may contain a password.
var errNoURL = cli.Usagef("the first argument must be the URL of the registry without a login, such as https://registry.example.com")

// importAttempts is the maximum number of attempts for each request to the source registry. The
// pauses between the attempts total about eight seconds, so an import survives an outage of that
// length.
const importAttempts = 6

// PullOptions returns the options for a client that pulls images.
func (e Endpoint) PullOptions(login remote.Credentials) remote.ClientOptions {
	config := e.Transport.TLSClientConfig
	return remote.ClientOptions{URL: e.Base.String(), Credentials: login, RootCAs: config.RootCAs, Certificates: config.Certificates, Attempts: importAttempts}
}

// Connection is a client of a registry's JSON API, with what other clients need to log in likewise.
type Connection struct {
	*apiclient.Client
	Endpoint
	Login remote.Credentials
}

// Connect finds the certificates and the login for the registry at address. All errors are usage
// errors.
func (f *APIFlags) Connect(ctx context.Context, address string) (*Connection, error) {
	e, err := NewEndpoint(address, f.ca)
	if err != nil {
		return nil, err
	}
	login := f.LoginFor(e)
	if _, _, err := login(ctx, false); err != nil {
		return nil, cli.UsageError{Err: err}
	}
	return &Connection{apiclient.New(e.Base, login, e.Transport), e, login}, nil
}

// IsAPIAddress reports whether an address can be the URL of a registry, without a login.
func IsAPIAddress(address string) bool {
	u, err := url.Parse(address)
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != "" && u.RawQuery == "" && u.User == nil
}

// LoginFor returns the token in --token-file, or else the login that Docker or Podman has stored.
func (f *APIFlags) LoginFor(e Endpoint) remote.Credentials {
	login := &CachedLogin{Read: f.readToken}
	if f.tokenFile == "" {
		login.Read = LoginFinder{Endpoint: e, PodmanIsOptional: f.PodmanIsOptional, Instead: "--token-file"}.Find
	}
	return login.Get
}

func (f *APIFlags) readToken(context.Context) (user, password string, err error) {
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
