//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// runbook executes the commands of docs/recipes/cluster-changes.md. Each host is a directory and a
// pair of loopback ports, and systemctl stops and restarts the registry that the host ran last.
type runbook struct {
	t      *testing.T
	secret []byte
	hosts  map[string]*runbookHost
	// timeout is how long the cluster may take to reach an expected state.
	timeout time.Duration

	mu     sync.Mutex
	images map[string]string // the digest of each pushed tag
}

type runbookHost struct {
	dir, listen, peerAddress string
	program                  string   // the installed version
	serve                    []string // the arguments of the registry
	*process                          // nil while the registry is stopped
}

func newRunbook(t *testing.T) *runbook {
	t.Parallel()
	secret := []byte(must(t, nil, "elliptics-registry", "cluster", "secret"))
	return &runbook{t: t, secret: secret, hosts: map[string]*runbookHost{}, timeout: 3 * time.Minute, images: map[string]string{}}
}

func (r *runbook) host(name string) *runbookHost {
	if r.hosts[name] == nil {
		h := &runbookHost{dir: r.t.TempDir(), listen: "127.0.0.1:" + freePort(r.t), peerAddress: "127.0.0.1:" + freePort(r.t), program: "elliptics-registry"}
		require.NoError(r.t, os.WriteFile(filepath.Join(h.dir, "cluster.secret"), r.secret, 0o600))
		require.NoError(r.t, os.Mkdir(filepath.Join(h.dir, "larger-disk"), 0o700))
		r.hosts[name] = h
	}
	return r.hosts[name]
}

var (
	runbookLine     = regexp.MustCompile(`(?m)^(\w+)\$ (.*)$`)
	runbookHostName = regexp.MustCompile(`\b(reg|new)\d\b`)
)

