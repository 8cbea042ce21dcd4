package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// Options configure an Authorizer.
type Options struct {
	// Rules are the access rules. If they are nil, every user has full access, and clients send
	// their password with each request.
	Rules *policy.Access
	// Sources are tried in order to verify a password. A *Passwords source must be last. Otherwise
	// it would count tokens for other sources as wrong passwords, and rate-limit the client.
	Sources []Source
	// Users provides the groups of accounts for each request. It may be nil.
	Users *Users
	// SignIns provides the groups of an issuer's users for each request. It may be nil.
	SignIns SignIns
	// ReadOnly keeps the Authorizer from storing the last use of accounts.
	ReadOnly bool
	// Teams is required if the rules can turn teams on.
	Teams *teams.Store
	// External checks the tokens of another token server. If nil, the Authorizer issues tokens
	// itself.
	External func(r *http.Request, access []api.Access) (user string, err error)
	// Secret returns the secret from which the Authorizer derives the key that signs its tokens.
	// All registry processes that use the same storage share this secret.
	Secret func(ctx context.Context) ([]byte, error)
	// SignOuts stores the web sessions that users have signed out of. It is required if the
	// Authorizer is used for the web pages.
	SignOuts SignOuts
	// Host is the public address of the registry. If it is nil, the address is derived from each
	// request.
	Host *url.URL
	// Prefix is the part of the registry's URL path that precedes /v2/.
	Prefix string
	// Realm is the realm of Basic authentication, which is used when there are no rules.
	Realm string
	// Client returns the address of a request's client. ID returns the request's ID in the access
	// log.
	Client, ID func(r *http.Request) string
	// Forwarded returns the unverified client address from a forwarding header, or "". It may be
	// nil.
	Forwarded func(r *http.Request) string
	// Authenticated is called with the identity of a request as soon as the credentials are
	// accepted, even if the request is then denied. It may be nil.
	Authenticated func(r *http.Request, id Identity)
	// Refused is called with the reason why a request's credentials or permissions were not
	// sufficient. The reason contains no secret, but may say more than the response. Refused may be
	// nil.
	Refused func(r *http.Request, reason string)
	// Lapsed is called with the owner of credentials that are refused although nobody else can have
	// sent them: they have worked before, or an issuer has signed them. It is not called for
	// expired credentials, and may be nil.
	Lapsed func(r *http.Request, user string)
	Audit  *Audit
	Logger *slog.Logger
}

// Authorizer authenticates requests and applies the rules.
type Authorizer struct {
	opt     Options
	rules   atomic.Pointer[policy.Access]
	tokens  tokens
	logins  *secretCache[login]
	refused counters
}

// login is a cache entry for a successful login. It holds the authenticated identity, and the time
// at which the password was verified. The identity's groups may be outdated; see complete.
type login struct {
	id Identity
	at time.Time
}

// loginAuditInterval is how long a successful login is cached. Within this time, a client that
// sends the same credentials from the same address causes no further audit record.
const loginAuditInterval = time.Hour

// New returns an Authorizer.
func New(opt Options) *Authorizer {
	if opt.Authenticated == nil {
		opt.Authenticated = func(*http.Request, Identity) {}
	}
	if opt.Refused == nil {
		opt.Refused = func(*http.Request, string) {}
	}
	if opt.Lapsed == nil {
		opt.Lapsed = func(*http.Request, string) {}
	}
	a := &Authorizer{opt: opt, tokens: tokens{secret: opt.Secret, opened: newSecretCache[claims]()}, logins: newSecretCache[login]()}
	a.rules.Store(opt.Rules)
	return a
}

// SetRules replaces the access rules. It returns an error if the change would switch between nil
// and non-nil rules. Such a switch would change how clients log in: they use bearer tokens when
// there are rules, and Basic authentication when there are none.
func (a *Authorizer) SetRules(rules *policy.Access) error {
	if (rules == nil) != (a == nil || a.opt.Rules == nil) {
		return errors.New("policy.access: adding or removing the section needs a restart; an empty list denies everything")
	}
	a.rules.Store(rules)
	return nil
}

// IssuesTokens reports whether the Authorizer issues bearer tokens itself, which it does if there
// are access rules and no external token server. The server must then route token requests to
// ServeHTTP.
func (a *Authorizer) IssuesTokens() bool {
	return a != nil && a.opt.Rules != nil && a.opt.External == nil
}

// HasRules reports whether the configuration has policy.access.
func (a *Authorizer) HasRules() bool { return a.opt.Rules != nil }

