package fsck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// openSoon is like openNodes, but its client discovers new nodes quickly.
func openSoon(t *testing.T, nodes []string, groups, namespace string) target {
	t.Helper()
	return openWith(t, map[string]any{
		"nodes": nodes, "groups": groups, "namespace": namespace, "checktimeout": "50ms", "waittimeout": "1m", "chunksize": "64KiB",
	})
}

func (t target) merge(tt *testing.T, opt Options) *MergeReport {
	tt.Helper()
	r, err := Merge(tt.Context(), t.storage, opt)
	require.NoError(tt, err)
	require.True(tt, r.Complete)
	return r
}

// connected waits until the client knows n nodes of a group.
func (t target) connected(tt *testing.T, group uint32, n int) {
	tt.Helper()
	require.Eventually(tt, func() bool { return len(t.storage.Client.Backends(group)) == n }, 20*time.Second, time.Millisecond)
}

// A group grows from one node to three, and shrinks again. Nothing is lost, and nothing is removed
// before all records have moved.
func TestMerge(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	c := ellipticstest.Start(t, 1, 1, 1)
	c.Stop(1)
	c.Stop(2)
	d := openSoon(t, c.Remotes(), "1", "MERGED")
	other := openSoon(t, c.Remotes(), "1", "OTHER")
	layers := make(map[string][]byte)
	push := func(d target, n int) {
		for i := range n {
			layer := bytes.Repeat([]byte(fmt.Sprint(len(layers), ",", i, ";")), 20_000)
			_, blob := pushImage(t, d, fmt.Sprint("repo", i), "1", layer)
			if d == other {
				continue
			}
			layers[blobData(blob)] = layer
		}
	}
	push(d, 4)
	push(other, 4)
	whole := func(state string) {
		t.Helper()
		for p, want := range layers {
			got, err := d.GetContent(t.Context(), p)
			require.NoError(t, err, state)
			require.True(t, bytes.Equal(want, got), state)
		}
		r, err := d.fsck(t.Context(), Options{DryRun: true, Offline: true, Digests: true})
		require.NoError(t, err, state)
		require.Empty(t, r.Findings, state)
	}
	d.merge(t, Options{}) // the group has never been marked as balanced
	d.noTrash(t)
	whole("one node")

	c.Restart(1)
	c.Restart(2)
	d.connected(t, 1, 3)
	other.connected(t, 1, 3)
	whole("three nodes")
	_, err := d.fsck(t.Context(), Options{Offline: true})
	require.ErrorContains(t, err, "cannot repair anything now")
	push(d, 6)
	whole("three nodes, and more images")
	r := d.merge(t, Options{DryRun: true})
	require.Positive(t, r.Misplaced)
	require.Zero(t, r.Moved)
	require.Positive(t, r.Others)
	r = d.merge(t, Options{Parallel: 3})
	require.Positive(t, r.Moved)
	require.Positive(t, r.Bytes)
	require.Positive(t, r.Others)
	whole("merged")
	_, err = d.fsck(t.Context(), Options{Offline: true})
	require.NoError(t, err)
	require.Zero(t, d.merge(t, Options{}).Moved)

	// The other namespace is intact, but its records have not moved yet.
	r = d.merge(t, Options{DryRun: true})
	require.Positive(t, r.Others)
	r = other.merge(t, Options{AllNamespaces: true})
	require.Positive(t, r.Moved)
	r = d.merge(t, Options{DryRun: true})
	require.Zero(t, r.Others)

	// The first node leaves.
	r = d.merge(t, Options{Leaving: []string{c.Remote(0)}, AllNamespaces: true})
	require.Positive(t, r.Moved)
	whole("merged before one leaves")
	c.Stop(0)
	d.connected(t, 1, 2)
	whole("two nodes")
	list, err := other.List(t.Context(), path.Join(distpath.Repositories))
	require.NoError(t, err)
	require.Len(t, list, 4)

	_, err = Merge(t.Context(), d.storage, Options{Leaving: []string{"127.0.0.1:1:2"}})
	require.ErrorContains(t, err, "no group has a node with this address")
}

// A merge fails for an unreachable group, even in a dry run.
func TestMergeWithoutAGroup(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2)
	d := openSoon(t, c.Remotes(), "[1, 2]", "MERGED")
	d.merge(t, Options{DryRun: true})
	c.Stop(1)
	d.connected(t, 2, 0)
	_, err := Merge(t.Context(), d.storage, Options{DryRun: true})
	require.ErrorIs(t, err, kv.ErrDegraded)
}

