//go:build e2e

package e2e

import (
	"bufio"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// host is a disposable overlay of this machine's file system, in separate namespaces. Packages can
// be installed there without leaving any trace.
type host struct {
	t  *testing.T
	in []string // the command prefix that runs a program on the host
}

// newHost creates a host with its own mount namespace, and any further namespaces selected by the
// unshare flags.
func newHost(t *testing.T, flags ...string) *host {
	t.Helper()
	return newHostFrom(t, "/", flags...)
}

// newHostFrom is like newHost, but overlays the root file system in the directory system.
func newHostFrom(t *testing.T, system string, flags ...string) *host {
	t.Helper()
	dir := t.TempDir()
	root := filepath.Join(dir, "root")
	cmd := exec.Command("unshare", append(flags, "--mount", "--propagation", "private", "sh", "-ec", `
mount -t tmpfs -o size=2g tmpfs "$0"
mkdir "$0/root" "$0/upper" "$0/work"
mount -t overlay -o lowerdir="$1",upperdir="$0/upper",workdir="$0/work" overlay "$0/root"
mount -t proc proc "$0/root/proc"
mount --rbind /dev "$0/root/dev"
mount -t tmpfs tmpfs "$0/root/run"
rm -f "$0/root/var/lib/man-db/auto-update" # dpkg would index all man pages after each change
echo ready
exec cat`, dir, system)...)
	// The namespace is destroyed when stdin is closed, which happens at the latest when the test
	// exits.
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = os.Stderr
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		stdin.Close()
		_ = cmd.Wait()
	})
	line, err := bufio.NewReader(stdout).ReadString('\n')
	require.NoError(t, err, "a mount namespace needs root")
	require.Equal(t, "ready\n", line)
	enter := append([]string{"nsenter", "--target", strconv.Itoa(cmd.Process.Pid)}, flags...)
	return &host{t, append(enter, "--mount", "--wd=/", "/usr/sbin/chroot", root)}
}

// run runs a command on the host, which must succeed.
func (h *host) run(args ...string) string {
	h.t.Helper()
	words := append(append([]string{}, h.in...), args...)
	return must(h.t, nil, words[0], words[1:]...)
}

// as returns the command prefix that runs a program as a user of the host.
func (h *host) as(user string) []string {
	n := len(h.in) - 1
	return append(append([]string{}, h.in[:n]...), "--userspec="+user+":"+user, h.in[n])
}

// execStart returns the arguments of an installed unit's ExecStart.
func (h *host) execStart(unit string) []string {
	h.t.Helper()
	m := regexp.MustCompile(`(?m)^ExecStart=(.*)$`).FindStringSubmatch(h.run("cat", "/usr/lib/systemd/system/"+unit))
	require.NotNil(h.t, m, "%s has no ExecStart", unit)
	return strings.Fields(m[1])
}

// serveUnit starts the registry as its systemd service and socket units would.
func (h *host) serveUnit(m *manager) (*exec.Cmd, string) {
	h.t.Helper()
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(h.t, err)
	defer ln.Close()
	cmd := m.startIn(h.as("elliptics-registry"), ln, h.execStart("elliptics-registry.service")...)
	require.Contains(h.t, m.notice(), "READY=1")
	return cmd, ln.Addr().String()
}

