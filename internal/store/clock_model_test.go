//go:build full

package store_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// clockModel has processes whose clocks jump ahead and are corrected. They take turns to set and
// delete records and list entries.
type clockModel struct {
	groups    *kvtest.Mem
	now       time.Time
	ahead     [2]time.Duration
	processes [2]*store.Records
	// The last acknowledged write of each name.
	records, entries map[string]modelWrite
}

type modelWrite struct {
	value string // "" for a tombstone
	at    time.Time
}

const modelList = "list"

// An acknowledged write takes effect, and has the time of its process. A write is refused only if
// it would have to supersede one from the future. A repair changes no value, and ends the refusals
// even for processes that keep running.
func TestModelOfWrongClocks(t *testing.T) {
	ctx := t.Context()
	if !seedtest.IsDefault() {
		require.NoError(t, flag.Set("rapid.seed", fmt.Sprint(seedtest.First(0))))
		require.NoError(t, flag.Set("rapid.checks", fmt.Sprint(seedtest.Count(100))))
	}
	rapid.Check(t, func(t *rapid.T) {
		m := &clockModel{groups: kvtest.NewMem(1), now: time.Unix(1_800_000_000, 0), records: map[string]modelWrite{}, entries: map[string]modelWrite{}}
		m.restart(t, 0)
		m.restart(t, 1)
		process := rapid.IntRange(0, 1)
		skew := rapid.SampledFrom([]time.Duration{0, 5 * time.Minute, 8 * time.Hour, 365 * 24 * time.Hour})
		t.Repeat(map[string]func(*rapid.T){
			"set clock": func(t *rapid.T) { m.ahead[process.Draw(t, "process")] = skew.Draw(t, "ahead") },
			"restart":   func(t *rapid.T) { m.restart(t, process.Draw(t, "process")) },
			"record":    func(t *rapid.T) { m.write(ctx, t, process.Draw(t, "process"), m.records, writeModelRecord) },
			"entry":     func(t *rapid.T) { m.write(ctx, t, process.Draw(t, "process"), m.entries, writeModelEntry) },
			"repair":    func(t *rapid.T) { m.repair(ctx, t) },
			"":          func(t *rapid.T) { m.check(ctx, t, m.processes[process.Draw(t, "reader")]) },
		})
	})
}

func (m *clockModel) restart(t *rapid.T, p int) {
	s, err := store.New(m.groups, store.Options{Now: func() time.Time { return m.now.Add(m.ahead[p]) }})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	m.processes[p] = s
}

type modelWriter func(ctx context.Context, s *store.Records, name, value string) (format.Timestamp, error)

func (m *clockModel) write(ctx context.Context, t *rapid.T, p int, acknowledged map[string]modelWrite, write modelWriter) {
	m.now = m.now.Add(time.Second)
	name := fmt.Sprint("name:", rapid.IntRange(1, 2).Draw(t, "name"))
	value := rapid.SampledFrom([]string{"", "x", "y"}).Draw(t, "value")
	wall := m.now.Add(m.ahead[p])
	last := acknowledged[name]
	ts, err := write(ctx, m.processes[p], name, value)
	require.WithinRange(t, ts.Time(), wall, wall.Add(format.MaxAhead))
	if errors.Is(err, quorum.ErrClock) {
		require.Greater(t, last.at.Sub(wall), format.MaxAhead, "a needless refusal")
		return
	}
	require.NoError(t, err)
	last.value = value
	if ts.Time().After(last.at) {
		last.at = ts.Time()
	}
	acknowledged[name] = last
}

func writeModelRecord(ctx context.Context, s *store.Records, name, value string) (format.Timestamp, error) {
	if _, err := s.Read(ctx, name); err != nil {
		return 0, err
	}
	rec := &format.Record{State: format.StateLive, Timestamp: s.Now(), Name: name, Inline: []byte(value)}
	if value == "" {
		rec.State = format.StateTombstone
	}
	return rec.Timestamp, s.Write(ctx, rec)
}

func writeModelEntry(ctx context.Context, s *store.Records, name, value string) (format.Timestamp, error) {
	if _, err := s.List(ctx, modelList); err != nil {
		return 0, err
	}
	e := format.Drop(name, s.Now())
	if value != "" {
		e.Type = format.ListAdd
		e.Value = []byte(value)
	}
	return e.Timestamp, s.Append(ctx, modelList, e)
}

func (m *clockModel) repair(ctx context.Context, t *rapid.T) {
	tool, err := store.New(m.groups, store.Options{Now: func() time.Time { return m.now }})
	require.NoError(t, err)
	defer func() { require.NoError(t, tool.Close()) }()
	checker := check.NewChecker(tool, check.Options{Repair: true})
	all, err := checker.Slice(ctx, 0, 1)
	require.NoError(t, err)
	each := func(f func(context.Context, *check.Copies) ([]check.Finding, error)) {
		for _, copies := range all {
			_, err := f(ctx, copies)
			require.NoError(t, err)
		}
	}
	rewriter := checker.NewRewriter(nil)
	each(rewriter.Collect)
	isNeeded, err := rewriter.Seal(ctx)
	require.NoError(t, err)
	if isNeeded {
		each(rewriter.Rewrite)
		require.NoError(t, rewriter.Finish(ctx))
	}
	for _, acknowledged := range []map[string]modelWrite{m.records, m.entries} {
		for name, w := range acknowledged {
			acknowledged[name] = modelWrite{w.value, m.now}
		}
	}
}

func (m *clockModel) check(ctx context.Context, t *rapid.T, reader *store.Records) {
	for name, w := range m.records {
		value, err := reader.Load(ctx, name)
		require.NoError(t, err)
		require.Equal(t, w.value, string(value), "record %s", name)
	}
	list, err := reader.List(ctx, modelList)
	require.NoError(t, err)
	for name, w := range m.entries {
		e, _ := list.Get(name)
		require.Equal(t, w.value, string(e.Value), "entry %s", name)
	}
}
