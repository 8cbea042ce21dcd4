package clitest

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// RequirePlan checks that a member can preview a rule for the tag shop/app:v1.
func RequirePlan(m *Member) {
	m.T.Helper()
	const rules = "policy: {immutable: [{name: a, repositories: [shop/app], tags: [v1]}], retention: [{name: b, repositories: ['**'], tags: ['*'], newest: 1}]}"
	file := filetest.Temp(m.T, "config.yml", rules)
	r := RunProgram(m.T, nil, "check-config", file, "--plan", m.Base).Expect(m.T, cli.StatusProblems)
	require.Contains(m.T, r.Out, "protects shop/app:v1")
}

var SiteBackends = []string{"embedded", "cluster", "groups"}

func UnusedAddresses(t *testing.T, n int) (addresses []string) {
	for range n {
		addresses = append(addresses, porttest.Address(t))
	}
	return addresses
}

// StartSite starts the registries of one site, with additional sections in their configuration.
func StartSite(t *testing.T, backend, sections string) []*Member {
	t.Helper()
	sections = "log: {accesslog: {disabled: true}}\n" + sections
	switch backend {
	case "cluster":
		return StartMembers(t, sections, ClusterKeys(t, 3)...)
	case "groups":
		nodes := NodesOf(ellipticstest.Start(t, 1, 2, 3)) + ", groups: [1, 2, 3]"
		return StartMembers(t, sections, nodes, nodes)
	}
	return StartMembers(t, sections, "embedded: DATA")
}

// PushTag pushes to shop/app, and requires a status.
func (m *Member) PushTag(tag string, status int) {
	m.API().Expect(status, "PUT", "/v2/shop/app/manifests/"+tag, registrytest.EmptyIndex(tag).Content, "Content-Type", OciIndex)
}

// AwaitFollowStatus waits until the output of follow status contains text.
func (m *Member) AwaitFollowStatus(text string) {
	m.T.Helper()
	var r Result
	for deadline := time.Now().Add(StoreTimeout); !strings.Contains(r.Out, text); time.Sleep(20 * time.Millisecond) {
		require.False(m.T, time.Now().After(deadline), "no %q in: %s%s", text, r.Out, r.ErrOut)
		r = Run(m.T, "follow", "status", "--config", m.Config)
	}
}

// Member is one process of a cluster on loopback addresses.
type Member struct {
	T                  *testing.T
	Data, Config, Base string
	Process            *exec.Cmd
}

// ClusterKeys returns the keys of storage.elliptics for each of the n members of a new cluster.
func ClusterKeys(t *testing.T, n int) (keys []string) {
	secret := filetest.Temp(t, "secret", peers.NewSecret())
	addresses := UnusedAddresses(t, n)
	for _, address := range addresses {
		keys = append(keys, fmt.Sprintf("embedded: DATA, secret: %q, clusterlisten: %q, cluster: %q", secret, address, strings.Join(addresses, ",")))
	}
	return keys
}

// StartMembers starts a process for each element of storage, and waits until all are ready. An
// element holds the keys of storage.elliptics, in which DATA stands for a new data directory.
func StartMembers(t *testing.T, sections string, storage ...string) (members []*Member) {
	t.Helper()
	const base = "version: 0.1\nhttp: {addr: %q}\nstorage: {delete: {enabled: true}, elliptics: {%s}}\n"
	for _, keys := range storage {
		dir, address := t.TempDir(), porttest.Address(t)
		m := &Member{T: t, Data: filepath.Join(dir, "data"), Config: filepath.Join(dir, "config.yml"), Base: "http://" + address}
		filetest.Write(t, m.Config, fmt.Sprintf(base, address, strings.Replace(keys, "DATA", m.Data, 1))+sections)
		m.Start()
		members = append(members, m)
	}
	for _, m := range members {
		m.Await("/readyz?quorum") // A member of a new cluster serves before it votes.
	}
	return members
}

// StartTestCluster starts n members, and pushes the image app:latest.
func StartTestCluster(t *testing.T, n int) (members []*Member, image digest.Digest) {
	t.Helper()
	members = StartMembers(t, "", ClusterKeys(t, n)...)
	return members, PushTestImage(t, members)
}

// PushTestImage pushes the image app:latest, and waits until every member serves it.
func PushTestImage(t *testing.T, members []*Member) digest.Digest {
	t.Helper()
	layer := registrytest.Layer(strings.Repeat("layer", 50_000))
	image := members[0].API().Push("app", registrytest.NewManifest(registrytest.Config("{}"), layer), "latest")
	for _, m := range members {
		m.Await("/v2/app/manifests/latest")
		m.Await("/v2/app/blobs/" + layer.Digest.String())
	}
	return image.Digest
}

func (m *Member) API() registrytest.Client { return registrytest.New(m.T, m.Base) }

func (m *Member) Start() {
	exe, err := os.Executable()
	require.NoError(m.T, err)
	m.Process = exec.Command(exe, "serve", "--config", m.Config)
	m.Process.Env = Environment(filepath.Dir(m.Config))
	require.NoError(m.T, m.Process.Start())
	m.T.Cleanup(m.Kill)
}

// Stop requires a clean shutdown.
func (m *Member) Stop() {
	require.NoError(m.T, m.Process.Process.Signal(os.Interrupt))
	require.NoError(m.T, m.Process.Wait())
}

func (m *Member) Kill() {
	_ = m.Process.Process.Kill() // It may have ended already.
	_ = m.Process.Wait()
}

// Await waits until a GET of a path succeeds.
func (m *Member) Await(path string) {
	m.T.Helper()
	require.Eventually(m.T, func() bool {
		return m.API().Status(http.MethodGet, path, "Accept", OciImage) == http.StatusOK
	}, StoreTimeout, 50*time.Millisecond, path)
}

// Get sends a GET request. It authenticates with the password, unless the password is empty.
func (m *Member) Get(path, password string) registrytest.Response {
	m.T.Helper()
	return m.API().As("anna", password).Do(http.MethodGet, path, nil, "Accept", OciImage)
}

// Restart kills the member, edits its configuration, and starts it again.
func (m *Member) Restart(edit func(string) string) {
	m.T.Helper()
	m.Kill()
	filetest.Write(m.T, m.Config, edit(filetest.Read(m.T, m.Config)))
	m.Start()
	m.Await("/startupz")
}

// Run runs a command with the member's configuration, and requires the given exit status.
func (m *Member) Run(status int, args ...string) Result {
	m.T.Helper()
	r := RunProgram(m.T, nil, append(args, "--config", m.Config)...)
	require.Equal(m.T, status, r.Status, "%v: %s%s", args, r.Out, r.ErrOut)
	return r
}

func (m *Member) Status() problemtest.Registry { return problemtest.Registry{URL: m.Base} }

// RequireHealthy runs the command status, and requires that it reports no problem.
func RequireHealthy(t *testing.T, args ...string) {
	t.Helper()
	r := RunProgram(t, nil, append([]string{"status"}, args...)...)
	if strings.Contains(r.Out, "storage-nearly-full") {
		t.Skip("the disk of this machine is nearly full")
	}
	require.Zero(t, r.Status, "%v: %s%s", args, r.Out, r.ErrOut)
	require.Regexp(t, `^No problems( in 3 machines)?\n(notice .*\n .*\n)*Version: \S+\n$`, r.Out)
}
