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
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
)

// memberLines returns the lines of storage.elliptics for one member of a cluster.
func memberLines(dir, name string, names []string, secret string) string {
	return fmt.Sprintf("embedded: %s\ncluster: [%s]\nclusterlisten: %s\nsecret: %s\n", dir, strings.Join(names, ", "), name, secret)
}

// startTwo starts a cluster of two registries, the first with a debug server. The lines in more are
// added to both configuration files. It also returns their member names and data directories.
func startTwo(t *testing.T, debug string, more ...string) (machines []*running, names, dirs []string) {
	t.Helper()
	secret := filetest.Temp(t, "secret", peers.NewSecret())
	names, dirs = []string{porttest.Address(t), porttest.Address(t)}, []string{t.TempDir(), t.TempDir()}
	machines = make([]*running, len(names))
	var all sync.WaitGroup
	for i, name := range names {
		c := configFile{elliptics: memberLines(dirs[i], name, names, secret)}
		c.more = strings.Join(more, "\n")
		if i == 0 && debug != "" {
			c.http = "debug: {addr: " + debug + ", prometheus: {enabled: true}}"
		}
		settings := c.load(t)
		all.Go(func() { machines[i] = run(t, settings) })
	}
	all.Wait()
	return machines, names, dirs
}

// Two registries started with the same settings form a cluster. Health checks, metrics, and the web
// page report its problems.
func TestHealthOfACluster(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	debug := porttest.Address(t)
	machines, names, _ := startTwo(t, debug)
	requireReady(t, machines[0], debug, http.StatusOK, `{"status":"ok","groups_needed":1,"groups":[{"group":1,"state":"up"}]}`)
	page := func() string {
		return anonymous(t).Do("GET", machines[0].url+"/ui/cluster", nil, "Accept", "text/html").Text()
	}
	// It is random which of the two members becomes the voter.
	metrics := func() string {
		return anonymous(t).Do("GET", "http://"+debug+"/metrics", nil).Text()
	}
	// The members poll each other, so a member may be reported as up before it is reported as
	// complete.
	for _, line := range []string{"machines 2", "machines_up 2", "machines_complete 2", "votes 1", "may_fail 0"} {
		requireSoon(t, func() bool { return strings.Contains(metrics(), "\nelliptics_registry_cluster_"+line+"\n") }, "the metrics lack "+line)
	}
	for _, text := range []string{"2 of 2 machines", "The cluster survives the loss of"} {
		requireSoon(t, func() bool { return strings.Contains(page(), text) }, "the page lacks "+text)
	}

	machines[1].end(t)()
	requireSoon(t, func() bool { return strings.Contains(metrics(), "\nelliptics_registry_cluster_machines_up 1\n") }, "metrics do not follow")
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
	machines, names, dirs := startTwo(t, "")
	require.NoError(t, cluster.Control{Dir: dirs[0]}.Remove(t.Context(), names[1]))
	requireSoon(t, func() bool {
		resp := anonymous(t).Do("GET", machines[1].url+"/readyz", nil)
		return resp.StatusCode == http.StatusServiceUnavailable && strings.Contains(resp.Text(), "this machine is leaving its cluster")
	}, "the machine takes clients until it has left")
	anonymous(t).Expect(http.StatusOK, "GET", machines[1].url+"/v2/_catalog", nil)
}
