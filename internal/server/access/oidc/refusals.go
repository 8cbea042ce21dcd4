package oidc

import (
	"cmp"
	"context"
	"crypto"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

var tokensRefused = problem.Define("auth-issuer-tokens-refused", problem.Warning)

// These are the causes of the entries in Options.Refusals, whose class is the Issuer.Name.
const (
	// causeSettings is for a current token with a valid signature and the required claims.
	causeSettings = "settings"
	// causeClaims is for a genuine token without those claims, which a stranger can have too.
	causeClaims = "claims"
	// causeKey is for a token that no known key has signed. Anybody can forge one.
	causeKey = "key"
)

func (i *issuer) countRefusal(cause string) {
	i.refusals.Fail(failure.Failure{Key: failure.Key{Class: i.Name, Cause: cause}})
}

// recordRefusal records that all issuers with a URL have refused a token. It returns the refusal,
// as an *access.GenuineRefusal if the token's user is known.
func (s *Source) recordRefusal(ctx context.Context, url, raw string, refusal error) error {
	if unknown, ok := errors.AsType[*unknownKeyError](refusal); ok {
		i := s.issuer(unknown.issuer)
		s.opt.UnknownKey(i.Name)
		i.countRefusal(causeKey)
		return refusal
	}
	var user string
	for _, i := range s.issuers {
		if i.URL == url {
			user = cmp.Or(i.examineRefused(ctx, raw), user)
		}
	}
	if user == "" {
		return refusal
	}
	return &access.GenuineRefusal{User: user, Err: refusal}
}

// examineRefused counts a refused token if the registry may be at fault. It returns the token's
// user if the token is genuine and current, and otherwise "".
func (i *issuer) examineRefused(ctx context.Context, raw string) (user string) {
	known, err := i.provider.get(ctx, "")
	if err != nil {
		return ""
	}
	payload, err := (&oidc.StaticKeySet{PublicKeys: known.keys}).VerifySignature(ctx, raw)
	if err != nil {
		return ""
	}
	c, isCurrent := i.currentClaims(payload)
	if !isCurrent {
		return ""
	}
	// A public issuer signs tokens for strangers too, but not with the required claims.
	if i.checkClaims(c) == nil {
		i.countRefusal(causeSettings)
	} else {
		i.countRefusal(causeClaims)
		if i.userClaim() != "sub" {
			return "" // Such a stranger can share another claim with a user, as a fork's job does.
		}
	}
	return i.userIn(c)
}

// currentClaims parses the payload of a token, and reports whether it is valid and has not expired.
func (i *issuer) currentClaims(payload []byte) (c claims, isCurrent bool) {
	var expiry float64
	isWellFormed := json.Unmarshal(payload, &c) == nil && json.Unmarshal(c["exp"], &expiry) == nil
	return c, isWellFormed && !time.Unix(int64(expiry), 0).Before(i.provider.now())
}

// userIn returns the user whom the claims name, or "".
func (i *issuer) userIn(c claims) string {
	if names := c.texts(i.userClaim()); len(names) == 1 && isName(names[0]) {
		return i.Name + ":" + names[0]
	}
	return ""
}

// refusalProblems reports the issuers whose tokens are all refused, although they are not forged.
func (s *Source) refusalProblems(ctx context.Context) (list []problem.Problem) {
	const ending = " This ends with a successful login, or five minutes after the last refusal."
	for _, e := range s.opt.Refusals.Entries() {
		var p problem.Problem
		switch {
		case !e.IsPersistent:
			continue
		case e.Cause == causeSettings:
			p = tokensRefused.New(fmt.Sprintf("All tokens of the issuer %q are refused, although they are genuine and have the required claims", e.Class)+e.DescribeCount(),
				"The access log has the reason. Compare the clocks, and compare audience and user in auth.oidc with the tokens that clients request."+ending).AsRefusal()
		case e.Cause == causeClaims:
			list = append(list, tokensRefused.New(fmt.Sprintf("All tokens of the issuer %q are refused, because they lack the required claims", e.Class)+e.DescribeCount(),
				"The access log names the claim. If these are your clients, as after an organization was renamed, correct claims in auth.oidc."+ending).AsNotice())
			continue
		case s.issuer(e.Class).hasOutdatedKeys(ctx):
			p = tokensRefused.New(fmt.Sprintf("All tokens of the issuer %q are refused, and it publishes a key that its jwks in auth.oidc lacks", e.Class)+e.DescribeCount(),
				"Update that key set from the issuer, or remove jwks so that the registry follows the issuer's keys."+ending)
		default:
			continue
		}
		list = append(list, p.Dismissible(e.Class+" "+e.Cause))
	}
	return list
}

// hasOutdatedKeys reports whether the issuer publishes a key that Issuer.JWKS lacks. The result is
// false if the issuer is unreachable, which is the usual reason for that setting.
func (i *issuer) hasOutdatedKeys(ctx context.Context) bool {
	if i.JWKS == "" {
		return false
	}
	published, err := discover(oidc.ClientContext(ctx, i.provider.client), i.provider.client, i.URL, "")
	if err != nil {
		return false
	}
	configured, err := discover(ctx, i.provider.client, i.URL, i.JWKS)
	return err == nil && slices.ContainsFunc(published.keys, func(key crypto.PublicKey) bool {
		k, ok := key.(interface{ Equal(crypto.PublicKey) bool })
		return ok && !slices.ContainsFunc(configured.keys, k.Equal)
	})
}
