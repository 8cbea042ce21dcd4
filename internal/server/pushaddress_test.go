package server

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// The address that a registry prints matches its certificate.
func TestPushAddress(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	loopback, public := net.IPv4(127, 0, 0, 1), net.IPv4(192, 0, 2, 1)
	for _, c := range []struct {
		names  []string // the certificate's names, or none for plain HTTP
		ips    []net.IP
		host   string // http.host
		listen net.TCPAddr
		want   string
	}{
		{listen: net.TCPAddr{IP: net.IPv6zero, Port: 5000}, want: "localhost:5000"},
		{listen: net.TCPAddr{IP: loopback, Port: 5000}, host: "https://r.example.com", want: "localhost:5000"},
		{listen: net.TCPAddr{IP: public, Port: 5000}, want: "192.0.2.1:5000"},
		{names: []string{"r.example.com"}, listen: net.TCPAddr{IP: net.IPv6zero, Port: 443}, want: "r.example.com"},
		{names: []string{"r.example.com"}, listen: net.TCPAddr{IP: public, Port: 5000}, want: "r.example.com:5000"},
		{names: []string{"registry"}, listen: net.TCPAddr{IP: net.IPv6zero, Port: 443}, want: "registry:443"},
		{names: []string{"*.example.com"}, listen: net.TCPAddr{IP: net.IPv6zero, Port: 443}, want: "localhost:443"},
		{names: []string{"*.example.com"}, host: "https://r.example.com", listen: net.TCPAddr{IP: net.IPv6zero, Port: 443}, want: "r.example.com"},
		{names: []string{"r.example.com", "localhost"}, listen: net.TCPAddr{IP: net.IPv6zero, Port: 443}, want: "localhost:443"},
		{names: []string{"r.example.com"}, ips: []net.IP{loopback}, listen: net.TCPAddr{IP: net.IPv6zero, Port: 5000}, want: "127.0.0.1:5000"},
	} {
		settings := &config.HTTP{Host: c.host}
		if len(c.names) > 0 {
			template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: c.names, IPAddresses: c.ips, NotAfter: time.Now().Add(time.Hour)}
			der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
			require.NoError(t, err)
			settings.TLS.Certificate = filepath.Join(t.TempDir(), "cert.pem")
			require.NoError(t, os.WriteFile(settings.TLS.Certificate, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
		}
		require.Equal(t, c.want, pushAddress(settings, &c.listen), "%+v", c)
	}
}
