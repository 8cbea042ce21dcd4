//go:build e2e

package e2e

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	publicName   = "registry.example.com"
	usualLife    = 90 * 24 * time.Hour
	usePebbleEnv = "REGISTRY_HTTP_TLS_LETSENCRYPT_DIRECTORYURL=" + pebbleDirectory
)

var (
	printedPassword = regexp.MustCompile(`(?m)^  password  (\S+)$`)
	unusualLogLine  = regexp.MustCompile(`(?im)^.*level=(warn|error).*$`)
)

// openLowPorts lets every user listen on port 443, as the systemd unit's capability does, and as
// Docker does in the network of a container.
func openLowPorts(t *testing.T) {
	require.NotEmpty(t, os.Getenv(isolatedEnv))
	require.NoError(t, os.WriteFile("/proc/sys/net/ipv4/ip_unprivileged_port_start", []byte("0"), 0))
}

// requireLive checks that Docker can log in and push with the password that "init" has printed, and
// that plain HTTP is redirected.
func requireLive(t *testing.T, authority *pebble, docker []string, initOutput string) {
	t.Helper()
	password := printedPassword.FindStringSubmatch(initOutput)[1]
	must(t, append(docker, "PASSWORD="+password), "sh", "-c", `echo "$PASSWORD" | docker login -u alice --password-stdin `+publicName)
	helloImage(t, docker, publicName+"/hello:1", 1<<20)
	must(t, docker, "docker", "push", publicName+"/hello:1")
	require.Contains(t, must(t, docker, "elliptics-registry", "status", "https://"+publicName), "No problems")

	response := registrytest.New(t, "http://"+publicName).Via(authority.client).Do(http.MethodGet, "/readyz", nil)
	require.Equal(t, "https://"+publicName+"/readyz", response.Request.URL.String())
}

// The test starts the service as its systemd unit would.
func TestGoLiveWithPackage(t *testing.T) {
	if !isolated(t, "ELLIPTICS_DIST="+dist(t)) {
		return
	}
	authority := startPebble(t, usualLife)
	addDNSRecord(t, publicName, "192.0.2.1")
	openLowPorts(t)
	docker := startDocker(t)
	h := newHost(t)
	copyInto(t, h, distFile(t, "*_"+runtime.GOARCH+".deb"), "/package.deb")
	copyInto(t, h, authority.trust, "/trust.pem")
	h.run("dpkg", "-i", "/package.deb")
	startService := func(env ...string) *process {
		words := slices.Concat(h.as("elliptics-registry"), h.execStart("elliptics-registry.service"))
		cmd := exec.Command(words[0], words[1:]...)
		cmd.Env = append(env, "SSL_CERT_FILE=/trust.pem")
		p, err := launch(t, registryLine, cmd)
		require.NoError(t, err)
		return p
	}
	service := startService() // The installation starts the service.

	steps := h.run("elliptics-registry", "init", publicName, "--admin", "alice")
	require.Contains(t, steps, "systemctl restart elliptics-registry\n")
	service.stop()
	service = startService(usePebbleEnv)
	requireLive(t, authority, docker, steps)

	h.run("elliptics-registry", "health")
	h.run("sh", "-ec", "echo s3cr3t | elliptics-registry user add bob --password-stdin")
	must(t, docker, "sh", "-c", "echo s3cr3t | docker login -u bob --password-stdin "+publicName)
	require.Equal(t, strings.Repeat("640 root elliptics-registry\n", 2), h.run("sh", "-c", "stat -c '%a %U %G' /etc/elliptics-registry/*"))
	require.Empty(t, unusualLogLine.FindAllString(service.output(), -1))

	service.stop()
	service = startService(usePebbleEnv)
	must(t, docker, "docker", "pull", publicName+"/hello:1")
	require.NotContains(t, service.output(), "obtained a certificate", "the certificate is cached")
}

// An ordinary user follows the README and the guide, and keeps the images from the first try.
func TestGoLiveWithREADME(t *testing.T) {
	if !isolated(t) {
		return
	}
	authority := startPebble(t, usualLife)
	addDNSRecord(t, publicName, "192.0.2.1")
	docker := startDocker(t)
	h := newHost(t)
	h.run("mkdir", "-p", "/home/ann")
	copyInto(t, h, program(t, "elliptics-registry"), "/home/ann/elliptics-registry")
	copyInto(t, h, authority.trust, "/trust.pem")
	h.run("sh", "-ec", "chmod +x /home/ann/elliptics-registry; chown -R 1234:1234 /home/ann")
	asAnn := func(line string) *exec.Cmd {
		words := append(h.as("1234"), "sh", "-ec", "cd; exec "+line)
		cmd := exec.Command(words[0], words[1:]...)
		cmd.Env = []string{"HOME=/home/ann", "PATH=/usr/local/bin:" + os.Getenv("PATH"), "SSL_CERT_FILE=/trust.pem", usePebbleEnv}
		return cmd
	}
	first, err := launch(t, registryLine, asAnn("./elliptics-registry serve"))
	require.NoError(t, err)
	helloImage(t, docker, "localhost:5000/first", 1)
	must(t, docker, "docker", "push", "localhost:5000/first")
	first.stop()

	readme := filetest.Read(t, "../README.md")
	install := regexp.MustCompile(`(?m)^\$ sudo (install .*)`).FindStringSubmatch(readme)
	h.run("sh", "-ec", "cd /home/ann; "+install[1])
	section := regexp.MustCompile("(?s)### The program alone.*?```console\n\\$ sudo (.*?)\n(.*?)\n```").FindStringSubmatch(filetest.Read(t, "../docs/"+goLivePage))
	commands, _ := splitTranscript(section[2])
	lines := strings.Split(commands, "\n")
	require.Len(t, lines, 3)
	h.run("env", "HOME=/home/ann", "sh", "-ec", section[1])
	steps, err := asAnn(lines[0]).CombinedOutput()
	require.NoError(t, err, "%s", steps)
	require.Contains(t, string(steps), "sudo setcap")
	_, err = launch(t, registryLine, asAnn(lines[1]))
	require.NoError(t, err)
	requireLive(t, authority, docker, string(steps))
	must(t, append(docker, "PATH="+bin+":"+os.Getenv("PATH")), "sh", "-ec", lines[2])
	must(t, docker, "docker", "pull", publicName+"/first")
}

