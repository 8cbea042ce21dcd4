package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// memberLines returns the lines of storage.elliptics for each member of a new cluster.
func memberLines(t *testing.T, count int) (lines []string) {
	secret := filetest.Temp(t, "secret", peers.NewSecret())
	var names []string
	for range count {
		names = append(names, porttest.Address(t))
	}
	for _, name := range names {
		lines = append(lines, fmt.Sprintf("embedded: %s\ncluster: [%s]\nclusterlisten: %s\nsecret: %s\n", t.TempDir(), strings.Join(names, ", "), name, secret))
	}
	return lines
}

// members are the registries of a cluster.
type members struct {
	machines []*running
	settings []*config.Settings
	names    []string
}

// startCluster is like start for a cluster of count registries, whose version is 1.0. It returns
// when all of them are ready.
func (c configFile) startCluster(t *testing.T, count int, prepare ...func(*server.Server)) *members {
	t.Helper()
	m := &members{machines: make([]*running, count)}
	var all sync.WaitGroup
	for i, lines := range memberLines(t, count) {
		c.elliptics = lines
		settings := c.load(t)
		settings.Version = "1.0"
		m.settings = append(m.settings, settings)
		m.names = append(m.names, settings.Storage.ClusterListen)
		all.Go(func() { m.machines[i] = run(t, settings, prepare...) })
	}
	all.Wait()
	for _, machine := range m.machines {
		awaitResponse(t, machine.url+"/readyz", http.StatusOK, "", "the cluster has not formed")
	}
	return m
}

// Two registries started with the same settings form a cluster. Health checks, metrics, and the web
// page report its problems.
func TestHealthOfACluster(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := configFile{metrics: true}.startCluster(t, 2)
	machines, names := c.machines, c.names
	machines[0].requireReady(http.StatusOK, `{"status":"ok","groups_needed":1,"groups":[{"group":1,"state":"up"}]}`)
	page := func() string {
		return anonymous(t).Do("GET", machines[0].url+"/ui/cluster", nil, "Accept", "text/html").Text()
	}
	// It is random which of the two members becomes the voter.
	// The members poll each other, so a member may be reported as up before it is reported as
	// complete.
	for _, line := range []string{"machines 2", "machines_up 2", "machines_complete 2", "votes 1", "may_fail 0"} {
		machines[0].awaitMetric("\nelliptics_registry_cluster_" + line + "\n")
	}
	for _, text := range []string{"2 of 2 machines", "The cluster survives the loss of"} {
		requireSoon(t, func() bool { return strings.Contains(page(), text) }, "the page lacks "+text)
	}

	machines[1].stop()
	machines[0].awaitMetric("\nelliptics_registry_cluster_machines_up 1\n")
	b := anonymous(t).Do("GET", machines[0].url+"/readyz", nil).Text()
	require.Contains(t, b, "machines of the cluster that are down or unreachable: 1 of 2")
	require.NotContains(t, b, names[1], "names are not public")
	require.Contains(t, page(), names[1])
}

// A machine that is leaving a cluster keeps serving its current clients, and tells load balancers
// not to send it new clients.
func TestLeavingACluster(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := configFile{}.startCluster(t, 2)
	require.NoError(t, cluster.Control{Dir: c.settings[0].Storage.Embedded}.Remove(t.Context(), c.names[1]))
	awaitResponse(t, c.machines[1].url+"/readyz", http.StatusServiceUnavailable, "this machine is leaving its cluster", "the machine takes clients until it has left")
	anonymous(t).Expect(http.StatusOK, "GET", c.machines[1].url+"/v2/_catalog", nil)
}