// May reports whether the current rules let an identity perform an action in a repository, and
// returns the name of the rule that permits it. A nil Authorizer stands for a registry that has
// neither logins nor rules.
func (a *Authorizer) May(id Identity, repository string, action policy.Action) (rule string, ok bool) {
	if a == nil {
		return Permissions{NoLogins: true}.May(id, repository, action)
	}
	return Permissions{Rules: a.rules.Load()}.May(id, repository, action)
}

// Manages returns the rules in policy.robots that let an identity manage the tokens of robots. It
// returns nil if the identity has logged in with a restricted token that does not allow the admin
// permission.
func (a *Authorizer) Manages(id Identity) []policy.RobotRule {
	if !id.Limits.Allow("", policy.Admin) {
		return nil
	}
	return a.rules.Load().ManagedBy(id.User)
}

// Authorize implements the callback api.Options.Authorize.
func (a *Authorizer) Authorize(r *http.Request, access []api.Access) (api.Grant, error) {
	var grace time.Duration
	if isForRepository(access) && access[0].OwnUpload {
		grace = uploadGrace
	}
	s, err := a.authenticate(r, grace)
	if a.opt.External != nil {
		hasForeignToken := errors.Is(err, errScheme)
		needsLogin := err == nil && !s.header && !a.isPublic(access)
		if hasForeignToken || needsLogin {
			s, err = a.authorizeExternally(r, access)
		}
	}
	if err != nil {
		return api.Grant{}, a.refusal(r, access, err)
	}
	// If a request for /v2/ or for the catalog has no credentials, ask the client to log in, even
	// if anonymous access is allowed. The response depends on the user, and some clients send their
	// credentials only after such a challenge. A scanner is asked too, so that the audit trail does
	// not list its pulls of public images as anonymous.
	isScan := !s.inProcess && r.Header.Get(scans.Header) != ""
	if !s.header && (isScan || !isForRepository(access)) {
		return api.Grant{}, a.refusal(r, access, errScheme)
	}
	s.User = a.withTeams(r.Context(), s.User)
	if err := checkListing(s.User, access); err != nil {
		return api.Grant{}, err
	}
	grant := api.Grant{User: s.Name, Groups: s.Groups, Delegated: s.Delegated, Visible: a.visible(s.Identity)}
	for _, want := range access {
		rule, ok := a.permits(s.Identity, want)
		if !ok {
			// Name the last permission for this repository, so that a denied push says "push", not
			// "pull".
			for _, more := range access {
				if more.Type == want.Type && more.Name == want.Name {
					want = more
				}
			}
			return api.Grant{}, a.deny(r, s, access, want)
		}
		if s.token && !covers(s.scopes, want) {
			return api.Grant{}, a.refusal(r, access, errScope)
		}
		grant.Rule = rule
	}
	if isForRepository(access) && a.rules.Load().HasScanners() {
		repository := cmp.Or(access[0].FullName, access[0].Name)
		_, grant.Scanner = a.May(s.Identity, repository, policy.Scan)
		grant.OnlyScans = grant.Scanner && a.rules.Load().OnlyScans(s.User, repository)
	}
	if isForRepository(access) && strings.Contains(r.URL.Path, "/manifests/") && !s.inProcess {
		_, grant.Pusher = a.May(s.Identity, cmp.Or(access[0].FullName, access[0].Name), policy.Push)
		grant.PushCheck = isPushCheck(r, s, access[0])
		grant.HasScopes = s.token
	}
	if r.Method == http.MethodPut || r.Method == http.MethodDelete {
		_, grant.Admin = a.May(s.Identity, "", policy.Admin)
	}
	return grant, nil
}

// authorizeExternally verifies a token from the external token server.
func (a *Authorizer) authorizeExternally(r *http.Request, access []api.Access) (s authentication, err error) {
	s.header = true
	// Without access rules, the external token alone decides what is allowed, so it must name each
	// repository in full. For example, a client may request the mirrored repository
	// docker.io/team/app by the short name team/app. A token for the local repository team/app must
	// not permit that request.
	if a.opt.Rules == nil {
		access = slices.Clone(access)
		for i := range access {
			access[i].Name = cmp.Or(access[i].FullName, access[i].Name)
		}
	}
	if s.Name, err = a.opt.External(r, access); err == nil && strings.Contains(s.Name, ":") {
		// Refuse a user name with a colon, because the rules would mistake it for the name of a
		// robot or of an OIDC user.
		err = &api.Refusal{Status: http.StatusForbidden, Message: "the token is for a user with a colon in its name, which is reserved for robots and issuers"}
	}
	if err == nil {
		a.opt.Authenticated(r, s.Identity)
	}
	return s, err
}

