package oidc

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var issuerUnreachable = problem.Define("auth-issuer-unreachable", problem.Warning)

// issuerRetryTimeout limits how long the status waits for an issuer that has failed before.
const issuerRetryTimeout = 2 * time.Second

// Problems reports the issuers whose keys cannot be read. An outage that is shorter than grace is
// only a notice.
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
	return list
}