// The test installs the package, starts the registry as its systemd unit would, pushes and pulls an
// image, and runs the maintenance commands as the timers would. Then it upgrades, removes, and
// purges the package.
func TestDebianPackage(t *testing.T) {
	t.Parallel()
	deb := distFile(t, "*_"+runtime.GOARCH+".deb")
	h := newHost(t)
	// Override this machine's dpkg.cfg, so that any prompt would show up.
	install := []string{"dpkg", "--no-force-confold", "--no-force-confdef", "-i", "/package.deb"}
	copyInto(t, h, deb, "/package.deb")
	h.run(install...)
	require.Equal(t, "640 root elliptics-registry\n", h.run("stat", "-c", "%a %U %G", "/etc/elliptics-registry/config.yml"))
	require.Equal(t, "700 elliptics-registry elliptics-registry\n", h.run("stat", "-c", "%a %U %G", "/var/lib/elliptics-registry"))
	version := h.run("elliptics-registry", "--version")
	require.Regexp(t, `^elliptics-registry v\S+ commit [0-9a-f]{40} go\S+ linux/`, version)
	h.run("bash", "-n", "/usr/share/bash-completion/completions/elliptics-registry")
	require.Contains(t, h.run("sh", "-c", "zcat /usr/share/man/man1/elliptics-registry-serve.1.gz"), "Run the registry")

	if _, err := exec.LookPath("systemd-analyze"); err == nil {
		h.run("sh", "-ec", "cd /usr/lib/systemd/system; systemd-analyze verify --man=no elliptics-registry*.service elliptics-registry*.socket elliptics-registry*.timer")
		h.run("systemd-analyze", "security", "--no-pager", "--offline=true", "--threshold=20", "/usr/lib/systemd/system/elliptics-registry.service")
	}

	m := newManager(t)
	cmd, addr := h.serveUnit(m)
	must(t, nil, "crane", "push", imageTar(t), addr+"/app:1")
	must(t, nil, "crane", "pull", addr+"/app:1", filepath.Join(t.TempDir(), "back.tar"))
	for _, job := range []string{"fsck", "scrub", "backup"} {
		words := append(h.as("elliptics-registry"), h.execStart("elliptics-registry-"+job+".service")...)
		must(t, []string{"HOME=/"}, words[0], words[1:]...)
	}
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, cmd.Wait())

	// An upgrade keeps the edited configuration and the images. It restarts the running services.
	// Nodes are restarted one at a time.
	h.run("sh", "-ec", `
echo '# mine' >> /etc/elliptics-registry/config.yml
chmod 0750 /var/backups/elliptics-registry
rm -f /usr/sbin/policy-rc.d
mkdir -p /run/systemd/system
cat > /usr/local/bin/systemctl <<'END'
#!/bin/sh
[ "$1" != list-units ] || printf 'elliptics-registry-node@%s.service loaded active running A node\n' 1 2
echo "$*" >> /restarted
unit=/usr/lib/systemd/system/$2
case "$1 $3" in
"reload ")
	set -a
	for file in $(sed -n 's/^EnvironmentFile=-//p' $unit); do [ ! -e $file ] || . $file; done
	exec sh -ec "$(sed -n 's/^ExecReload=\(.*check-config\)/\1/p' $unit)" ;;
"show Listen") echo "Listen=$(cat /socket) (Stream)" ;;
"is-active "*.socket) exec test -e /socket ;;
"is-active "*) exec test ! -e "/failed-$3" ;;
"try-restart ") [ ! -e "/broken-$2" ] || { touch "/failed-$2"; exit 1; } ;;
esac
case "$*" in *is-enabled*.socket | *is-enabled*-scan.service | *is-enabled*-scrub.timer | *is-enabled*-backup.timer | *is-enabled*-probe.timer) exit 1 ;; esac
END
chmod +x /usr/local/bin/systemctl`)
	h.run(install...)
	require.Equal(t, []string{"elliptics-registry.service", "elliptics-registry-node@1.service", "elliptics-registry-node@2.service", "elliptics-registry-scan.service"},
		strings.Fields(h.run("sed", "-n", "s/^try-restart //p", "/restarted")))
	require.Equal(t, "750\n", h.run("stat", "-c", "%a", "/var/backups/elliptics-registry"))

	// An upgrade fails, and restarts nothing, if the new version refuses the configuration.
	h.run("sh", "-ec", `rm /restarted; echo 'policy: {immutable: [{name: a, repositories: [a], tags: [b], except: }]}' >> /etc/elliptics-registry/config.yml`)
	failInstall := func() string { return h.run(append([]string{"sh", "-c", `! "$@" 2>&1`, "sh"}, install...)...) }
	require.Contains(t, failInstall(), "except: has no value")
	require.NotContains(t, h.run("cat", "/restarted"), "try-restart")
	h.run("sed", "-i", "$d", "/etc/elliptics-registry/config.yml")
	h.run(install...)

	// The address of an active socket unit counts instead of http.addr.
	h.run("sh", "-ec", `rm /restarted; echo '[::]:5000' > /socket`)
	require.Contains(t, failInstall(), "listens only on loopback, not on [::]:5000")
	require.NotContains(t, h.run("cat", "/restarted"), "try-restart")
	h.run("test", "!", "-e", "/run/elliptics-registry-socket.env")
	h.run("sh", "-ec", "echo REGISTRY_AUTH=none > /etc/default/elliptics-registry")
	h.run(install...)
	h.run("rm", "/etc/default/elliptics-registry")
	for _, address := range []string{"127.0.0.1:5000", "[::1]:5000", "/run/registry.sock"} {
		h.run("sh", "-ec", `echo "$0" > /socket`, address)
		h.run(install...)
	}

	// An upgrade names a service that its restart has stopped, but none that was stopped before.
	h.run("touch", "/broken-elliptics-registry.service", "/failed-elliptics-registry-scan.service")
	said := h.run(append([]string{"sh", "-c", `"$@" 2>&1`, "sh"}, install...)...)
	require.Contains(t, said, "elliptics-registry.service is not running after its restart")
	require.Equal(t, 1, strings.Count(said, "is not running"), said)
	h.run("sh", "-ec", "rm /socket /broken-* /failed-*")

	// A reinstallation enables the units that were enabled, and starts them unless policy-rc.d
	// forbids it.
	reinstall := func(action string) []string {
		h.run("dpkg", "--remove", "elliptics-registry")
		h.run("rm", "/restarted")
		h.run(install...)
		return strings.Fields(h.run("sed", "-n", "s/^"+action+" //p", "/restarted"))
	}
	enabled := []string{"elliptics-registry.service", "elliptics-registry-fsck.timer"}
	require.Equal(t, enabled, reinstall("start"))
	h.run("sh", "-ec", `printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d`)
	require.Equal(t, enabled, reinstall("enable"))
	require.NotContains(t, h.run("cat", "/restarted"), "start ")
	h.run("rm", "-r", "/run/systemd", "/usr/local/bin/systemctl")
	require.Contains(t, h.run("cat", "/etc/elliptics-registry/config.yml"), "# mine")
	cmd, addr = h.serveUnit(newManager(t))
	must(t, nil, "crane", "manifest", addr+"/app:1")
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, cmd.Wait())

	// The service refuses to start if its data disk is missing.
	h.run("sh", "-ec", "mkdir /disk; mv /var/lib/elliptics-registry/* /disk")
	words := append(h.as("elliptics-registry"), h.execStart("elliptics-registry.service")...)
	_, err := command(t, nil, words[0], words[1:]...)
	require.ErrorContains(t, err, "/var/lib/elliptics-registry held a store before, but is now empty: mount its disk")
	h.run("sh", "-c", "mv /disk/* /var/lib/elliptics-registry")

	// A purge also removes the files of "init".
	h.run("sh", "-ec", "rm /etc/elliptics-registry/config.yml; elliptics-registry init registry.example.com --tls self-signed")
	h.run("dpkg", "--remove", "elliptics-registry")
	h.run("dpkg", "--purge", "elliptics-registry")
	h.run("sh", "-c", "! test -e /etc/elliptics-registry && ! test -e /etc/default/elliptics-registry-scan && test -e /var/lib/elliptics-registry/LOCK")

	// It keeps a key that the administrator has put in their place.
	h.run(install...)
	h.run("sh", "-ec", `
rm /etc/elliptics-registry/config.yml
elliptics-registry init registry.example.com --tls self-signed
touch -d tomorrow /etc/elliptics-registry/key.pem
dpkg --purge elliptics-registry
rm /etc/elliptics-registry/key.pem
rm -r /etc/elliptics-registry`)

	// Earlier packages had the configuration as a conffile.
	h.run("sh", "-ec", `
mkdir -p /earlier/DEBIAN /earlier/etc/elliptics-registry
printf 'Package: elliptics-registry\nVersion: 0\nArchitecture: all\nMaintainer: nobody\nDescription: earlier\n' > /earlier/DEBIAN/control
echo /etc/elliptics-registry/config.yml > /earlier/DEBIAN/conffiles
echo 'version: 0.1' > /earlier/etc/elliptics-registry/config.yml
dpkg-deb --build /earlier /earlier.deb
dpkg -i /earlier.deb
echo '# mine' >> /etc/elliptics-registry/config.yml`)
	h.run(install...)
	require.Equal(t, "version: 0.1\n# mine\n", h.run("cat", "/etc/elliptics-registry/config.yml"))
	h.run("dpkg", "--purge", "elliptics-registry")
	h.run("sh", "-c", "! test -e /etc/elliptics-registry")
}

