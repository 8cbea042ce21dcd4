package login

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/signin"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func newIssuers(list []config.OIDC, opt oidc.Options) (*oidc.Source, error) {
	issuers := make([]oidc.Issuer, 0, len(list))
	for i, o := range list {
		issuer := oidc.Issuer{
			Name: o.Name, URL: o.Issuer, Audience: o.Audience, Claims: o.Claims, User: o.User, Groups: o.Groups, JWKS: o.JWKS,
			SignIn: o.SignIn, ClientSecret: o.ClientSecret, Scopes: o.Scopes,
		}
		if o.CA != "" {
			issuer.CAs = x509.NewCertPool()
			if err := credentials.AddCertificates(issuer.CAs, o.CA); err != nil {
				return nil, fmt.Errorf("auth.oidc[%d].ca: %w", i, err)
			}
		}
		if err := CheckKeySet(i, o); err != nil {
			return nil, err
		}
		issuers = append(issuers, issuer)
	}
	return oidc.New(issuers, opt), nil
}

// CheckKeySet returns an error if entry i of auth.oidc names a file of keys that is unusable.
func CheckKeySet(i int, o config.OIDC) error {
	if o.JWKS == "" || strings.Contains(o.JWKS, "://") {
		return nil
	}
	if err := oidc.CheckKeys(o.JWKS); err != nil {
		return fmt.Errorf("auth.oidc[%d].jwks: %w", i, err)
	}
	return nil
}

// newSignIn returns the handler for OIDC sign-in, or nil if no issuer is configured.
func newSignIn(issuers *oidc.Source, a *access.Authorizer, stored *tokens.Store, opt Options) http.Handler {
	c := opt.Settings.Config
	if issuers == nil {
		return nil
	}
	// The registry's public URL is needed only for sign-in with a browser, which cannot be enabled
	// without http.host. An empty URL therefore suffices if that key is not set.
	host := new(url.URL)
	if opt.PublicURL != nil {
		host = opt.PublicURL
		if strings.Trim(host.Path, "/") == "" {
			host = host.JoinPath(c.HTTP.Prefix)
		}
	}
	return signin.New(signin.Options{
		Issuers: issuers, Tokens: stored, Host: host, Identify: a.Identify, Logger: opt.Log,
		Session: func(w http.ResponseWriter, r *http.Request, who access.Identity) error {
			session, err := a.Session(r.Context(), who)
			if err == nil {
				(&Sessions{config: c, host: opt.PublicURL}).setCookie(w, r, session, int(access.SessionLifetime.Seconds()))
			}
			return err
		},
		Audit: func(r *http.Request, record access.Record) {
			x := observe.ExchangeOf(r)
			x.User = record.User
			opt.Audit.Write(x.Attribute(record))
		},
	})
}

// issuerMemory caches the metadata of OIDC issuers in the storage, so that it survives a restart.
type issuerMemory struct {
	records  *store.Records
	readOnly bool
}

func issuerRecord(issuer string) string { return "issuer:" + issuer }

func (m issuerMemory) Load(ctx context.Context, issuer string) ([]byte, error) {
	return m.records.Load(ctx, issuerRecord(issuer))
}

func (m issuerMemory) Save(ctx context.Context, issuer string, description []byte) error {
	if m.readOnly {
		return nil
	}
	name := issuerRecord(issuer)
	if len(description) > format.InlineLimit {
		return fmt.Errorf("%s has %d bytes, and the maximum is %d", name, len(description), format.InlineLimit)
	}
	return m.records.Save(ctx, name, description)
}
