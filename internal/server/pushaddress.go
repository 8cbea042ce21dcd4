package server

import (
	"crypto/x509"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// PushAddress returns the address for Docker on this machine, which uses HTTP for localhost
// by default. With TLS, the certificate is for the address, if it is for any. The registry must
// listen on TCP.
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
		return u.Host
	}
	for _, name := range leaf.DNSNames {
		switch {
		case strings.Contains(name, "*"):
		case port == "443" && strings.Contains(name, "."): // otherwise Docker takes it for a user of Docker Hub
			return name
		default:
			return net.JoinHostPort(name, port)
		}
	}
	return net.JoinHostPort(hosts[0], port)
}
