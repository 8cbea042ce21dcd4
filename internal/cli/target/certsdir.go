package target

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// certsDirFiles returns the files with the given extension that Docker or Podman keeps in certs.d
// for the registry at address.
func certsDirFiles(address, extension string) (files []string) {
	u, err := url.Parse(address)
	if err != nil {
		return nil
	}
	hosts := []string{strings.TrimSuffix(u.Host, ":443")}
	if cmp.Or(u.Port(), "443") == "443" {
		hosts = append(hosts, hosts[0]+":443")
	}
	home, _ := os.UserHomeDir() // A service may have no home directory.
	roots := []string{
		cmp.Or(os.Getenv("DOCKER_CONFIG"), home+"/.docker"), "/etc/docker", "/etc/containers",
		home + "/.config/docker", home + "/.config/containers", // the rootless installations
	}
	for _, root := range roots {
		for _, host := range hosts {
			dir := filepath.Join(root, "certs.d", host)
			entries, _ := os.ReadDir(dir)
			for _, entry := range entries {
				if filepath.Ext(entry.Name()) == extension {
					files = append(files, filepath.Join(dir, entry.Name()))
				}
			}
		}
	}
	return files
}

// ClientCertificates returns the client certificates in certs.d for the registry at address. It
// skips unreadable and expired ones, because most registries need none.
func ClientCertificates(address string) (list []tls.Certificate) {
	for _, file := range certsDirFiles(address, ".cert") {
		pair, err := tls.LoadX509KeyPair(file, strings.TrimSuffix(file, ".cert")+".key")
		if err == nil && time.Now().Before(pair.Leaf.NotAfter) {
			list = append(list, pair)
		}
	}
	return list
}

// trustedCAs returns the system's CAs, those in certs.d for the registry at address, and those in
// caFile, which may be "". A nil pool stands for the system's CAs alone.
func trustedCAs(address, caFile string) (*x509.CertPool, error) {
	files := certsDirFiles(address, ".crt")
	if len(files) == 0 && caFile == "" {
		return nil, nil
	}
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	for _, file := range files {
		_ = credentials.AddCertificates(pool, file) // The handshake fails if the file was needed.
	}
	if caFile == "" {
		return pool, nil
	}
	return pool, credentials.AddCertificates(pool, caFile)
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