// A merge moves the records of other programs without changing them.
func TestMergeOfOtherPrograms(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1)
	c.Stop(1)
	d := openSoon(t, c.Remotes(), "1", "MERGED")
	d.merge(t, Options{})
	s := d.storage.Client.NewSession(1)
	ts := elliptics.Time{Sec: 1234}
	for i := range 20 {
		_, err := s.WithTimestamp(ts).WithUserFlags(77).WriteData(t.Context(), s.Key(fmt.Sprint(i)), []byte("theirs"))
		require.NoError(t, err)
	}
	c.Restart(1)
	d.connected(t, 1, 2)
	r := d.merge(t, Options{})
	require.Positive(t, r.Others)
	r = d.merge(t, Options{AllNamespaces: true})
	require.Positive(t, r.Moved)
	for i := range 20 {
		rec, err := s.Read(t.Context(), s.Key(fmt.Sprint(i)), 0, 0)
		require.NoError(t, err)
		require.Equal(t, "theirs", string(rec.Data))
		require.Equal(t, ts, rec.Timestamp)
		require.Equal(t, uint64(77), rec.UserFlags)
	}
}

// An interrupted merge resumes. If a node fails, the merge reports the records that it could not
// move.
func TestMergeResumes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	c := ellipticstest.Start(t, 1, 1)
	c.Stop(1)
	d := openSoon(t, c.Remotes(), "1", "MERGED")
	d.merge(t, Options{})
	d.noTrash(t)
	for i := range 5 {
		pushImage(t, d, fmt.Sprint("repo", i), "1", bytes.Repeat([]byte{byte(i)}, 300_000))
	}
	c.Restart(1)
	d.connected(t, 1, 2)
	failure := c.Fail(1, wire.CmdWrite, -1, node.Fault{Status: wire.ErrNoSpace})
	r, err := Merge(t.Context(), d.storage, Options{})
	require.Error(t, err)
	require.False(t, r.Complete)
	failure.Stop()
	_, err = d.fsck(t.Context(), Options{Offline: true})
	require.ErrorContains(t, err, "cannot repair anything now")
	require.Positive(t, d.merge(t, Options{Rate: 50 << 20}).Moved)
	fsck, err := d.fsck(t.Context(), Options{Offline: true, Digests: true})
	require.NoError(t, err)
	require.Empty(t, fsck.Findings)
}

// Records that fail to move are retried.
func TestMergeTriesAgain(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1)
	c.Stop(1)
	d := openSoon(t, c.Remotes(), "1", "MERGED")
	d.merge(t, Options{})
	for i := range 5 {
		pushImage(t, d, fmt.Sprint("repo", i), "1", bytes.Repeat([]byte{byte(i)}, 300_000))
	}
	c.Restart(1)
	d.connected(t, 1, 2)
	failure := c.FailIf(1, 2, node.Fault{Status: wire.ErrIO}, func(h wire.Header) bool { return h.Command == wire.CmdWrite && h.Size > 50_000 })
	r := d.merge(t, Options{})
	require.Equal(t, 2, failure.Hits())
	require.Equal(t, r.Misplaced, r.Moved)
	require.Empty(t, r.Findings)
}

// manyStrays is a group with a given number of misplaced records.
type manyStrays struct {
	kv.Placer
	n int
}

func (p manyStrays) Strays(_ context.Context, _ uint32, _ kv.Range, _ func(done, total uint64), f func(kv.Stray) error) error {
	for range p.n {
		if err := f(kv.Stray{}); err != nil {
			return err
		}
	}
	return nil
}

// A dry run counts all misplaced records, even if they do not fit into one batch.
func TestMergeDryRunCountsEverything(t *testing.T) {
	t.Parallel()
	const n = 2*maxMisplaced + 1
	m := &merger{run: &run{opt: Options{DryRun: true, AllNamespaces: true}, result: Report{Problems: make(map[check.Problem]int)}}}
	_, err := m.moveMisplaced(t.Context(), manyStrays{n: n}, 1, true)
	require.NoError(t, err)
	require.EqualValues(t, n, m.misplaced.Load())
	require.Equal(t, n, m.result.Left)
}

// Scrub first moves misplaced records, and then makes the groups equal.
func TestScrubMergesFirst(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 1, 2)
	c.Stop(2)
	c.Stop(3)
	d := openSoon(t, c.Remotes(), "1 2", "MERGED")
	for i := range 4 {
		pushImage(t, d, fmt.Sprint("repo", i), "1", bytes.Repeat([]byte{byte(i)}, 200_000))
	}
	d.merge(t, Options{})
	d.noTrash(t)
	c.Restart(2)
	c.Restart(3)
	d.connected(t, 1, 2)
	d.connected(t, 2, 2)
	r, err := d.scrub(t.Context(), Options{})
	require.NoError(t, err)
	require.Positive(t, r.Problems["misplaced record"])
	require.Empty(t, slices.DeleteFunc(lines(r), func(l string) bool { return l == "" }))
	r, err = d.scrub(t.Context(), Options{})
	require.NoError(t, err)
	require.Empty(t, r.Problems)
}

