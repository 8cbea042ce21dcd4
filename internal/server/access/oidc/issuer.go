package oidc

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Issuer is the configuration of one OpenID Connect issuer, including the conditions under which
// its tokens are accepted.
type Issuer struct {
	// Name is the prefix of the names of the issuer's users and groups. With the Name "github", the
	// user "acme" becomes "github:acme". Name must pass policy.CheckIssuer.
	Name string
	// URL is the value of the iss claim in the issuer's tokens, and the base URL for OpenID Connect
	// discovery.
	URL string
	// JWKS is the file or URL of the issuer's JSON Web Key Set. If JWKS is empty, the keys are
	// found through OpenID Connect discovery. JWKS must be empty if SignIn is set, because browser
	// sign-in needs discovery.
	JWKS string
	// Audience is the required audience of tokens. For browser sign-in, it is the registry's client
	// ID.
	Audience string
	// Claims lists the claims that a token must have, with their accepted values.
	Claims map[string][]string
	// CAs holds the root certificates for verifying the issuer's TLS certificate. If CAs is nil,
	// the system's roots are used.
	CAs *x509.CertPool
	// User names the claim that holds the user name, and defaults to "sub". Groups names the claim
	// that holds the user's groups. If Groups is empty, users have no groups.
	User, Groups string

	// SignIn enables sign-in with a browser.
	SignIn bool
	// ClientSecret authenticates the registry for browser sign-in; "" for a public client.
	ClientSecret string
	// Scopes are requested in addition to openid, profile and email.
	Scopes []string
}

// checkClaims returns a refusal unless a token has the required claims.
func (i *Issuer) checkClaims(c claims) error {
	for _, name := range slices.Sorted(maps.Keys(i.Claims)) {
		has, wanted := c.texts(name), i.Claims[name]
		if !slices.ContainsFunc(has, func(v string) bool { return slices.Contains(wanted, v) }) {
			return claimError(c, name, "claims", i.refusal(fmt.Sprintf("claim %s is %q, but must be one of %q", name, has, wanted)))
		}
	}
	return nil
}

// identity returns the user that verified claims identify.
func (i *Issuer) identity(c claims) (id access.Identity, err error) {
	if err := i.checkClaims(c); err != nil {
		return id, err
	}
	claim := i.userClaim()
	user := c.texts(claim)
	if len(user) != 1 || !isName(user[0]) {
		return id, claimError(c, claim, "user", i.refusal(fmt.Sprintf("claim %s is %q, which is not a valid user name", claim, user)))
	}
	// Some issuers let users enter any email address, so accept an email address only if the issuer
	// has verified it.
	if verified := c.texts("email_verified"); claim == "email" && !slices.Equal(verified, []string{"true"}) {
		refusal := i.refusal("claim email is not verified; if the issuer does not verify addresses, use another claim for the user name")
		return id, claimError(c, "email_verified", "user", refusal)
	}
	id.User = policy.User{Name: i.Name + ":" + user[0]}
	if i.Groups != "" {
		var groups []string
		groups, id.GroupsProblem = c.groups(i.Groups)
		for _, group := range groups {
			id.Groups = append(id.Groups, i.Name+":"+group)
		}
	}
	return id, nil
}

const refusedToken = "the OpenID Connect token was refused, and the registry's access log says why"

// refusal returns the error that refuses a token of this issuer. The client gets only a general
// message. The given reason goes only to the logs, because it can quote the configuration.
func (i *Issuer) refusal(reason string) error {
	return &access.ExplainedRefusal{Message: refusedToken, Detail: "issuer " + i.Name + ": " + reason}
}

func (i *Issuer) userClaim() string { return cmp.Or(i.User, "sub") }

// needs returns the names of the claims that are needed to identify a user: the required claims,
// the user claim with its verification, and the groups claim.
func (i *Issuer) needs() []string {
	names := append(slices.Collect(maps.Keys(i.Claims)), i.userClaim())
	if i.userClaim() == "email" {
		names = append(names, "email_verified")
	}
	if i.Groups != "" {
		names = append(names, i.Groups)
	}
	return names
}
