package quorum_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// The test tries every way in which three full groups can hold up to two versions of a record, with
// each group down or wiped in turn. A read returns the newest version that a majority has, or fails
// if a group is down or wiped. It never returns a version that a later read could contradict.
func TestReadsOfFullGroups(t *testing.T) {
	for state := range 3 * 3 * 3 {
		versions := []int{state % 3, state / 3 % 3, state / 9} // 0 means that the group has no copy
		median := slices.Sorted(slices.Values(versions))[1]
		for fault := range uint32(7) {
			mem := kvtest.NewMem(1, 2, 3)
			markAllInSync(t, mem)
			gs := newGroups(t, mem)
			for i, v := range versions {
				if v > 0 {
					rec := &format.Record{Name: "tag:r:v1", State: format.StateLive, Timestamp: format.Timestamp(v), Inline: []byte(strconv.Itoa(v))}
					require.NoError(t, gs.WriteCopy(t.Context(), uint32(i+1), quorum.Copy{Record: rec}))
				}
			}
			mem.SetFaults(func(_ uint32, op, _ string) (before, after error) {
				if op == "write" {
					return wire.ErrNoSpace, nil
				}
				return nil, nil
			}, nil)
			switch {
			case fault > 3:
				mem.ReplaceDisk(fault - 3)
			case fault > 0:
				mem.SetDown(fault, true)
			}
			name := fmt.Sprintf("versions %v, fault %d", versions, fault)
			exporter, err := quorum.New(mem, quorum.Options{NoRepair: true})
			require.NoError(t, err)
			exported, err := exporter.ReadRecord(t.Context(), "tag:r:v1")
			require.NoError(t, err, name)
			exporter.Tasks.Close()
			rec, err := gs.ReadRecord(t.Context(), "tag:r:v1")
			if err != nil {
				require.NotZero(t, fault, "%s: %v", name, err)
				continue
			}
			got := 0
			if rec != nil {
				got = int(rec.Timestamp)
			}
			require.Equal(t, median, got, name)
			require.Equal(t, rec, exported, "%s: an export must have what the registry serves", name)
			if _, err := gs.ReadRecordEverywhere(t.Context(), "tag:r:v1"); fault == 0 && slices.Max(versions) > median {
				require.Error(t, err, "%s: callers that remove data must not miss the newest version", name)
			}
		}
	}
}