// fsck gives the same result just after a node has joined. A list whose parts are on different
// nodes is read like any other list.
func TestFsckBeforeMerge(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	c := ellipticstest.Start(t, 1, 1)
	c.Stop(1)
	d := openSoon(t, c.Remotes(), "1", "MERGED")
	d.merge(t, Options{})
	d.noTrash(t)
	s := serve(t, d)
	for i := range 4 {
		s.push(t, fmt.Sprint("repo", i), "1", []byte(fmt.Sprint("layer ", i)))
	}
	_, lost := s.push(t, "shop/app", "1", []byte("lost"))
	s.replace(t, "member:shop/app@"+string(lost), format.StateTombstone, nil)
	check := func() []string {
		t.Helper()
		r, err := d.fsck(t.Context(), Options{DryRun: true, Offline: true, Digests: true})
		require.NoError(t, err)
		return lines(r)
	}
	want := check()
	require.Len(t, want, 1)
	c.Restart(1)
	d.connected(t, 1, 2)
	for i := range 4 {
		s.push(t, fmt.Sprint("repo", i), "2", []byte(fmt.Sprint("layer ", i)))
	}
	require.Equal(t, want, check())
	r, err := d.scrub(t.Context(), Options{DryRun: true, Offline: true})
	require.NoError(t, err)
	require.Empty(t, r.Findings)
}

// A node is never reported as safe to stop while it still stores data of any program. The findings
// name the command that moves the data.
func TestLeavingNodeHoldsData(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	c := ellipticstest.Start(t, 1, 1)
	d, other := openSoon(t, c.Remotes(), "1", "MERGED"), openSoon(t, c.Remotes(), "1", "OTHER")
	for _, r := range []target{d, other} {
		r.connected(t, 1, 2)
		r.merge(t, Options{})
		r.noTrash(t)
		for i := range 4 {
			pushImage(t, r, fmt.Sprint("repo", i), "1", bytes.Repeat([]byte{byte(i)}, 100_000))
		}
	}
	leaving := []string{c.Remote(1)}
	r := d.merge(t, Options{Leaving: leaving})
	require.Positive(t, r.Moved)
	require.Empty(t, r.Leaving)
	require.Len(t, r.Findings, 1)
	require.Equal(t, 1, r.Left)
	require.Contains(t, r.Findings[0].String(), "merge --leave "+c.Remote(1)+" --all-namespaces")
	r = other.merge(t, Options{Leaving: leaving})
	require.Equal(t, leaving, r.Leaving)
	require.Empty(t, r.Findings)

	c.Stop(1)
	for _, r := range []target{d, other, openSoon(t, c.Remotes(), "1", "OTHER")} {
		r.connected(t, 1, 1)
		var fsck *Report
		var err error
		require.Eventually(t, func() bool {
			fsck, err = r.fsck(t.Context(), Options{Offline: true, Digests: true})
			return !errors.Is(err, kv.ErrRingPropagating)
		}, 20*time.Second, 10*time.Millisecond)
		require.NoError(t, err)
		require.Empty(t, fsck.Unreachable, "all registries know that it has left")
		require.Empty(t, fsck.Findings)
		require.False(t, fsck.DryRun)
	}
}

// A node can leave while clients are pushing. The merge also moves the records that are written to
// the node before all registries know that it is leaving.
func TestNodeLeavesDuringPushes(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1)
	d, busy := openSoon(t, c.Remotes(), "1", "MERGED"), openSoon(t, c.Remotes(), "1", "MERGED")
	d.connected(t, 1, 2)
	busy.connected(t, 1, 2)
	d.merge(t, Options{})
	started, stop, pushed := make(chan struct{}), make(chan struct{}), make(chan int)
	go func() {
		n := 0
		defer func() { pushed <- n }()
		for ; ; n++ {
			select {
			case <-stop:
				return
			default:
				if n == 0 {
					close(started)
				}
				pushImage(t, busy, fmt.Sprint("repo", n%7), fmt.Sprint(n), fmt.Append(nil, "layer ", n))
			}
		}
	}()
	<-started
	// Delay writes for longer than the time that all registries get to learn of a route change.
	c.FailIf(1, 30, node.Fault{Delay: 250 * time.Millisecond}, func(h wire.Header) bool { return h.Command == wire.CmdWrite })
	r := d.merge(t, Options{Leaving: []string{c.Remote(1)}})
	close(stop)
	require.Positive(t, <-pushed)
	require.Empty(t, r.Findings)
	require.Equal(t, []string{c.Remote(1)}, r.Leaving)
}
