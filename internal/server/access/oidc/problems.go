package oidc

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	issuerUnreachable = problem.Define("auth-issuer-unreachable", problem.Warning)
	secretRefused     = problem.Define("auth-signin-refused", problem.Critical)
)

// issuerRetryTimeout limits how long the status waits for an issuer that has failed before.
const issuerRetryTimeout = 2 * time.Second

// Problems reports the issuers that refuse the registry, or whose keys cannot be read. An outage
// that is shorter than grace is only a notice.
func (s *Source) Problems(ctx context.Context, grace time.Duration) (list []problem.Problem) {
	ctx, cancel := context.WithTimeout(ctx, issuerRetryTimeout)
	defer cancel()
	for _, o := range s.Outages(ctx) {
		p := issuerUnreachable.New(fmt.Sprintf("The keys of the issuer %q cannot be read, so tokens with a new key are refused: %v", o.Issuer, o.Err),
			"Check the issuer, the network, and the issuer's settings ca and jwks in auth.oidc. The registry retries by itself.")
		if o.Last.Sub(o.First) < grace {
			p = p.AsNotice()
		}
		list = append(list, p)
	}
	for _, i := range s.issuers {
		if i.isSecretRefused.Load() {
			list = append(list, secretRefused.New(fmt.Sprintf("The issuer %q refuses the registry's client secret, so nobody can sign in with it.", i.Name),
				"Correct the issuer's audience and clientsecret in auth.oidc, and restart the registry. If you repair the issuer instead, sign in once."))
		}
	}
	return append(list, s.refusalProblems(ctx)...)
}
