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
}

// publicIssuers lists the OIDC issuers from which anyone can get a token for any audience. The
// configuration must therefore restrict one of the claims that identify the token's owner.
var publicIssuers = map[string]struct {
	claims []string
	advice string // begins with the value of the first claim
}{
	"token.actions.githubusercontent.com": {
		[]string{"repository_owner_id"}, `the number of your organization, which https://api.github.com/users/NAME has as "id"`,
	},
	"gitlab.com": {
		[]string{"namespace_id", "groups_direct", "sub"}, "the number of your group for CI jobs, or restrict claims.groups_direct or claims.sub for people",
	},
	"accounts.google.com": {
		[]string{"hd", "sub"}, "your domain, or list the IDs of the accounts in claims.sub",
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
		isRestricted := func(claim string) bool { return len(o.Claims[claim]) > 0 }
		if p, public := publicIssuers[u.Hostname()]; public && !slices.ContainsFunc(p.claims, isRestricted) {
			d.missing(at+"claims."+p.claims[0], fmt.Sprintf("; %s issues tokens for this registry to anybody. Give %s", u.Hostname(), p.advice))
		}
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
