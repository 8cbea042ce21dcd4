package server_test

import (
	"os"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestProblemsOfACluster(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := configFile{}.startCluster(t, 3)
	for _, m := range c.machines {
		m.status().RequireHealthy(t)
	}
	status := c.machines[0].status()
	require.ElementsMatch(t, []problem.Machine{{Name: c.names[0], Version: "1.0"}, {Name: c.names[1], Version: "1.0"}, {Name: c.names[2], Version: "1.0"}}, status.Status(t).Machines)
	requireSoon(t, func() bool { return c.machines[0].Storage().Cluster.Status(t.Context()).MayFail == 1 }, "all machines become voters")

	c.machines[2].stop()
	status.Rehearse(t, "cluster-machine-down", func(p problem.Problem) {
		require.Contains(t, p.Remedy, c.names[2])
		c.settings[2].Version = "1.1"
		c.machines[2] = run(t, c.settings[2])
	})
	status.Rehearse(t, "cluster-versions-differ", func(problem.Problem) {
		c.machines[2].stop()
		c.settings[2].Version = "1.0"
		c.machines[2] = run(t, c.settings[2])
	})

	c.machines[1].stop()
	c.machines[2].stop()
	status.Rehearse(t, "cluster-no-quorum", func(problem.Problem) {
		var all sync.WaitGroup
		all.Go(func() { c.machines[1] = run(t, c.settings[1]) })
		all.Go(func() { c.machines[2] = run(t, c.settings[2]) })
		all.Wait()
	})
	status.AwaitHealthy(t)
}

func TestReplacedClusterSecretIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := configFile{}.startCluster(t, 3)
	file, status := c.settings[0].Storage.Secret, c.machines[0].status()
	old := filetest.Read(t, file)
	next := peers.NewSecret()
	filetest.Write(t, file, old+"\n"+next)
	status.RequireHealthy(t) // This is the first step of a rotation.

	filetest.Write(t, file, next)
	status.Rehearse(t, "cluster-secret-replaced", func(problem.Problem) {
		for _, m := range c.machines {
			require.NoError(t, m.Reload())
		}
	})
	status.AwaitHealthy(t)
}

// The configuration files are equal throughout this test. Only the loaded keys differ.
func TestMachineWithAnOldKeyIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	key := signaturetest.NewSigner(t).KeyFile
	c := configFile{more: "signatures: [{file: " + key + "}]"}.startCluster(t, 3)
	status := c.machines[0].status()
	require.NoError(t, os.Remove(key))
	require.Error(t, c.machines[1].Reload())
	require.Equal(t, c.names[1:2], status.Await(t, "config-reload-failed").Machines, "one machine reports the problems of the others")

	require.NoError(t, os.Rename(signaturetest.NewSigner(t).KeyFile, key))
	require.NoError(t, c.machines[1].Reload())
	require.NoError(t, c.machines[2].Reload())
	status.Rehearse(t, "cluster-settings-differ", func(p problem.Problem) {
		require.Contains(t, p.Cause, "signatures (as loaded)")
		require.Contains(t, p.Remedy, c.names[0])
		require.NoError(t, c.machines[0].Reload())
	})
	status.AwaitHealthy(t)
}

func TestUnfinishedRemovalIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := configFile{}.startCluster(t, 3, server.WithoutGracePeriods)
	status := c.machines[0].status()
	status.AwaitHealthy(t)
	require.NoError(t, cluster.Control{Dir: c.settings[0].Storage.Embedded}.Remove(t.Context(), c.names[2]))
	// The remedy is to wait, either for the removal or for a machine that compares its data first.
	status.Rehearse(t, "cluster-degraded", func(p problem.Problem) { require.Contains(t, p.Remedy, "Wait ") })
	requireSoon(t, func() bool { return len(status.Status(t).Machines) == 2 }, "the machine is removed")
}
