// Package certs obtains TLS certificates from an ACME authority such as Let's Encrypt, renews them,
// and explains failures. It also serves certificates from files, and creates certificates for
// private networks.
//
// The package golang.org/x/crypto/acme implements the protocol. Its subpackage autocert is not used
// to manage certificates, because autocert discards all renewal errors and the authority's reason
// for a failed validation. The cache directory has autocert's format, so that earlier versions of
// the registry can read it.
package certs

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/acme"
	"golang.org/x/crypto/acme/autocert"
	"golang.org/x/net/idna"
)

// Options are the settings of http.tls.letsencrypt.
type Options struct {
	Hosts        []string
	Cache        string // directory for the account key and the certificates
	Email        string // optional contact address of the account
	DirectoryURL string // the URL of the authority's ACME directory; default: Let's Encrypt
}

func (o Options) directory() string { return cmp.Or(o.DirectoryURL, acme.LetsEncryptURL) }

// Protocol is the ALPN protocol with which the authority validates a name. The TLS listener must
// offer it.
const Protocol = acme.ALPNProto

// firstAttemptWait limits how long a TLS handshake waits while the registry makes its first attempt
// to obtain a certificate.
const firstAttemptWait = 20 * time.Second

// placeholderName is the only host name in the self-signed certificate that is served until a real
// certificate has been obtained. The name is a message to the user, because clients print it when
// they refuse the certificate.
const placeholderName = "no-certificate-yet.see-the-registry-log.invalid"

// Manager keeps one certificate for each host name. Its methods are safe for concurrent use.
type Manager struct {
	authority   *authority
	hosts       []host
	invalid     []Status // the entries of Options.Hosts that cannot get a certificate
	placeholder *tls.Certificate
}

// host holds the certificates for one name. The RSA certificate is obtained only if a client cannot
// use ECDSA.
type host struct{ ecdsa, rsa *renewer }

// New returns a Manager, and loads any existing certificates from the cache directory. It neither
// writes files nor contacts the authority. It logs a warning for each unusable setting.
func New(opt Options, log *slog.Logger) (*Manager, error) {
	certPEM, keyPEM, err := SelfSigned(placeholderName)
	if err != nil {
		return nil, err
	}
	placeholder, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	m := &Manager{authority: &authority{options: opt, cache: autocert.DirCache(opt.Cache)}, placeholder: &placeholder}
	for _, given := range opt.Hosts {
		name, err := HostName(given)
		if err != nil {
			log.Warn("http.tls.letsencrypt.hosts: " + err.Error())
			m.invalid = append(m.invalid, Status{Name: given, Failure: &Failure{Cause: err.Error(), Remedy: "correct http.tls.letsencrypt.hosts"}})
			continue
		}
		if m.find(name) < 0 {
			m.hosts = append(m.hosts, host{ecdsa: newRenewer(m.authority, name, false, log), rsa: newRenewer(m.authority, name, true, log)})
		}
	}
	if isFile(opt.Cache) {
		log.Warn("http.tls.letsencrypt.cachefile: " + opt.Cache + " is a file; despite its name, this key must name a directory")
	}
	return m, nil
}

// HostName returns the ASCII form of a name in lower case. It fails unless an authority could issue
// a certificate for the name.
func HostName(given string) (string, error) {
	name, err := idna.Lookup.ToASCII(strings.TrimSuffix(given, "."))
	if err != nil || !strings.Contains(name, ".") || net.ParseIP(name) != nil {
		return "", fmt.Errorf("%q cannot get a certificate; expected a domain name without a port or a wildcard, such as registry.example.com", given)
	}
	return name, nil
}

// Start obtains and renews the certificates in the background, until the returned function is
// called. The TLS listener must be serving, because the authority connects to it.
func (m *Manager) Start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, r := range m.renewers() {
		running.Go(func() { r.run(ctx) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// Retry immediately orders each certificate whose last order has failed, without waiting for the
// backoff.
func (m *Manager) Retry() {
	for _, r := range m.renewers() {
		if r.status().Failure != nil {
			r.wakeUp()
		}
	}
}

// Status describes one certificate.
type Status struct {
	Name    string
	Leaf    *x509.Certificate // nil if there is no valid certificate
	Failure *Failure          // why the last attempt to obtain the certificate failed; nil if it did not fail
}

// Statuses describes the certificate for each name.
func (m *Manager) Statuses() []Status {
	list := slices.Clone(m.invalid)
	for _, h := range m.hosts {
		status := h.ecdsa.status()
		if status.Failure == nil {
			status.Failure = h.rsa.status().Failure
		}
		list = append(list, status)
	}
	return list
}

// GetCertificate implements tls.Config.GetCertificate. A client that sends no known host name, such
// as a health check, gets the first valid certificate. If there is no valid certificate, the
// handshake succeeds with a self-signed placeholder, so that local commands can still connect and
// ask the registry why it has no certificate.
func (m *Manager) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := strings.ToLower(hello.ServerName)
	i := m.find(name)
	if slices.Equal(hello.SupportedProtos, []string{Protocol}) {
		if i < 0 {
			return nil, errors.New("validation of a name that is not in http.tls.letsencrypt.hosts")
		}
		return m.authority.challengeCertificate(hello.Context(), name)
	}
	candidates := m.hosts
	if i >= 0 {
		candidates = m.hosts[i : i+1]
	}
	ctx, cancel := context.WithTimeout(hello.Context(), firstAttemptWait)
	defer cancel()
	for _, h := range candidates {
		cert := h.ecdsa.await(ctx)
		if cert != nil && i >= 0 && hello.SupportsCertificate(cert) != nil {
			cert = h.rsa.await(ctx)
		}
		if cert != nil {
			return cert, nil
		}
	}
	return m.placeholder, nil
}

// IsPlaceholder reports whether a registry sent this certificate because it has no real one.
func IsPlaceholder(leaf *x509.Certificate) bool {
	return slices.Contains(leaf.DNSNames, placeholderName)
}

// find returns the index of a name in m.hosts, or -1.
func (m *Manager) find(name string) int {
	return slices.IndexFunc(m.hosts, func(h host) bool { return h.ecdsa.name == name })
}

func (m *Manager) renewers() []*renewer {
	var list []*renewer
	for _, h := range m.hosts {
		list = append(list, h.ecdsa, h.rsa)
	}
	return list
}
