package server

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// loginOptions holds what logins need from the rest of the registry.
type loginOptions struct {
	settings *config.Settings
	records  *store.Records
	secret   func(context.Context) ([]byte, error) // returns the key that signs sessions
	url      *url.URL                              // the public URL from http.host; nil if that is not set
	proxies  trustedProxies
	audit    *access.Audit
	log      *slog.Logger
}

// loginService authenticates and authorizes the clients of a registry.
type loginService struct {
	tokens     *tokens.Store
	authorizer *access.Authorizer // nil if every client has full access
	signIn     http.Handler       // serves the OIDC sign-in; nil if no issuer is configured
}

// newLoginService connects the authentication methods to the opened storage.
func newLoginService(methods *logins, opt loginOptions) loginService {
	if methods.issuers != nil {
		methods.issuers.SetCache(issuerMemory{opt.records, options.ReadOnly(opt.settings.Config)})
	}
	stored := methods.tokens(opt.settings, opt.records, opt.log)
	authorizer := newAuthorizer(methods, stored, opt)
	return loginService{tokens: stored, authorizer: authorizer, signIn: newSignIn(methods.issuers, authorizer, stored, opt)}
}
