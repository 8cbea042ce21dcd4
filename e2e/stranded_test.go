//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// An old registry cannot reach one node of a group, and keeps diverting writes after the group was
// declared balanced. After the upgrade, the records move by themselves, and the commands of the
// upgrade notes bring back every push.
func TestUpgradeFindsStrandedPushes(t *testing.T) {
	t.Parallel()
	var remotes []string
	for _, id := range []wire.ID{{0x60}, {0x48}} { // The second node owns about a tenth of the keys.
		dir := t.TempDir()
		require.NoError(t, os.Mkdir(filepath.Join(dir, "group-1"), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "group-1", "ids"), id[:], 0o600))
		remotes = append(remotes, runNode(t, "--listen", "127.0.0.1:0", "--sync", "none", "--data", dir).addr)
	}
	serveOld := func(config string) *process {
		return startProgram(t, lastThatStrands, nil, registryLine, "serve", "--config", config, "--listen", "127.0.0.1:0")
	}
	config := writeConfig(t, "nodes: ["+strings.Join(remotes, ", ")+"], groups: [1], waittimeout: 30s, checktimeout: 100ms")
	must(t, nil, lastThatStrands, "merge", "--config", config)
	old := serveOld(config)
	old.api(t).Push("first", registrytest.Image("first"), "v1")
	old.stop()

	pushed := make(map[string]registrytest.Manifest)
	attempts := 0
	push := func(p *process, n int, deadline time.Time) {
		for i := 0; i < n && time.Now().Before(deadline); i++ {
			attempts++
			name := fmt.Sprint("app", attempts)
			image := registrytest.Image(strings.Repeat(name, 20_000))
			if p.api(t).TryPush(name, image, "v1") == nil {
				pushed[name] = image
			}
		}
	}
	hidden := func(p *process) (names []string) {
		for name, image := range pushed {
			tags, err := p.api(t).Try(http.MethodGet, "/v2/"+name+"/tags/list", nil)
			if err != nil || !strings.Contains(tags.Text(), `"v1"`) || p.api(t).TryPull(name, "v1", image) != nil {
				names = append(names, name)
			}
		}
		return names
	}
	var stranded []string
	for round := 0; len(stranded) == 0; round++ {
		require.Less(t, round, 20, "the old program strands no push")
		isolated := serveOld(writeConfig(t, "nodes: ["+remotes[0]+"], groups: [1], waittimeout: 30s"))
		// After 30 seconds, the registry would reread the topology log, and notice the merge.
		deadline := time.Now().Add(20 * time.Second)
		push(isolated, 5, deadline)
		must(t, nil, lastThatStrands, "merge", "--config", config)
		push(isolated, 80, deadline)
		isolated.kill()
		old = serveOld(config)
		stranded = hidden(old)
		old.stop()
	}
	t.Logf("the old program hides %d of %d acknowledged pushes", len(stranded), len(pushed))

	upgraded := serve(t, "--config", config)
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, err := command(t, nil, "elliptics-registry", "merge", "--dry-run", "--config", config)
		assert.NoError(c, err)
	}, commandTimeout, 2*time.Second)
	// The old program has quarantined the layers that it could not read.
	must(t, nil, "elliptics-registry", "scrub", "--config", config)
	must(t, nil, "elliptics-registry", "fsck", "--repair", "--config", config)
	require.Empty(t, hidden(upgraded))
}