// isPublic reports whether the rules grant all of the requested access to anonymous clients.
func (a *Authorizer) isPublic(access []api.Access) bool {
	for _, want := range access {
		if _, ok := a.permits(Identity{}, want); !ok {
			return false
		}
	}
	return isForRepository(access)
}

func isForRepository(access []api.Access) bool {
	return len(access) > 0 && access[0].Type == "repository"
}

// permits reports whether an identity has the single permission want, such as pull access to one
// repository. rule is the name of the access rule that grants the permission. It is "" if the
// permission is denied, or is granted without a rule.
func (a *Authorizer) permits(id Identity, want api.Access) (rule string, ok bool) {
	if want.Type == "repository" {
		return a.May(id, cmp.Or(want.FullName, want.Name), policy.Action(want.Action))
	}
	if want == api.PullAny {
		return "", a.opt.Rules == nil && id.Name != "" && id.Limits == nil
	}
	// The only remaining case is the catalog, which lists only what the client may pull. If nothing
	// is public, an anonymous client is asked to log in, so that the registry does not look empty.
	return "", id.Name != "" || a.MaySomewhere(id, policy.Pull)
}

// visible returns a function that reports whether an identity may pull a repository, for
// api.Grant.Visible. It returns nil if the identity may see every repository.
func (a *Authorizer) visible(id Identity) func(string) bool {
	if a.opt.Rules == nil && id.Limits == nil {
		return nil
	}
	return func(repository string) bool {
		_, ok := a.May(id, repository, policy.Pull)
		return ok
	}
}

// deny returns the error for a client that lacks the permission want. If the client is anonymous,
// the error asks it to log in.
func (a *Authorizer) deny(r *http.Request, s authentication, access []api.Access, want api.Access) error {
	if err := s.TeamsErr(); err != nil {
		return err
	}
	if want.Type == "repository" {
		if err := a.rules.Load().CheckKnown(cmp.Or(want.FullName, want.Name)); err != nil {
			return err // An outage must not look like a missing permission.
		}
	}
	reason, with := ReasonNoRule, ""
	if want.Type == "repository" && !s.Limits.Allow(cmp.Or(want.FullName, want.Name), policy.Action(want.Action)) {
		reason, with = ReasonTokenLimits, " with this token"
	} else if s.GroupsProblem != "" {
		reason, with = reason+"; "+s.GroupsProblem, "; "+s.GroupsProblem
	}
	if s.header && want.Type == "repository" {
		a.audit(r, Record{
			Action: intendedAction(r, s, want), Denied: true, User: s.Name, Repository: want.Name, Tags: requestedTags(r),
			Credential: s.Credential, Token: TokenID(s.Credential), Reason: reason,
		})
	}
	if s.Name == "" && (a.opt.External == nil || !s.header) {
		err := errScheme
		if s.token {
			err = errAnonymous
		}
		return a.refusal(r, access, err)
	}
	a.opt.Refused(r, want.Action+" denied: "+reason)
	return &api.Refusal{Status: http.StatusForbidden, Message: fmt.Sprintf("%s may not %s here%s", cmp.Or(s.Name, "an anonymous user"), want.Action, with)}
}

// requestedTags returns the tag in the path of a request for a manifest, or nil.
func requestedTags(r *http.Request) []string {
	_, reference, isManifest := strings.CutLast(r.URL.Path, "/manifests/")
	if !isManifest || images.CheckTag(reference) != nil {
		return nil
	}
	return []string{reference}
}

// isPushCheck reports whether a request is one of the HEAD requests with which a push begins. They
// differ from those of a pull only in the scope that the client has asked for.
func isPushCheck(r *http.Request, s authentication, want api.Access) bool {
	want.Action = Push
	return r.Method == http.MethodHead && covers(s.scopes, want)
}

// intendedAction returns the action of a denied request for the audit log.
func intendedAction(r *http.Request, s authentication, want api.Access) string {
	if isPushCheck(r, s, want) {
		return Push
	}
	return want.Action
}

func (a *Authorizer) audit(r *http.Request, record Record) {
	record.Client, record.Request = a.opt.Client(r), a.opt.ID(r)
	a.opt.Audit.Write(record)
}
