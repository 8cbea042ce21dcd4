package certs

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

const (
	privateCALifetime = 20 * 365 * 24 * time.Hour
	privateCAName     = "elliptics-registry CA"
)

// PrivateCA issues certificates for the names of one registry. Some trust stores, such as Fedora's,
// accept only CAs, and a CA lets the registry renew its certificate without changes to clients.
type PrivateCA struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// NewPrivateCA creates a CA, and also returns its key in PEM. Name constraints limit the CA to TLS
// servers with the given names and their subdomains.
func NewPrivateCA(names Names) (ca *PrivateCA, keyPEM []byte, err error) {
	key, err := newKey(false)
	if err != nil {
		return nil, nil, err
	}
	now := time.Now()
	template := &x509.Certificate{
		// The serial number distinguishes the CAs of several registries in one trust store.
		Subject:   pkix.Name{CommonName: privateCAName, SerialNumber: rand.Text()},
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(privateCALifetime),
		BasicConstraintsValid: true, IsCA: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	constrain(template, names)
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, nil, err
	}
	keyPEM, err = encode(key, nil)
	return &PrivateCA{cert: cert, key: key}, keyPEM, err
}

// constrain limits a CA to the names. It needs a constraint for each kind of name, because a kind
// without one is unrestricted.
func constrain(ca *x509.Certificate, names Names) {
	ca.PermittedDNSDomainsCritical = true
	for _, name := range names.DNS {
		ca.PermittedDNSDomains = append(ca.PermittedDNSDomains, strings.TrimPrefix(name, "*."))
	}
	if len(names.DNS) == 0 {
		ca.PermittedDNSDomains = []string{"invalid"} // RFC 6761 reserves this domain.
	}
	for _, ip := range names.IPs {
		if v4 := ip.To4(); v4 != nil {
			ip = v4
		}
		ca.PermittedIPRanges = append(ca.PermittedIPRanges, &net.IPNet{IP: ip, Mask: net.CIDRMask(8*len(ip), 8*len(ip))})
	}
	if len(names.IPs) == 0 {
		for _, size := range []int{net.IPv4len, net.IPv6len} {
			ca.ExcludedIPRanges = append(ca.ExcludedIPRanges, &net.IPNet{IP: make(net.IP, size), Mask: make(net.IPMask, size)})
		}
	}
}

// IsPrivate reports whether a certificate is self-signed, or comes from a PrivateCA.
func IsPrivate(leaf *x509.Certificate) bool {
	return bytes.Equal(leaf.RawIssuer, leaf.RawSubject) || leaf.Issuer.CommonName == privateCAName
}

// LoadPrivateCA returns the CA at the end of a chain, given its key in PEM.
func LoadPrivateCA(chain [][]byte, keyPEM []byte) (*PrivateCA, error) {
	pair, err := tls.X509KeyPair(encodeCertificate(chain[len(chain)-1]), keyPEM)
	if err != nil {
		return nil, fmt.Errorf("the CA's key does not belong to the certificate: %w", err)
	}
	if time.Until(pair.Leaf.NotAfter) < selfSignedLifetime {
		return nil, errors.New("the CA would expire before the new certificate")
	}
	return &PrivateCA{cert: pair.Leaf, key: pair.PrivateKey.(crypto.Signer)}, nil
}

// Issue returns a certificate for a server's key, followed by the CA's certificate, in PEM. The
// text is both the server's chain and the file that clients install.
func (ca *PrivateCA) Issue(names Names, key crypto.PublicKey) ([]byte, error) {
	der, err := x509.CreateCertificate(rand.Reader, serverTemplate(names), ca.cert, key, ca.key)
	if err != nil {
		return nil, err
	}
	return append(encodeCertificate(der), encodeCertificate(ca.cert.Raw)...), nil
}

// NewServerKey creates a key for Issue. It returns the public key, and the private key in PEM.
func NewServerKey() (crypto.PublicKey, []byte, error) {
	key, err := newKey(false)
	if err != nil {
		return nil, nil, err
	}
	text, err := encode(key, nil)
	return key.Public(), text, err
}
