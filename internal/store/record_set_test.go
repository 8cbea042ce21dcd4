package store

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// watchedMem uses the timestamps of values as their revisions.
type watchedMem struct{ *kvtest.Mem }

func (m watchedMem) Revisions(_ context.Context, group uint32, keys []string) (revisions []uint64, _ error) {
	m.Lock()
	defer m.Unlock()
	for _, key := range keys {
		revisions = append(revisions, 1+uint64(m.Values[group][key].Timestamp))
	}
	return revisions, nil
}

func TestRecordSetReadsOnlyChanges(t *testing.T) {
	mem := kvtest.NewMem(1)
	names := []string{"token:a", "token:b", "token:missing"}
	for backend, wantReads := range map[kv.Store]int{watchedMem{mem}: 1, mem: len(names)} {
		s := newTestStore(t, backend, Options{})
		write := func(name, text string) {
			require.NoError(t, s.Write(t.Context(), &format.Record{State: format.StateLive, Timestamp: s.Now(), Name: name, Inline: []byte(text)}))
		}
		write("token:a", "old")
		write("token:b", "old")
		var set RecordSet
		_, err := set.Read(t.Context(), s, names)
		require.NoError(t, err)

		write("token:b", "new")
		before := mem.Calls
		records, err := set.Read(t.Context(), s, names)
		require.NoError(t, err)
		require.Equal(t, wantReads, mem.Calls-before)
		require.Equal(t, "old", string(records[0].Inline))
		require.Equal(t, "new", string(records[1].Inline))
		require.Nil(t, records[2])
	}
}