func TestDebianPackagePassesLintian(t *testing.T) {
	t.Parallel()
	deb := distFile(t, "*_"+runtime.GOARCH+".deb")
	// It renders every man page, which takes minutes beside the other tests.
	out, err := commandWithin(t, 5*commandTimeout, nil, "lintian", "--allow-root", "--fail-on", "error", deb)
	require.NoError(t, err, out)
}

// rpmArch maps Go's architecture names to RPM's.
var rpmArch = map[string]string{"amd64": "x86_64", "arm64": "aarch64"}

// The RPM package has the same contents as the Debian package, and rpm can install it.
func TestRPMPackage(t *testing.T) {
	t.Parallel()
	pkg := distFile(t, "*."+rpmArch[runtime.GOARCH]+".rpm")
	h := newHost(t)
	copyInto(t, h, pkg, "/package.rpm")
	h.run("rpm", "--nosignature", "-K", "/package.rpm")
	h.run("rpm", "--nodeps", "-i", "/package.rpm")
	require.Contains(t, h.run("rpm", "-qc", "elliptics-registry"), "/etc/elliptics-registry/config.yml")
	require.Contains(t, h.run("cat", "/etc/logrotate.d/elliptics-registry"), "/var/log/elliptics-registry/audit.log")
	cmd, addr := h.serveUnit(newManager(t))
	registrytest.New(t, "http://"+addr).Expect(http.StatusOK, http.MethodGet, "/v2/", nil)
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, cmd.Wait())
	h.run("rpm", "--nodeps", "-e", "elliptics-registry")
	h.run("sh", "-c", "! test -e /usr/bin/elliptics-registry && test -e /var/lib/elliptics-registry/LOCK")
}

// copyInto copies a file of this machine to a place on the host.
func copyInto(t *testing.T, h *host, from, to string) {
	t.Helper()
	f, err := os.Open(from)
	require.NoError(t, err)
	defer f.Close()
	words := append(append([]string{}, h.in...), "sh", "-c", `cat > "$0"`, to)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Stdin = f
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
}
