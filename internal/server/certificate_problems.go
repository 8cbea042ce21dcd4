package server

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	certificateMissing  = problem.Define("certificate-missing", problem.Critical)
	certificateInvalid  = problem.Define("certificate-invalid", problem.Critical)
	certificateExpiring = problem.Define("certificate-expiring", problem.Warning)
	renewalFailing      = problem.Define("certificate-renewal-failing", problem.Warning)
)

// maxExpiryWarning is how long before its expiry a certificate from a file is reported as a
// problem. For a short-lived certificate, the period is shortened to the last sixth of its
// lifetime, because renewal tools normally replace a certificate before that point.
const maxExpiryWarning = 14 * 24 * time.Hour

func (s *Server) certificateProblems(context.Context) ([]problem.Problem, error) {
	switch {
	case s.tls == nil:
		return nil, nil
	case s.tls.files != nil:
		return s.tls.files.problems(), nil
	}
	var problems []problem.Problem
	for _, status := range s.tls.acme.Statuses() {
		if status.Failure == nil {
			continue
		}
		remedy := status.Failure.Remedy + ". The registry retries by itself, and immediately after a reload."
		if status.Leaf == nil {
			problems = append(problems, certificateMissing.New(status.Failure.Cause, remedy))
			continue
		}
		cause := fmt.Sprintf("%s. The current certificate expires at %s.", status.Failure.Cause, status.Leaf.NotAfter.Format(time.RFC3339))
		problems = append(problems, renewalFailing.New(cause, remedy))
	}
	return problems, nil
}

func (c *certificate) problems() (problems []problem.Problem) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	const remedy = `Replace the files of http.tls.certificate and http.tls.key, or run "elliptics-registry renew-certificate" if they are self-signed. The registry loads them within seconds.`
	if c.failure != nil {
		problems = append(problems, renewalFailing.New("The changed certificate cannot be loaded, so the old one is still in use: "+c.failure.Error(), remedy))
	}
	leaf := c.current.Leaf
	start, expiry := leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339)
	warningPeriod := min(leaf.NotAfter.Sub(leaf.NotBefore)/6, maxExpiryWarning)
	switch left := time.Until(leaf.NotAfter); {
	case left < 0:
		problems = append(problems, certificateInvalid.New("The certificate in "+c.file+" expired at "+expiry, remedy))
	case time.Now().Before(leaf.NotBefore):
		problems = append(problems, certificateInvalid.New("The certificate in "+c.file+" is not valid before "+start, "Check the clock of this machine. "+remedy))
	case left < warningPeriod:
		problems = append(problems, certificateExpiring.New("The certificate in "+c.file+" expires at "+expiry, remedy))
	}
	return append(problems, c.chainProblems()...)
}
