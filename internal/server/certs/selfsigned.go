package certs

import (
	"crypto/rand"
	"crypto/x509"
	"net"
	"time"
)

// selfSignedLifetime is just below 825 days, the longest certificate lifetime that macOS accepts.
const selfSignedLifetime = 820 * 24 * time.Hour

// maxCommonName is the limit of RFC 5280 for a common name, in bytes.
const maxCommonName = 64

// SelfSigned creates a certificate and its key in PEM, for a domain name or an IP address. The
// certificate is not a CA certificate. A client that trusts it therefore trusts it only for this
// host, and the key cannot be used to impersonate other hosts.
func SelfSigned(host string) (certPEM, keyPEM []byte, err error) {
	key, err := newKey(false)
	if err != nil {
		return nil, nil, err
	}
	template := serverTemplate(NamesOf(host))
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, err
	}
	keyPEM, err = encode(key, nil)
	return encodeCertificate(der), keyPEM, err
}

// Names are the names and addresses for which a certificate is valid.
type Names struct {
	DNS []string
	IPs []net.IP
}

// NamesOf returns the Names for one domain name or IP address.
func NamesOf(host string) Names {
	if ip := net.ParseIP(host); ip != nil {
		return Names{IPs: []net.IP{ip}}
	}
	return Names{DNS: []string{host}}
}

// With returns the names with another domain name or IP address in front.
func (n Names) With(host string) Names {
	added := NamesOf(host)
	return Names{DNS: append(added.DNS, n.DNS...), IPs: append(added.IPs, n.IPs...)}
}

func serverTemplate(names Names) *x509.Certificate {
	now := time.Now()
	template := &x509.Certificate{
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(selfSignedLifetime), BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		DNSNames: names.DNS, IPAddresses: names.IPs,
	}
	// Without a domain name, there must be no common name, which GnuTLS and OpenSSL would compare
	// with the CA's constraints for domain names.
	if len(names.DNS) > 0 && len(names.DNS[0]) <= maxCommonName {
		template.Subject.CommonName = names.DNS[0]
	} else {
		template.Subject.Organization = []string{"elliptics-registry"}
	}
	return template
}
