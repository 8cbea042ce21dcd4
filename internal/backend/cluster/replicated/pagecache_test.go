package replicated_test

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/disktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Both the background verification and a tool repair a member's disk from its page cache.
func TestMemberChecksItsDisk(t *testing.T) {
	longtest.Skip(t)
	disk := disktest.New(t)
	ms := newMachines(t, 1)
	ms.stop(1)
	m := ms.start(1, disk.Dir)
	ms.awaitLeader()
	var chunks []stored
	for seed := range byte(2) {
		v := stored{format.ChunkKey(format.ContentID{seed, 1}, 0), make([]byte, 10_000)}
		_, _ = rand.NewChaCha8([32]byte{seed}).Read(v.data)
		require.NoError(t, m.store.Write(t.Context(), 1, v.key, kv.Write{Data: [][]byte{v.data}, Flags: format.FlagsChunk, Timestamp: 5}))
		chunks = append(chunks, v)
	}
	require.NoError(t, m.store.VerifyAll(t.Context())) // This also syncs the chunks.
	for _, v := range chunks {
		disk.Decay(v.data[200:232])
	}

	id := m.store.ID(chunks[0].key)
	require.ErrorIs(t, m.outside.CheckDisk(t.Context(), 1, id), kv.ErrOnlyCached)
	require.NoError(t, m.outside.Rewrite(t.Context(), 1, id))
	require.NoError(t, m.outside.CheckDisk(t.Context(), 1, id))
	require.NoError(t, m.store.VerifyAll(t.Context()))

	ms.stop(1)
	disk.Remount()
	m = ms.start(1, disk.Dir)
	for _, v := range chunks {
		require.NoError(t, v.read(t.Context(), m.store))
	}
}
