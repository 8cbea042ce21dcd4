package oidc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// leeway is the tolerated clock skew between the registry and an issuer.
const leeway = 30 * time.Second

// algorithms are the accepted signature algorithms, all with asymmetric keys.
var algorithms = []string{
	oidc.RS256, oidc.RS384, oidc.RS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.EdDSA,
}

// Options configure a Source; the zero value of each field is its default.
type Options struct {
	// Dial opens the connections to issuers. By default, the registry connects directly, or through
	// the proxy that environment variables such as HTTPS_PROXY name.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Logger receives messages for the operator. By default they are discarded.
	Logger *slog.Logger
	// UnknownKey is called with an Issuer.Name when a login is refused because no key of that
	// issuer has signed the token. Anybody can forge such a token.
	UnknownKey func(issuer string)
	// Refusals counts the tokens that each issuer has refused since it last accepted one, for
	// Source.Problems. By default they are not reported.
	Refusals *failure.Table
	// Now is the wall clock; default time.Now.
	Now func() time.Time
}

// Source accepts the tokens of issuers as passwords. It implements access.Source.
type Source struct {
	issuers  []*issuer
	opt      Options
	cancel   context.CancelFunc
	requests sync.WaitGroup // tracks the running fetches of issuers' metadata
	cache    Cache
}

type issuer struct {
	Issuer
	provider provider
	refusals *failure.Table // Options.Refusals
	warned   atomic.Int64   // the time of the last warning, in minutes since 1970
	// isSecretRefused is true if the issuer has refused ClientSecret in the last sign-in.
	isSecretRefused atomic.Bool
}

// New returns a Source for the issuers, whose names must be distinct. It does not contact an issuer
// until the first token from that issuer arrives.
func New(issuers []Issuer, opt Options) *Source {
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	if opt.UnknownKey == nil {
		opt.UnknownKey = func(string) {}
	}
	if opt.Refusals == nil {
		opt.Refusals = failure.NewTable(failure.Limits{})
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &Source{opt: opt, cancel: cancel}
	for _, i := range issuers {
		s.issuers = append(s.issuers, &issuer{Issuer: i, refusals: opt.Refusals, provider: provider{
			url: i.URL, jwks: i.JWKS, client: newClient(i.CAs, opt.Dial), now: opt.Now, log: opt.Logger.With("issuer", i.Name), ctx: ctx, requests: &s.requests,
			cache: func() Cache { return s.cache },
		}})
	}
	return s
}

// SetCache sets the cache for issuers' metadata. It must be called before the first login.
func (s *Source) SetCache(m Cache) { s.cache = m }

// Close cancels requests to issuers.
func (s *Source) Close() {
	s.cancel()
	s.requests.Wait()
	for _, i := range s.issuers {
		i.provider.client.CloseIdleConnections()
	}
}

// Login implements access.Source. The token itself identifies the user, so the user name is
// ignored.
func (s *Source) Login(ctx context.Context, _, password string) (access.Identity, error) {
	// Basic authentication splits the credentials at the first colon. With the user name
	// "github:acme/app", the password therefore arrives as "acme/app:TOKEN". Keep only the token.
	password = password[strings.LastIndexByte(password, ':')+1:]
	if len(password) > maxToken {
		return access.Identity{}, access.ErrUnknown
	}
	url, keyID, ok := issuerOf(password)
	if !ok {
		return access.Identity{}, access.ErrUnknown
	}
	// Try every configured issuer whose URL equals the token's iss claim, because the configuration
	// may list the same URL several times with different required claims.
	var err error = &access.ExplainedRefusal{Message: refusedToken, Detail: fmt.Sprintf("issuer %q is not in auth.oidc", clip.Line(url, maxQuoted))}
	for _, i := range s.issuers {
		if i.URL != url {
			continue
		}
		id, ierr := i.login(ctx, password, keyID)
		if ierr == nil {
			return id, nil
		}
		// If several issuers fail, a temporary error takes precedence over a refusal, because the
		// client must learn that a retry might succeed. So overwrite err only if it is a refusal.
		if errors.Is(err, access.ErrRefused) {
			err = ierr
		}
	}
	if errors.Is(err, access.ErrRefused) {
		err = s.recordRefusal(ctx, url, password, err)
	}
	return access.Identity{}, err
}

func (i *issuer) login(ctx context.Context, raw, keyID string) (access.Identity, error) {
	token, c, err := i.verify(ctx, raw, keyID)
	if err != nil {
		return access.Identity{}, err
	}
	return i.identify(token, c)
}

func (i *issuer) identify(token *oidc.IDToken, c claims) (access.Identity, error) {
	id, err := i.identity(c)
	if err == nil {
		id.Expires = token.Expiry.Add(leeway)
		i.refusals.Succeed(i.Name, 0)
	}
	// Warn about ignored groups, unless the groups claim is simply absent. Many issuers omit that
	// claim for a user without groups.
	if id.GroupsProblem != "" && (c.find(i.Groups) != nil || c.isDistributed(i.Groups)) && i.mayWarn() {
		i.provider.log.Warn("groups of a user were ignored", "user", id.Name, "reason", id.GroupsProblem)
	}
	return id, err
}

// mayWarn reports whether a warning about this issuer's tokens may be logged now. It returns true
// at most once in each minute.
func (i *issuer) mayWarn() bool {
	minute := i.provider.now().Unix() / 60
	return i.warned.Swap(minute) != minute
}

// verify returns the claims of a token. It fails unless the issuer has signed the token for this
// registry and the token has not expired.
func (i *issuer) verify(ctx context.Context, raw, keyID string) (*oidc.IDToken, claims, error) {
	known, err := i.provider.get(ctx, keyID)
	if err != nil {
		return nil, nil, err
	}
	keys := &keySet{known: oidc.StaticKeySet{PublicKeys: known.keys}}
	verifier := oidc.NewVerifier(i.URL, keys, &oidc.Config{
		ClientID: i.Audience, SupportedSigningAlgs: algorithms,
		Now: func() time.Time { return i.provider.now().Add(-leeway) },
	})
	var c claims
	token, err := verifier.Verify(ctx, raw)
	if err == nil {
		err = token.Claims(&c)
	}
	var expired *oidc.TokenExpiredError
	switch {
	case errors.As(err, &expired) && !expired.Expiry.IsZero():
		at := expired.Expiry.UTC().Format(time.RFC3339)
		return nil, nil, &access.ExplainedRefusal{Message: "the OpenID Connect token expired at " + at + "; request a new one", Detail: "issuer " + i.Name}
	case keys.hasRefused:
		return nil, nil, i.unknownKey()
	case err != nil:
		return nil, nil, i.refusal(clip.Line(err.Error(), maxQuoted))
	}
	return token, c, nil
}

// Check implements access.Source. An identity is valid until it expires, as long as its issuer is
// configured.
func (s *Source) Check(_ context.Context, id access.Identity) error {
	issuerName, _, _ := strings.Cut(id.Name, ":")
	if issuerName == id.Name || s.issuer(issuerName) == nil {
		return access.ErrUnknown
	}
	return nil
}

// Issued reports whether a client has logged in directly with a token from one of the configured
// OIDC issuers, rather than with a password or with a token that the registry has issued.
func (s *Source) Issued(id access.Identity) bool {
	return id.Credential == "" && s.Check(context.Background(), id) == nil
}

// issuer returns an issuer by name, or nil.
func (s *Source) issuer(name string) *issuer {
	for _, i := range s.issuers {
		if i.Name == name {
			return i
		}
	}
	return nil
}
