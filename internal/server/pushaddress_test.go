package server

import (
	"crypto/x509"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
)

// The address that a registry prints matches its certificate.
func TestPushAddress(t *testing.T) {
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
		{names: []string{"registry"}, host: "https://registry", listen: net.TCPAddr{IP: net.IPv6zero, Port: 443}, want: "registry:443"},
		{names: []string{"r.example.com", "localhost"}, listen: net.TCPAddr{IP: net.IPv6zero, Port: 443}, want: "localhost:443"},
		{names: []string{"r.example.com"}, ips: []net.IP{loopback}, listen: net.TCPAddr{IP: net.IPv6zero, Port: 5000}, want: "127.0.0.1:5000"},
	} {
		settings := &config.HTTP{Host: c.host}
		if len(c.names) > 0 {
			settings.TLS.Certificate, _ = certtest.Issue(t, nil, x509.Certificate{DNSNames: c.names, IPAddresses: c.ips}).Write(t, t.TempDir())
		}
		require.Equal(t, c.want, pushAddress(settings, &c.listen), "%+v", c)
	}
}
