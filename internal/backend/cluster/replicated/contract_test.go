package replicated_test

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestContract(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	t.Run("in the process", func(t *testing.T) { kvtest.Contract(t, newMachines(t, 3).store(2)) })
	t.Run("through the node", func(t *testing.T) { kvtest.Contract(t, newMachines(t, 3).awaitLeader().all[2].outside) })
}

func TestRevisionsShowChangesOfOtherMembers(t *testing.T) {
	t.Parallel()
	ms := newMachines(t, 3)
	for id := range uint64(3) {
		kvtest.CheckRevisions(t, ms.store(1+id), ms.store(1+(id+1)%3))
	}
}
