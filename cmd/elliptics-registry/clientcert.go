package main

import (
	"cmp"
	"crypto/tls"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// clientCertificates returns the client certificates that Docker or Podman keeps for the registry
// at address. It skips unreadable and expired ones, because most registries need none.
func clientCertificates(address string) (list []tls.Certificate) {
	u, err := url.Parse(address)
	if err != nil {
		return nil
	}
	home, _ := os.UserHomeDir() // A service may have no home directory.
	for _, root := range []string{cmp.Or(os.Getenv("DOCKER_CONFIG"), home+"/.docker"), "/etc/docker", "/etc/containers"} {
		dir := filepath.Join(root, "certs.d", u.Host)
		entries, _ := os.ReadDir(dir)
		for _, entry := range entries {
			name, isCertificate := strings.CutSuffix(filepath.Join(dir, entry.Name()), ".cert")
			if !isCertificate {
				continue
			}
			if pair, err := tls.LoadX509KeyPair(name+".cert", name+".key"); err == nil && time.Now().Before(pair.Leaf.NotAfter) {
				list = append(list, pair)
			}
		}
	}
	return list
}

// isCertificateRefused reports whether a server has ended a TLS handshake because of the client's
// certificate. Package tls does not export the type of its alerts.
func isCertificateRefused(err error) bool {
	if err == nil {
		return false
	}
	_, alert, _ := strings.Cut(err.Error(), "remote error: tls: ")
	return strings.Contains(alert, "certificate")
}
