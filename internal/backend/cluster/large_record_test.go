package cluster

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// When a list record is compacted, it is replaced in a single change, however large the record is.
// The test sends such a large record from a follower to the leader, from the leader to the
// followers, and in a snapshot to a new member.
func TestRecordLargerThan64MiB(t *testing.T) {
	longtest.Skip(t)
	if testing.Short() {
		t.Skip("it needs about 1 GiB of memory")
	}
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names[:2]...)
		writer, added := s.withRole(RoleLearner)[0], s.names[2]
		list := bytes.Repeat([]byte("0123456789abcdef"), 65<<20/16)
		require.NoError(t, s.at(writer).Store().Write(t.Context(), 1, "dir:large", kv.Write{Data: [][]byte{list}, Flags: format.FlagsList}))
		s.write(writer, 0)
		s.restart(added, s.names...)
		s.requireComplete(s.names...)
		for _, name := range s.names {
			const window = 1 << 20
			for at := uint64(0); at < uint64(len(list)); at += window {
				v, err := s.disk(name).Read(t.Context(), 1, "dir:large", at, window)
				require.NoError(t, err, name)
				require.True(t, bytes.Equal(list[at:at+window], v.Data), name)
				v.Release()
			}
		}
	})
}
