package certs

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Clients trust a private CA only for the registry's own name, even if its key is stolen.
func TestPrivateCAIsConstrained(t *testing.T) {
	hosts := []string{name, "other.example.test", "registry", "my_host.lan", "192.0.2.1", "192.0.2.2", "2001:db8::1", strings.Repeat("long.", 20) + "test"}
	key, keyPEM, err := NewServerKey()
	require.NoError(t, err)
	for _, own := range hosts {
		ca, _, err := NewPrivateCA(NamesOf(own))
		require.NoError(t, err)
		roots := x509.NewCertPool()
		roots.AddCert(ca.cert)
		for _, host := range hosts {
			chain, err := ca.Issue(NamesOf(host), key)
			require.NoError(t, err)
			pair, err := tls.X509KeyPair(chain, keyPEM)
			require.NoError(t, err)
			require.True(t, IsPrivate(pair.Leaf))
			_, err = pair.Leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: roots})
			require.Equal(t, host == own, err == nil, "the CA of %s, for %s: %v", own, host, err)
		}
	}
}

// GnuTLS would check a common name against the CA's constraints, and refuse the certificate.
func TestCertificateForAnAddressHasNoCommonName(t *testing.T) {
	require.Equal(t, "O=elliptics-registry", serverTemplate(NamesOf("127.0.0.1")).Subject.String())
}
