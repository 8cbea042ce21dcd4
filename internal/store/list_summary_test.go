package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// observedSummary calls onPart before it applies a part of a log.
type observedSummary struct {
	*List
	onPart func(part []byte)
}

func (s observedSummary) Add(part []byte) (used int, last []byte, damaged bool) {
	s.onPart(part)
	return s.List.Add(part)
}

func (observedSummary) IsCurrent(*format.ListEntry) bool { return true }

func TestSummaryIsLoadedInWindows(t *testing.T) {
	const names = 1500
	var log []byte
	for i := range names {
		log = new(format.Add(fmt.Sprintf("%02000d", i), 1)).Append(log)
	}
	frame := len(log) / names
	for name, c := range map[string]struct {
		groups         []uint32
		log, rewritten []byte
		names          int
		damaged        bool
	}{
		"one group":           {groups: []uint32{1}, log: log, names: names},
		"three groups":        {groups: []uint32{1, 2, 3}, log: log, names: names},
		"rewritten meanwhile": {groups: []uint32{1}, log: log, rewritten: log[frame:], names: names - 1},
		"a window of damage":  {groups: []uint32{1}, log: slices.Concat(log[:frame], make([]byte, listWindow), log[frame:]), names: names, damaged: true},
	} {
		t.Run(name, func(t *testing.T) {
			mem := kvtest.NewMem(c.groups...)
			write := func(log []byte) {
				for _, g := range c.groups {
					require.NoError(t, mem.Write(t.Context(), g, "l", kv.Write{Data: [][]byte{log}}))
				}
			}
			write(c.log)
			var j *Journal
			onPart := func(part []byte) {
				require.True(t, len(part) <= listWindow || c.damaged)
				View(j, func(s observedSummary) {
					require.Contains(t, []int{0, c.names}, s.Len(), "a reader sees a part of the list")
				})
				if c.rewritten != nil {
					write(c.rewritten)
				}
			}
			s := newTestStore(t, mem, Options{})
			j = NewListSummaries(s, func(key string) ListSummary { return observedSummary{NewList(key), onPart} }).Get("l")
			j.compacting = true // Start no background job.
			require.NoError(t, j.Refresh(t.Context()))
			require.Equal(t, c.names, j.state.(observedSummary).Len())
			require.Equal(t, c.damaged, j.damaged)
		})
	}
}

// oversizedSummary claims to be too long for a compaction, and counts the examined entries.
type oversizedSummary struct {
	*List
	examined int
}

func (*oversizedSummary) Size() (names, bytes int) { return 1, maxCompacted + 1 }

func (s *oversizedSummary) IsCurrent(*format.ListEntry) bool {
	s.examined++
	return true
}

func TestOversizedListIsNotRereadForCompaction(t *testing.T) {
	mem := kvtest.NewMem(1)
	log := new(format.Add("name", 1)).Append(nil)
	require.NoError(t, mem.Write(t.Context(), 1, "l", kv.Write{Data: [][]byte{log}}))
	empty := func(key string) ListSummary { return &oversizedSummary{List: NewList(key)} }
	j := NewListSummaries(newTestStore(t, mem, Options{}), empty).Get("l")

	length, err := j.Compact(t.Context(), worthCompacting)
	require.NoError(t, err)
	require.EqualValues(t, len(log), length)
	require.Zero(t, j.state.(*oversizedSummary).examined)
}
