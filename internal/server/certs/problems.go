package certs

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	certificateMissing   = problem.Define("certificate-missing", problem.Critical)
	certificateInvalid   = problem.Define("certificate-invalid", problem.Critical)
	certificateExpiring  = problem.Define("certificate-expiring", problem.Warning)
	renewalFailing       = problem.Define("certificate-renewal-failing", problem.Warning)
	chainIncomplete      = problem.Define("certificate-chain-incomplete", problem.Warning)
	certificateUntrusted = problem.Define("certificate-untrusted", problem.Warning)
	wrongCertificate     = problem.Define("certificate-wrong-name", problem.Critical)
)

// maxExpiryWarning is how long before its expiry a certificate from a file is reported as a
// problem. For a short-lived certificate, the period is shortened to the last sixth of its
// lifetime, because renewal tools normally replace a certificate before that point.
const maxExpiryWarning = 14 * 24 * time.Hour

// Problems reports the certificates that cannot be obtained or renewed.
func (m *Manager) Problems() (problems []problem.Problem) {
	for _, status := range m.Statuses() {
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
	return problems
}

// Problems reports a certificate that cannot be reloaded, is not valid now, expires soon, or lacks
// its intermediate.
func (c *Files) Problems() (problems []problem.Problem) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	const remedy = `Replace the files of http.tls.certificate and http.tls.key, or run "elliptics-registry renew-certificate" if they are self-signed. The registry loads them within seconds.`
	if c.failure != nil {
		problems = append(problems, renewalFailing.New("The changed certificate cannot be loaded, so the old one is still in use: "+c.failure.Error(), remedy))
	}
	return slices.Concat(problems, expiryProblems("The certificate in "+c.file, c.current.Leaf, remedy), c.chainProblems(), c.usageProblems())
}

// expiryProblems reports a certificate that is not valid now, or expires soon.
func expiryProblems(subject string, cert *x509.Certificate, remedy string) []problem.Problem {
	start, expiry := cert.NotBefore.Format(time.RFC3339), cert.NotAfter.Format(time.RFC3339)
	warningPeriod := min(cert.NotAfter.Sub(cert.NotBefore)/6, maxExpiryWarning)
	switch left := time.Until(cert.NotAfter); {
	case left < 0:
		return []problem.Problem{certificateInvalid.New(subject+" expired at "+expiry, remedy)}
	case time.Now().Before(cert.NotBefore):
		return []problem.Problem{certificateInvalid.New(subject+" is not valid before "+start, "Check the clock of this machine. "+remedy)}
	case left < warningPeriod:
		return []problem.Problem{certificateExpiring.New(subject+" expires at "+expiry, remedy)}
	}
	return nil
}

// chainProblems reports a certificate that seems to lack its intermediate. The registry does not
// know which roots its clients trust, and a private root may sign a certificate directly, so this
// needs evidence. The caller must hold c.mu.
func (c *Files) chainProblems() []problem.Problem {
	leaf := c.current.Leaf
	var chain []*x509.Certificate
	for _, der := range c.current.Certificate[1:] {
		if cert, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, cert)
		}
	}
	if isSelfIssued(leaf) || len(issuersOf(leaf, chain)) > 0 {
		return nil
	}
	const remedy = "Append the intermediate certificates to the file of http.tls.certificate. The registry loads it within seconds."
	hasOthers := len(intermediatesOf(c.current)) > 0
	if hasOthers || len(issuersOf(leaf, c.intermediates)) > 0 {
		p := chainIncomplete.New("The file "+c.file+" lacks the intermediate certificate that has signed its certificate, "+
			"so clients that trust only the root refuse to connect.", remedy)
		return []problem.Problem{p.Dismissible(string(leaf.RawIssuer))}
	}
	// Public authorities always use an intermediate, and name its URL in the certificate.
	if len(c.intermediates) > 0 || len(leaf.IssuingCertificateURL) > 0 {
		return []problem.Problem{chainIncomplete.New("The file "+c.file+" has no intermediate certificate, "+
			"so clients refuse to connect unless they trust its issuer directly.", remedy).AsNotice()}
	}
	return nil
}

// NameProblems reports a certificate that is not valid for host, which is the name in http.host.
// Behind a proxy, that is only a notice.
func (c *Files) NameProblems(host string, isBehindProxy bool) ([]problem.Problem, error) {
	certificate, err := c.GetCertificate(nil)
	if err != nil {
		return nil, err
	}
	mismatch := certificate.Leaf.VerifyHostname(host)
	if mismatch == nil {
		return nil, nil
	}
	remedy := "Install a certificate for that name, or correct http.host and restart the registry."
	if IsPrivate(certificate.Leaf) {
		remedy = `Run "renew-certificate --new-ca" and install the new certificate on every client, or correct http.host and restart the registry.`
	}
	p := wrongCertificate.New("The certificate does not match http.host: "+mismatch.Error(), remedy)
	if isBehindProxy {
		return []problem.Problem{p.AsNotice()}, nil // Clients probably see the proxy's certificate.
	}
	return []problem.Problem{p.Dismissible(mismatch.Error())}, nil
}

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
