package server

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// WithServedCertificate adds a problem to a status if leaf, the certificate that a client has
// received with it, expires soon. The registry cannot see the certificate of a proxy. leaf may be
// nil.
func WithServedCertificate(status problem.Status, leaf *x509.Certificate) problem.Status {
	isReported := slices.ContainsFunc(status.Problems, func(p problem.Problem) bool { return p.Code == certificateExpiring.Code })
	if leaf == nil || isReported {
		return status
	}
	if warningPeriod := min(leaf.NotAfter.Sub(leaf.NotBefore)/6, maxExpiryWarning); time.Until(leaf.NotAfter) >= warningPeriod {
		return status
	}
	expiring := certificateExpiring.New("The certificate at this URL expires at "+leaf.NotAfter.UTC().Format(time.RFC3339),
		"Renew it on the proxy or load balancer that terminates TLS.")
	return problem.NewStatus(slices.Concat(status.Problems, status.Notices, []problem.Problem{expiring}), status.Machines)
}
