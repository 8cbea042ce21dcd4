package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// usageProblems reports a certificate that clients refuse although its own dates are valid. The
// caller must hold c.mu.
func (c *Files) usageProblems() (problems []problem.Problem) {
	const remedy = "Replace the file of http.tls.certificate. The registry loads it within seconds."
	leaf := c.current.Leaf
	isForServers := func(usage x509.ExtKeyUsage) bool {
		return usage == x509.ExtKeyUsageServerAuth || usage == x509.ExtKeyUsageAny
	}
	if len(leaf.ExtKeyUsage) > 0 && !slices.ContainsFunc(leaf.ExtKeyUsage, isForServers) {
		problems = append(problems, certificateInvalid.New("The certificate in "+c.file+" lacks the extended key usage serverAuth.", remedy))
	}
	// A chain may hold several versions of the issuer, and one valid version suffices. An issuer
	// that outlives the certificate is replaced together with it.
	if issuers := issuersOf(leaf, intermediatesOf(c.current)); len(issuers) > 0 && lastToExpire(issuers).NotAfter.Before(leaf.NotAfter) {
		problems = append(problems, expiryProblems("The intermediate certificate in "+c.file, lastToExpire(issuers), remedy)...)
	}
	if c.current != c.trusted {
		p := certificateUntrusted.New("The new certificate in "+c.file+" is self-signed or from an unknown authority, unlike the previous one.", remedy)
		problems = append(problems, p.Dismissible(string(leaf.RawIssuer)))
	}
	return problems
}

// issuersOf returns the candidates that have signed a certificate.
func issuersOf(cert *x509.Certificate, candidates []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(candidates), func(ca *x509.Certificate) bool { return cert.CheckSignatureFrom(ca) != nil })
}

func lastToExpire(list []*x509.Certificate) *x509.Certificate {
	return slices.MaxFunc(list, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
}

// isTrustedLike reports whether clients that trust the chain old may trust its replacement too.
// That is unlikely if only the replacement is self-signed, or if this machine trusts only old.
func isTrustedLike(replacement, old *tls.Certificate) bool {
	switch {
	case bytes.Equal(replacement.Leaf.RawIssuer, old.Leaf.RawIssuer) || isSelfIssued(old.Leaf):
		return true
	case isSelfIssued(replacement.Leaf):
		return false
	}
	return hasSystemRoot(replacement) || !hasSystemRoot(old)
}

// hasSystemRoot reports whether this machine's roots could verify a chain while it was valid.
func hasSystemRoot(chain *tls.Certificate) bool {
	opt := x509.VerifyOptions{Intermediates: x509.NewCertPool(), CurrentTime: chain.Leaf.NotBefore}
	for _, cert := range intermediatesOf(chain) {
		opt.Intermediates.AddCert(cert)
		if cert.NotBefore.After(opt.CurrentTime) {
			opt.CurrentTime = cert.NotBefore
		}
	}
	_, err := chain.Leaf.Verify(opt)
	return err == nil
}

// sharesName reports whether a certificate is valid for any name or address of an older one.
func sharesName(cert, old *x509.Certificate) bool {
	names := slices.Clone(old.DNSNames)
	for _, address := range old.IPAddresses {
		names = append(names, address.String())
	}
	wasValid := func(name string) bool { return old.VerifyHostname(name) == nil }
	return len(names) == 0 || slices.ContainsFunc(cert.DNSNames, wasValid) ||
		slices.ContainsFunc(names, func(name string) bool { return cert.VerifyHostname(name) == nil })
}

// RenamedProblems reports a certificate that has none of the names of the one that it has replaced.
// It is for a registry that does not know its own name.
func (c *Files) RenamedProblems() []problem.Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	if c.current.Leaf == c.named {
		return nil
	}
	p := wrongCertificate.New("The new certificate in "+c.file+" is valid for none of the names of the previous one.",
		"Install a certificate for the name that clients use.")
	return []problem.Problem{p.Dismissible(string(c.current.Leaf.RawSubject))}
}

// ClientAuthorityProblems reports that all CAs in http.tls.clientcas have expired, or soon will.
func ClientAuthorityProblems(cas []*x509.Certificate) []problem.Problem {
	if len(cas) == 0 {
		return nil
	}
	return expiryProblems("The last CA in http.tls.clientcas", lastToExpire(cas), "Add a valid CA, and restart the registry.")
}

// ExpiredAuthorities reports that the CAs of a configuration key have all expired, unless they were
// used successfully afterwards.
func ExpiredAuthorities(key string, cas []*x509.Certificate, used time.Time) []problem.Problem {
	if len(cas) == 0 {
		return nil
	}
	last := lastToExpire(cas)
	if time.Now().Before(last.NotAfter) || used.After(last.NotAfter) {
		return nil
	}
	return expiryProblems("The last certificate in "+key, last, "Add a valid certificate, and restart the registry.")
}
