//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// Three static groups are migrated to a Raft cluster. After "scrub" has brought one node up to
// date, that node's data directory becomes the first member.
func TestGroupsBecomeACluster(t *testing.T) {
	t.Parallel()
	nodes, remotes, dirs := make([]*process, 3), make([]string, 3), make([]string, 3)
	for i := range nodes {
		dirs[i] = t.TempDir()
		nodes[i] = runNode(t, "--listen", "127.0.0.1:0", "--group", fmt.Sprint(i+1), "--data", dirs[i])
		remotes[i] = nodes[i].addr
	}
	config := writeConfig(t, "nodes: ["+strings.Join(remotes, ", ")+"], groups: [1, 2, 3], waittimeout: 30s, checktimeout: 1s")
	p := serve(t, "--config", config)
	nodes[1].kill()
	missed := mustPushBlob(t, p, "shop/app", content(1, 9<<20))
	nodes[1] = runNode(t, "--listen", strings.TrimSuffix(remotes[1], ":2"), "--group", "2", "--data", dirs[1])
	known := mustPushBlob(t, p, "shop/app", content(2, 100_000))
	p.stop()
	must(t, nil, "elliptics-registry", "scrub", "--config", config)
	for _, n := range nodes {
		n.stop()
	}

	secret := filetest.Temp(t, "secret", must(t, nil, "elliptics-registry", "cluster", "secret"))
	address := "127.0.0.1:" + freePort(t)
	formed := writeConfig(t, fmt.Sprintf("embedded: %s, groups: [2], cluster: [%q], clusterlisten: %[2]q, secret: %s", dirs[1], address, secret))
	p = serve(t, "--config", formed)
	requireBlob(t, p, "shop/app", missed, 9<<20)
	requireBlob(t, p, "shop/app", known, 100_000)
	mustPushBlob(t, p, "shop/app", content(3, 1<<20))
	require.Contains(t, must(t, nil, "elliptics-registry", "fsck", "--config", formed), "nothing found")
}