// The test runs the commands of docs/guide/02-go-live.md. The containers use the test's network
// instead of published ports.
func TestGoLiveWithContainer(t *testing.T) {
	if !isolated(t, "ELLIPTICS_DIST="+dist(t)) {
		return
	}
	authority := startPebble(t, usualLife)
	addDNSRecord(t, publicName, "192.0.2.1")
	openLowPorts(t)
	docker := startDocker(t)
	loaded := must(t, docker, "docker", "load", "-i", distFile(t, "*_image_"+runtime.GOARCH+".tar"))
	_, image, _ := strings.Cut(strings.TrimSpace(loaded), "Loaded image: ")
	t.Cleanup(func() { _, _ = command(t, docker, "docker", "rm", "-f", "registry") })

	manual := filetest.Read(t, "../docs/guide/02-go-live.md")
	commands, _ := splitTranscript(regexp.MustCompile("(?m)^\\$ docker run .* init [^`]*").FindString(manual))
	steps := must(t, docker, "sh", "-ec", strings.NewReplacer("elliptics-registry:V", image, "--rm", "--rm --network none",
		"-p 80:80 -p 443:443", "--network host --read-only --cap-drop ALL --health-interval 1s -e SSL_CERT_FILE=/trust.pem -e "+usePebbleEnv+" -v "+authority.trust+":/trust.pem",
	).Replace(commands))
	require.Contains(t, steps, "docker exec CONTAINER elliptics-registry user add NAME\n")
	require.Eventually(t, func() bool {
		health, _ := command(t, docker, "docker", "inspect", "-f", "{{.State.Health.Status}}", "registry")
		return health == "healthy\n"
	}, time.Minute, 200*time.Millisecond)
	requireLive(t, authority, docker, steps)

	must(t, docker, "sh", "-ec", `
echo s3cr3t | docker exec -i registry elliptics-registry user add bob --password-stdin
echo s3cr3t | docker login -u bob --password-stdin `+publicName)
}

// acmeRegistry is a registry that listens on port 443 of its own address.
type acmeRegistry struct{ name, address, cache, directory string }

func newACMERegistry(t *testing.T, number int) acmeRegistry {
	return acmeRegistry{fmt.Sprintf("reg%d.example.com", number), fmt.Sprint("192.0.2.", number), t.TempDir(), pebbleDirectory}
}

// start returns the running registry and its configuration file.
func (r acmeRegistry) start(t *testing.T) (*process, string) {
	users := filepath.Join(t.TempDir(), "users")
	config := filetest.Temp(t, "config.yml", fmt.Sprintf(`version: 0.1
http: {addr: "%s:443", tls: {letsencrypt: {hosts: [%s], cachefile: %q, directoryurl: %q}}}
storage: {elliptics: {embedded: %q}}
auth: {htpasswd: {realm: test, path: %q}}
`, r.address, r.name, r.cache, r.directory, t.TempDir(), users))
	must(t, nil, "sh", "-c", `echo s3cr3t | "$0" user add alice --password-stdin --file "$1"`, program(t, "elliptics-registry"), users)
	return start(t, registryLine, "serve", "--config", config), config
}

// serial returns the serial number of the registry's certificate, which must be trusted.
func (r acmeRegistry) serial(t *testing.T, authority *pebble, suites ...uint16) string {
	t.Helper()
	conf := authority.client.Transport.(*http.Transport).TLSClientConfig.Clone()
	conf.ServerName = r.name
	if len(suites) > 0 {
		conf.MaxVersion, conf.CipherSuites = tls.VersionTLS12, suites
	}
	conn, err := tls.Dial("tcp", r.address+":443", conf)
	require.NoError(t, err)
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].SerialNumber.String()
}

