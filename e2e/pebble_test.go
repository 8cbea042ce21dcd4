//go:build e2e

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// isolatedEnv is set in a test process that has its own network.
const isolatedEnv = "ELLIPTICS_TEST_ISOLATED"

// isolated runs the test again in new network and mount namespaces, which have no route out. It
// returns true only in that second process, where the test must do its work.
func isolated(t *testing.T, env ...string) bool {
	t.Helper()
	if os.Getenv(isolatedEnv) != "" {
		// Docker trusts any certificate at a loopback address, so the registries use others.
		must(t, nil, "sh", "-ec", "ip link set lo up; ip route add local 192.0.2.0/24 dev lo")
		mountFile(t, "/etc/hosts", "127.0.0.1 localhost\n")
		mountFile(t, "/etc/resolv.conf", "nameserver 127.0.0.1\n")
		return true
	}
	t.Parallel()
	self, err := os.Executable()
	require.NoError(t, err)
	env = append(env, isolatedEnv+"=1", "NO_PROXY=*", "no_proxy=*")
	const timeout = 5 * commandTimeout // A test runs many commands.
	out, err := commandWithin(t, timeout, env, "unshare", "--net", "--mount", "--propagation", "private",
		self, "-test.v", "-test.run", "^"+t.Name()+"$", "-program", program(t, "elliptics-registry"))
	require.NoError(t, err)
	require.Contains(t, out, "--- PASS: "+t.Name())
	t.Log(out)
	return false
}

// mountFile hides a file of this machine from the isolated test.
func mountFile(t *testing.T, path, text string) {
	require.NoError(t, syscall.Mount(publicFile(t, text), path, "", syscall.MS_BIND, ""))
}

// addDNSRecord adds a line to the /etc/hosts of the isolated test.
func addDNSRecord(t *testing.T, name, address string) {
	require.NotEmpty(t, os.Getenv(isolatedEnv))
	f, err := os.OpenFile("/etc/hosts", os.O_WRONLY|os.O_APPEND, 0)
	require.NoError(t, err)
	defer f.Close()
	_, err = fmt.Fprintln(f, address, name)
	require.NoError(t, err)
}

// pebble is a running Pebble, the ACME authority that Let's Encrypt provides for tests.
type pebble struct {
	cert, key string       // the files of its own HTTPS server
	trust     string       // a file with that certificate, and with the root of the issued certificates
	client    *http.Client // trusts these certificates
}

const (
	pebbleURL       = "https://127.0.0.1:14000"
	pebbleDirectory = pebbleURL + "/dir"
)

// startPebble starts an authority in an isolated test. It validates names on port 443. Programs
// that the test starts afterwards trust its certificates.
func startPebble(t *testing.T, lifetime time.Duration) *pebble {
	dir := t.TempDir()
	write := func(name string, text []byte) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), text, 0o644))
		return filepath.Join(dir, name)
	}
	cert, key, err := certs.SelfSigned("127.0.0.1")
	require.NoError(t, err)
	p := &pebble{cert: write("cert.pem", cert), key: write("key.pem", key)}
	config := write("pebble.json", fmt.Appendf(nil, `{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
		"certificate": %q, "privateKey": %q, "httpPort": 80, "tlsPort": 443, "keyAlgorithm": "ecdsa", "retryAfter": {"authz": 1, "order": 1},
		"profiles": {"default": {"validityPeriod": %d}}}}`, p.cert, p.key, int(lifetime.Seconds())))
	cmd := exec.Command(program(t, "pebble"), "-config", config)
	cmd.Env = append(os.Environ(), "PEBBLE_VA_NOSLEEP=1")
	_, err = launch(t, regexp.MustCompile(`ACME directory available at: (\S+)`), cmd)
	require.NoError(t, err)

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cert)
	p.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
	var root []byte
	for _, url := range []string{pebbleDirectory, "https://127.0.0.1:15000/roots/0"} {
		require.Eventually(t, func() bool {
			response, err := registrytest.New(t, "").Via(p.client).Try(http.MethodGet, url, nil)
			root = response.Content
			return err == nil
		}, startTimeout, 50*time.Millisecond)
	}
	require.True(t, roots.AppendCertsFromPEM(root))
	p.trust = write("trust.pem", append(cert, root...))
	// t.Setenv would forbid parallel subtests, and this process runs only one test.
	require.NoError(t, os.Setenv("SSL_CERT_FILE", p.trust))
	return p
}
