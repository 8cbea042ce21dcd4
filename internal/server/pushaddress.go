package server

import (
	"crypto/x509"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/imagehost"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// PushAddress returns the address that Docker on this machine should push to. It prefers localhost,
// for which Docker allows plain HTTP by default. With TLS, it picks a host name that the
// certificate covers, if there is such a name. PushAddress may only be called if the registry
// listens on TCP.
func (s *Server) PushAddress(c *config.HTTP) string {
	return pushAddress(c, s.listener.Addr().(*net.TCPAddr))
}

func pushAddress(c *config.HTTP, a *net.TCPAddr) string {
	port, hosts := strconv.Itoa(a.Port), []string{a.IP.String()}
	if a.IP.IsLoopback() || a.IP.IsUnspecified() {
		hosts = []string{"localhost", "127.0.0.1"}
	}
	leaf := &x509.Certificate{DNSNames: c.TLS.LetsEncrypt.Hosts}
	if c.TLS.Certificate != "" {
		if chain, err := credentials.ReadCertificates(c.TLS.Certificate); err == nil {
			leaf = chain[0]
		}
	}
	for _, host := range hosts {
		if len(leaf.DNSNames)+len(leaf.IPAddresses) == 0 || leaf.VerifyHostname(host) == nil {
			return net.JoinHostPort(host, port)
		}
	}
	if u, err := url.Parse(c.Host); err == nil && u.Host != "" {
		return imagehost.Of(u.Scheme, u.Host)
	}
	for _, name := range leaf.DNSNames {
		switch {
		case strings.Contains(name, "*"):
		case port == "443":
			return imagehost.Of("https", name)
		default:
			return net.JoinHostPort(name, port)
		}
	}
	return net.JoinHostPort(hosts[0], port)
}