// follow executes all commands in one section of docs/recipes/cluster-changes.md.
func (r *runbook) follow(heading string) {
	r.t.Helper()
	_, section, _ := strings.Cut(filetest.Read(r.t, "../docs/recipes/cluster-changes.md"), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	lines := runbookLine.FindAllStringSubmatch(section, -1)
	require.NotEmpty(r.t, lines, "the page has commands under %q", heading)
	for _, line := range lines {
		r.run(line[1], line[2])
	}
}

// run executes a command on a host, and returns its output.
func (r *runbook) run(host, line string) string {
	r.t.Helper()
	h := r.host(host)
	args := strings.Fields(runbookHostName.ReplaceAllStringFunc(line, func(name string) string { return r.host(name).peerAddress }))
	switch {
	case args[0] == "systemctl":
		r.stop(host)
		if args[1] == "restart" {
			r.startRegistry(h)
		}
		return ""
	case args[0] == "apt": // The test has chosen the new program, and a package restarts its service.
		return r.run(host, "systemctl restart elliptics-registry")
	case args[1] == "serve":
		r.stop(host)
		h.serve = args[1:]
		r.startRegistry(h)
		return ""
	case h.process != nil && h.addr == "": // a person would not type the next command before the registry is up
		require.NoError(r.t, h.await())
	}
	if i := slices.Index(h.serve, "--data"); i >= 0 && args[0] == "elliptics-registry" {
		args = append(args, h.serve[i:i+2]...)
	}
	cmd := exec.CommandContext(r.t.Context(), program(r.t, args[0]), args[1:]...)
	cmd.Dir = h.dir
	out, err := cmd.CombinedOutput()
	require.NoError(r.t, err, "%s$ %s\n%s", host, line, out)
	return string(out)
}

func (r *runbook) startRegistry(h *runbookHost) {
	cmd := exec.Command(program(r.t, h.program), slices.Concat(h.serve, []string{"--listen", h.listen})...)
	cmd.Dir, cmd.Env = h.dir, os.Environ()
	if slices.Contains(h.serve, "--cluster") {
		cmd.Env = append(cmd.Env, "REGISTRY_STORAGE_ELLIPTICS_CLUSTERLISTEN="+h.peerAddress)
	}
	h.process = begin(r.t, registryLine, cmd)
}

func (r *runbook) stop(hosts ...string) {
	for _, name := range hosts {
		if h := r.host(name); h.process != nil {
			h.stop()
			h.process = nil
		}
	}
}

var threeHosts = []string{"reg1", "reg2", "reg3"}

// form starts a cluster of three, and pushes an image.
func (r *runbook) form() {
	for _, host := range threeHosts {
		r.run(host, "elliptics-registry serve --cluster reg1,reg2,reg3 --secret cluster.secret")
	}
	require.Contains(r.t, r.run("reg1", "elliptics-registry cluster status --wait-to-stop reg1"), "It is safe to stop")
	require.NoError(r.t, r.push("reg1", "first"))
}

// awaitAction waits until a host's cluster status lists the given number of machines and recommends
// the given action.
func (r *runbook) awaitAction(host, action string, machines int) {
	r.t.Helper()
	for deadline := time.Now().Add(r.timeout); ; time.Sleep(300 * time.Millisecond) {
		out := r.run(host, "elliptics-registry cluster status --json")
		var s struct {
			Machines []struct{}
			Next     struct{ Action string }
		}
		require.NoError(r.t, json.Unmarshal([]byte(out), &s))
		if s.Next.Action == action && len(s.Machines) == machines {
			return
		}
		require.True(r.t, time.Now().Before(deadline), "%s does not advise %q: %s", host, action, out)
	}
}

// push pushes an image whose layer is large enough to be stored in a chunk. It is safe for
// concurrent use.
func (r *runbook) push(host, tag string) error {
	layer := registrytest.Layer(strings.Repeat(tag+"\n", 100_000/len(tag)))
	if err := registrytest.New(r.t, "http://"+r.hosts[host].listen).TryPush("app", registrytest.ImageFor("amd64", layer), tag); err != nil {
		return fmt.Errorf("pushing %s through %s: %w", tag, host, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.images[tag] = layer.Digest.String()
	return nil
}

// requireHealthy waits until the hosts are a healthy cluster, and pulls every pushed image through
// each of them.
func (r *runbook) requireHealthy(hosts ...string) {
	r.t.Helper()
	for _, host := range hosts {
		r.awaitAction(host, "none", len(hosts))
		for tag, layer := range r.images {
			response := r.host(host).api(r.t).Do(http.MethodGet, "/v2/app/manifests/"+tag, nil)
			require.Equal(r.t, http.StatusOK, response.StatusCode, "%s through %s: %s", tag, host, response.Text())
			require.Contains(r.t, response.Text(), layer)
			got, _, err := pullBlob(r.host(host).process, "app", layer)
			require.NoError(r.t, err)
			require.Equal(r.t, layer, got)
		}
	}
}

// underLoad pushes continuously while f runs. Like a load balancer, the client tries the hosts in
// turn, and one of the hosts must accept each image.
func (r *runbook) underLoad(hosts []string, f func()) {
	done := make(chan struct{})
	var client sync.WaitGroup
	defer client.Wait()
	defer close(done)
	prefix := fmt.Sprint("load", len(r.images))
	client.Go(func() {
		for i := 0; ; i++ {
			var err error
			for attempt := range 2 * len(hosts) {
				if err = r.push(hosts[(i+attempt)%len(hosts)], fmt.Sprint(prefix, "-", i)); err == nil {
					break
				}
			}
			if err != nil {
				r.t.Errorf("no machine accepts a push: %v", err)
			}
			select {
			case <-done:
				return
			case <-time.After(100 * time.Millisecond):
			}
		}
	})
	f()
}

func TestRunbookGrow(t *testing.T) {
	r := newRunbook(t)
	r.run("reg1", "elliptics-registry serve")
	require.NoError(t, r.host("reg1").await())
	require.NoError(t, r.push("reg1", "standalone"))
	r.follow("Grow from one machine")
	r.requireHealthy(threeHosts...)
}

func TestRunbookAddAndRemove(t *testing.T) {
	r := newRunbook(t)
	r.form()
	r.follow("Add, replace, or remove a machine")
	r.run("reg1", "elliptics-registry cluster remove --cancel reg3")
	r.requireHealthy("reg1", "reg2", "reg3", "reg4")
}

func TestRunbookMigrate(t *testing.T) {
	r := newRunbook(t)
	r.form()
	fresh := []string{"reg4", "reg5", "reg6"}
	r.follow("Migrate to new machines")
	r.awaitAction("reg4", "none", len(fresh))
	r.stop(threeHosts...)
	r.requireHealthy(fresh...)
}

func TestRunbookLargerDiskAndNewNames(t *testing.T) {
	r := newRunbook(t)
	r.form()
	r.underLoad(threeHosts, func() { r.follow("Move to a larger disk") })
	r.requireHealthy(threeHosts...)

	r.stop(threeHosts...)
	for i, data := range []string{"registry-data", "larger-disk/registry-data", "registry-data"} {
		require.NoError(t, os.Rename(filepath.Join(r.host(threeHosts[i]).dir, data), filepath.Join(r.host(fmt.Sprint("new", i+1)).dir, "registry-data")))
	}
	r.follow("Change names or addresses")
	r.requireHealthy("new1", "new2", "new3")
}

func TestRejoinStoppedMachine(t *testing.T) {
	r := newRunbook(t)
	r.form()
	r.requireHealthy(threeHosts...)
	r.stop("reg2")
	require.Contains(t, r.run("reg2", "elliptics-registry cluster rejoin --export saved"), "will rejoin")
	require.FileExists(t, filepath.Join(r.host("reg2").dir, "saved", "app", "index.json"))
	r.run("reg2", "systemctl restart elliptics-registry")
	r.requireHealthy(threeHosts...)
}

// Two of three machines are restored from backups. They continue without an image that was pushed
// after the backups, and that only the third machine has. That image can be exported from the third
// machine and imported again.
func TestRunbookRestore(t *testing.T) {
	r := newRunbook(t)
	r.form()
	restored := threeHosts[1:]
	for _, host := range restored {
		r.run(host, "elliptics-registry cluster status --wait-to-stop "+host)
		r.stop(host)
		r.run(host, "cp -a registry-data snapshot")
		r.run(host, "systemctl restart elliptics-registry")
	}
	r.requireHealthy(threeHosts...)
	require.NoError(t, r.push("reg1", "after-the-snapshots"))
	r.stop("reg2", "reg3", "reg1")
	for _, host := range restored {
		r.run(host, "rm -r registry-data")
		r.run(host, "mv snapshot registry-data")
		r.run(host, "systemctl restart elliptics-registry")
	}
	r.awaitAction("reg2", "start", 3)
	require.Eventually(t, func() bool { return r.push("reg2", "after-the-restore") == nil }, startTimeout, 100*time.Millisecond)
	r.run("reg1", "systemctl restart elliptics-registry")
	r.awaitAction("reg2", "rejoin", 3)
	r.follow("Restore from disk snapshots")
	r.requireHealthy(threeHosts...)
}

// A cluster of the previous release is upgraded one member at a time, while a client pushes. One
// member then returns to the previous release, and is upgraded again.
func TestRunbookUpgrade(t *testing.T) {
	const current = "elliptics-registry"
	r := newRunbook(t)
	install := func(version string, hosts ...string) {
		for _, host := range hosts {
			r.host(host).program = version
		}
	}
	install(previous, threeHosts...)
	r.form()
	install(current, threeHosts...)
	r.underLoad(threeHosts, func() {
		r.follow("Upgrade")
		r.run("reg3", "elliptics-registry cluster status --wait-to-stop reg1")
	})
	r.requireHealthy(threeHosts...)

	for _, version := range []string{previous, current} {
		install(version, "reg2")
		r.underLoad(threeHosts, func() {
			r.run("reg2", "elliptics-registry cluster status --wait-to-stop reg2")
			r.run("reg2", "systemctl restart elliptics-registry")
			r.run("reg2", "elliptics-registry cluster status --wait-to-stop reg1")
		})
		// Without reg1, every write needs both versions if they differ.
		r.stop("reg1")
		for _, host := range []string{"reg2", "reg3"} {
			tag := fmt.Sprint("pair", len(r.images))
			require.Eventually(t, func() bool { return r.push(host, tag) == nil }, startTimeout, 100*time.Millisecond)
		}
		r.run("reg1", "systemctl restart elliptics-registry")
		r.requireHealthy(threeHosts...)
	}
}