func TestCertificateIsRenewedWithoutRestart(t *testing.T) {
	if !isolated(t) {
		return
	}
	authority := startPebble(t, 30*time.Second)
	r := newACMERegistry(t, 1)
	addDNSRecord(t, r.name, r.address)
	p, _ := r.start(t)
	requireLog(t, p, "obtained a certificate") // before any client has connected
	first := r.serial(t, authority)
	require.NotEqual(t, first, r.serial(t, authority, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256), "a client without ECDSA gets another certificate")
	for deadline := time.Now().Add(time.Minute); r.serial(t, authority) == first; time.Sleep(200 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "the certificate is not renewed")
	}
	require.Empty(t, unusualLogLine.FindAllString(p.output(), -1))
}

// Each mistake causes one line in the log and one problem. Following the remedy fixes the registry.
func TestCertificateFailuresAreExplained(t *testing.T) {
	if !isolated(t) {
		return
	}
	authority := startPebble(t, usualLife)
	rehearse := func(t *testing.T, r acmeRegistry, wantCause, wantRemedy string, remedy func()) {
		p, config := r.start(t)
		requireLog(t, p, wantRemedy)
		_, err := command(t, nil, "elliptics-registry", "health", "--config", config)
		require.ErrorContains(t, err, "has no certificate")
		lines := unusualLogLine.FindAllString(p.output(), -1)
		require.Len(t, lines, 1)
		require.Contains(t, lines[0], wantCause)
		t.Log(lines[0])

		out, _ := command(t, nil, "elliptics-registry", "status", "--config", config)
		require.Contains(t, out, wantCause)

		insecure := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
		status := problemtest.Registry{URL: "https://" + r.address, User: "alice", Password: "s3cr3t", Client: insecure}
		status.Rehearse(t, "certificate-missing", func(found problem.Problem) {
			require.Contains(t, found.Cause, wantCause)
			remedy()
			require.NoError(t, p.cmd.Process.Signal(syscall.SIGHUP))
		})
		r.serial(t, authority)
		must(t, nil, "elliptics-registry", "health", "--config", config)
	}
	// The resolver of the authority caches /etc/hosts for five seconds.
	awaitDNS := func() { time.Sleep(6 * time.Second) }
	var registries [5]acmeRegistry
	for i := range registries {
		registries[i] = newACMERegistry(t, i+1)
		if i > 0 {
			addDNSRecord(t, registries[i].name, registries[i].address)
		}
	}

	t.Run("no DNS record", func(t *testing.T) {
		t.Parallel()
		r := registries[0]
		rehearse(t, r, "lookup "+r.name, "create an A or AAAA record", func() {
			addDNSRecord(t, r.name, r.address)
			awaitDNS()
		})
	})
	t.Run("closed port", func(t *testing.T) {
		t.Parallel()
		r := registries[1]
		public := r.address
		r.address = "192.0.2.102"
		rehearse(t, r, "Failed to connect to "+public, "its port 443 is open", func() { forward(t, public+":443", r.address+":443") })
	})
	t.Run("DNS names another server", func(t *testing.T) {
		t.Parallel()
		r := registries[2]
		other := forward(t, r.address+":443", "127.0.0.1:14000")
		public := r.address
		r.address = "192.0.2.103"
		rehearse(t, r, "Failed to connect to "+public, "point to this machine", func() {
			require.NoError(t, other.Close())
			forward(t, public+":443", r.address+":443")
		})
	})
	t.Run("rate limit", func(t *testing.T) {
		t.Parallel()
		r := registries[3]
		var lifted atomic.Bool
		r.directory = rateLimited(t, authority, &lifted) + "/dir"
		rehearse(t, r, "too many certificates", "wait until the rate limit ends", func() { lifted.Store(true) })
	})
	t.Run("unwritable cache", func(t *testing.T) {
		t.Parallel()
		r := registries[4]
		require.NoError(t, syscall.Mount("tmpfs", r.cache, "tmpfs", syscall.MS_RDONLY, ""))
		rehearse(t, r, "read-only file system", "a directory that the registry's user can write", func() {
			require.NoError(t, syscall.Unmount(r.cache, 0))
		})
	})
}

// forward passes the TCP connections at one address to another, like a router.
func forward(t *testing.T, from, to string) net.Listener {
	return handleConnections(t, from, func(client net.Conn) {
		server, err := net.Dial("tcp", to)
		if err != nil {
			return
		}
		defer server.Close()
		go func() { _, _ = io.Copy(server, client) }()
		_, _ = io.Copy(client, server)
	})
}

// rateLimited returns the URL of a proxy for Pebble, which has no rate limits itself. Until the
// limit is lifted, the proxy refuses new orders as described in RFC 8555, section 6.6.
func rateLimited(t *testing.T, authority *pebble, lifted *atomic.Bool) string {
	target, err := url.Parse(pebbleURL)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = authority.client.Transport
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/order-plz" || lifted.Load() {
			proxy.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.Header().Set("Retry-After", "86400")
		w.WriteHeader(http.StatusTooManyRequests)
		fmt.Fprint(w, `{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many certificates already issued for this name"}`)
	}))
	pair, err := tls.LoadX509KeyPair(authority.cert, authority.key)
	require.NoError(t, err)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.URL
}
