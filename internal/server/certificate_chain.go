package server

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var chainIncomplete = problem.Define("certificate-chain-incomplete", problem.Warning)

// chainProblems reports a certificate that seems to lack its intermediate. The registry does not
// know which roots its clients trust, and a private root may sign a certificate directly, so this
// needs evidence. The caller must hold c.mu.
func (c *certificate) chainProblems() []problem.Problem {
	leaf := c.current.Leaf
	if len(c.current.Certificate) > 1 || isSelfIssued(leaf) {
		return nil
	}
	const remedy = "Append the intermediate certificates to the file of http.tls.certificate. The registry loads it within seconds."
	hasSigned := func(ca *x509.Certificate) bool { return leaf.CheckSignatureFrom(ca) == nil }
	if slices.ContainsFunc(c.intermediates, hasSigned) {
		p := chainIncomplete.New("The file "+c.file+" no longer has the intermediate certificate that has signed its certificate, "+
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

// intermediatesOf returns the certificates of a chain, except for its leaf and its root.
func intermediatesOf(chain *tls.Certificate) (list []*x509.Certificate) {
	for _, der := range chain.Certificate[1:] {
		if cert, err := x509.ParseCertificate(der); err == nil && !isSelfIssued(cert) {
			list = append(list, cert)
		}
	}
	return list
}

func isSelfIssued(cert *x509.Certificate) bool { return bytes.Equal(cert.RawIssuer, cert.RawSubject) }
