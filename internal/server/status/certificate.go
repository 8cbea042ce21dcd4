package status

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/url"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

var noCipherSuite = problem.Define("certificate-no-cipher-suite", problem.Warning)

func (m *Monitor) certificateProblems(ctx context.Context) ([]problem.Problem, error) {
	switch {
	case m.tls == nil:
		return nil, nil
	case m.tls.Files != nil:
		m.syncIntermediates(ctx)
		return m.tls.Files.Problems(), nil
	}
	return m.tls.ACME.Problems(), nil
}

// intermediatesKey names the record with the intermediate certificates that a registry last served.
const intermediatesKey = "elliptics-registry:intermediates"

// syncIntermediates ignores errors, because other checks report the storage, and the next call
// tries again.
func (m *Monitor) syncIntermediates(ctx context.Context) {
	if m.tls == nil || m.tls.Files == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ready.ProbeTimeout)
	defer cancel()
	_ = m.tls.Files.SyncIntermediates(ctx, m.record(intermediatesKey))
}

// newClientCACheck returns a check of the CAs that verify the certificates of clients.
func (m *Monitor) newClientCACheck() func(context.Context) ([]problem.Problem, error) {
	var cas []*x509.Certificate
	for _, f := range m.startFiles {
		if f.key == "http.tls.clientcas" && m.tls != nil && m.tls.Config.ClientAuth >= tls.VerifyClientCertIfGiven {
			list, _ := credentials.ReadCertificates(f.path) // The start has just read it.
			cas = append(cas, list...)
		}
	}
	return func(context.Context) ([]problem.Problem, error) { return certs.ClientAuthorityProblems(cas), nil }
}

// certificateNameProblems reports a certificate file that is not valid for the registry's name.
func (m *Monitor) certificateNameProblems(context.Context) ([]problem.Problem, error) {
	public, err := url.Parse(m.config.HTTP.Host)
	if err != nil {
		return nil, err
	}
	if m.tls == nil || m.tls.Files == nil {
		return nil, nil
	}
	if public.Scheme != "https" {
		return m.tls.Files.RenamedProblems(), nil
	}
	return m.tls.Files.NameProblems(public.Hostname(), len(m.config.HTTP.TrustedProxies) > 0)
}

// cipherSuiteProblems reports a certificate that none of the configured suites of TLS 1.2 can use.
func (m *Monitor) cipherSuiteProblems(context.Context) ([]problem.Problem, error) {
	if m.tls == nil || m.tls.Files == nil || m.tls.Config.MinVersion >= tls.VersionTLS13 {
		return nil, nil
	}
	certificate, err := m.tls.Files.GetCertificate(nil)
	if err != nil {
		return nil, err
	}
	algorithm := "ECDSA" // These suites use Ed25519 keys too.
	if certificate.Leaf.PublicKeyAlgorithm == x509.RSA {
		algorithm = "RSA"
	}
	suites := strings.Join(m.config.HTTP.TLS.CipherSuites, " ")
	hasTLS12 := strings.Contains(suites, "_WITH_") // The names in TLS 1.3 lack this word.
	if !hasTLS12 || strings.Contains(suites, "_"+algorithm+"_") {
		return nil, nil
	}
	p := noCipherSuite.New("Clients without TLS 1.3 cannot connect, because the certificate needs a suite for "+algorithm+", and http.tls.ciphersuites has none.",
		"Add such a suite and restart the registry, or install a certificate with the other kind of key.")
	return []problem.Problem{p.Dismissible(algorithm)}, nil
}
