package login

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Options holds what logins need from the rest of the registry.
type Options struct {
	Settings  *config.Settings
	Records   *store.Records
	Rules     func() *policy.Rules                  // returns the current rules
	Secret    func(context.Context) ([]byte, error) // returns the key that signs sessions
	PublicURL *url.URL                              // the public URL from http.host; nil if that is not set
	Proxies   observe.TrustedProxies
	Audit     *access.Audit
	Log       *slog.Logger
}

// Service authenticates and authorizes the clients of a registry.
type Service struct {
	Tokens     *tokens.Store
	Authorizer *access.Authorizer // nil if every client has full access
	SignIn     http.Handler       // serves the OIDC sign-in; nil if no issuer is configured
}

// NewService connects the authentication methods to the opened storage.
func NewService(methods *Methods, opt Options) Service {
	if methods.Issuers != nil {
		methods.Issuers.SetCache(issuerMemory{opt.Records, options.ReadOnly(opt.Settings.Config)})
	}
	rules := func() *policy.Access { return opt.Rules().Access }
	if users := methods.Users; users != nil {
		users.Accounts = accounts.New(opt.Records)
		users.Rules = rules
	}
	stored := methods.tokens(opt.Settings, opt.Records, rules, opt.Log)
	authorizer := newAuthorizer(methods, stored, opt)
	return Service{Tokens: stored, Authorizer: authorizer, SignIn: newSignIn(methods.Issuers, authorizer, stored, opt)}
}
