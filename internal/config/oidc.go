package config

import (
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// OIDC is an OpenID Connect issuer whose tokens are accepted as passwords.
type OIDC struct {
	Name     string
	Issuer   string `is:"url"`
	Audience string
	Claims   map[string][]string `is:"claims"` // the claims that a token must have, with their accepted values
	CA       string              `is:"path"`
	JWKS     string              `is:"path"` // file or URL of the signing keys; default: found by discovery
	User     string
	Groups   string
	// SignIn enables sign-in with a browser.
	SignIn       bool
	ClientSecret string
	Scopes       []string `is:"words"`
	// Users says whether the entry "users" of rules and teams includes the issuer's logins. See
	// CountsAsUsers for the default.
	Users *bool `json:",omitempty"`
}

// CountsAsUsers reports whether the entry "users" includes the issuer's logins. By default, it does
// so only for jobs that a claim selects. Any other issuer may admit all of its accounts, such as
// those of contractors and customers.
func (o *OIDC) CountsAsUsers() bool {
	if o.Users != nil {
		return *o.Users
	}
	selectsLogins := func(claim string) bool { return claim != "azp" } // azp names only the client.
	return !o.SignIn && slices.ContainsFunc(sortedKeys(o.Claims), selectsLogins)
}

// publicIssuers lists the OIDC issuers from which anyone can get a token for any audience. The
// configuration must therefore restrict one of the claims that identify the token's owner.
var publicIssuers = map[string]struct {
	claims []string
	advice string // begins with the value of the first claim
	// isTolerated lets the registry start without the claim, because an earlier version did.
	isTolerated bool
}{
	"agent.buildkite.com": {
		claims: []string{"organization_id", "organization_slug"}, advice: "the ID of your organization, or its name in claims.organization_slug", isTolerated: true,
	},
	"token.actions.githubusercontent.com": {
		claims: []string{"repository_owner_id"}, advice: `the number of your organization, which https://api.github.com/users/NAME has as "id"`,
	},
	"gitlab.com": {
		claims: []string{"namespace_id", "groups_direct", "sub"},
		advice: "the number of your group for CI jobs, or restrict claims.groups_direct or claims.sub for people",
	},
	"accounts.google.com": {
		claims: []string{"hd", "sub"}, advice: "your domain, or list the IDs of the accounts in claims.sub",
	},
}

// isSafe reports whether a URL is safe from tampering on the network: it uses HTTPS or a loopback
// host.
func isSafe(u *url.URL) bool {
	return u.Scheme == "https" || u.Scheme == "http" && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}

// checkOIDC checks the issuers.
func (d *decoder) checkOIDC(c *Config) {
	if d.has("auth.oidc") && len(c.Auth.OIDC) == 0 {
		d.missing("auth.oidc", "; give an issuer, with name, issuer and audience, or leave out the section")
	}
	names := make(map[string]bool)
	for i, o := range c.Auth.OIDC {
		at := fmt.Sprintf("auth.oidc[%d].", i)
		for _, key := range []string{"name", "issuer", "audience"} {
			if !d.given(at + key) {
				d.missing(at+key, "")
			}
		}
		if err := policy.CheckIssuer(o.Name); o.Name != "" && err != nil {
			d.refuse(at+"name", "bad value"+shown(at+"name", o.Name)+": "+err.Error())
		} else if names[o.Name] {
			d.bad(at+"name", o.Name, "a name that no other issuer has")
		}
		names[o.Name] = true
		u, err := url.Parse(o.Issuer)
		if err != nil || o.Issuer == "" {
			continue
		}
		if !isSafe(u) {
			d.bad(at+"issuer", o.Issuer, "an https address: otherwise, an attacker on the network could log in as anybody")
		}
		if keys, err := url.Parse(o.JWKS); strings.Contains(o.JWKS, "://") && (err != nil || !isSafe(keys)) {
			d.bad(at+"jwks", o.JWKS, "a file, or an https address: otherwise, an attacker on the network could log in as anybody")
		}
		if o.JWKS != "" && o.SignIn {
			d.refuse(at+"jwks", "the browser sign-in needs the issuer's own configuration; leave out jwks, or signin")
		}
		d.checkPublicIssuer(at, u.Hostname(), o.Claims)
		for _, claim := range sortedKeys(o.Claims) {
			if len(o.Claims[claim]) == 0 {
				d.missing(at+"claims."+claim, "; give the required value, or a list of values")
			}
			for _, value := range o.Claims[claim] {
				if strings.ContainsAny(value, "*?") || strings.HasPrefix(value, "^") {
					d.warn(at+"claims."+claim, fmt.Sprintf("%q is compared exactly, not as a pattern; list each accepted value", value))
				}
				if b, ok := yamldoc.ParseBool(value); ok { // For a YAML boolean such as "yes", also accept the claim's JSON spelling, true or false.
					o.Claims[claim] = append(o.Claims[claim], strconv.FormatBool(b))
				}
			}
		}
		if o.CA != "" {
			if _, err := credentials.ReadCertificates(o.CA); err != nil {
				d.refuse(at+"ca", err.Error())
			}
		}
		if o.SignIn && c.HTTP.Host == "" {
			d.missing("http.host", "; auth.oidc.signin needs the registry's public address; "+d.addition("http.host", exampleHost))
		}
		if strings.HasSuffix(o.Issuer, "/.well-known/openid-configuration") {
			d.bad(at+"issuer", o.Issuer, "the address before /.well-known")
		}
	}
}

// checkPublicIssuer reports the claims without which strangers could log in.
func (d *decoder) checkPublicIssuer(at, host string, claims map[string][]string) {
	isRestricted := func(claim string) bool { return len(claims[claim]) > 0 }
	if p, isPublic := publicIssuers[host]; isPublic && !slices.ContainsFunc(p.claims, isRestricted) {
		report := d.refuse
		if p.isTolerated {
			report = d.tolerate
		}
		report(at+"claims."+p.claims[0], fmt.Sprintf("missing; %s issues tokens for this registry to anybody. Give %s", host, p.advice))
	}
	if host == "gitlab.com" && isRestricted("namespace_id") && !isRestricted("job_namespace_id") {
		const text = "missing; a merge request from your fork has your namespace_id, even if its job runs in a stranger's project; add this to claims: job_namespace_id: [%s]"
		d.tolerate(at+"claims.job_namespace_id", fmt.Sprintf(text, strings.Join(claims["namespace_id"], ", ")))
	}
}

// checkIssuersSayUsers reports each issuer that the entry "users" excludes only by default, if
// that entry can grant anything. Its operator may expect either answer.
func (k *rulesChecker) checkIssuersSayUsers(rules *policy.Rules) {
	var reason string
	switch rule := rules.RuleNamingUsers(); {
	case rule != "":
		reason = fmt.Sprintf(`the rule %q names "users"`, rule)
	case rules.Access.HasTeams():
		reason = `teams can name "users"`
	default:
		return
	}
	const text = `missing; %s, which does not include the logins of %s; add "users: false" to this issuer to confirm that, ` +
		`or "users: true" to include every account there that its claims admit`
	for i, o := range k.config.Auth.OIDC {
		if o.Users == nil && !o.CountsAsUsers() {
			k.tolerate(fmt.Sprintf("%s[%d].users", issuersKey, i), fmt.Sprintf(text, reason, o.Name))
		}
	}
}
