package elliptics_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

var soakFor = flag.Duration("soak", time.Second, "duration of TestSoak")

// These are the limits of a soak test: the live memory of the client and three nodes together, and
// the number of goroutines.
const (
	soakHeap       = 256 << 20
	soakGoroutines = 1000
)

// soakFaults are the faults that are injected from time to time.
var soakFaults = []node.Fault{
	{Delay: 50 * time.Millisecond}, {Delay: time.Second}, {Drop: true}, {DropAnswer: true}, {Reset: true},
	{ResetAnswer: true}, {Twice: true}, {Slow: 20 * time.Microsecond}, {Status: wire.ErrNoSpace},
	{Status: wire.ErrAgain}, {Status: wire.ErrIO}, {Status: wire.ErrNotFound}, {Status: wire.ErrChecksum},
}

// TestSoak uses three groups whose nodes fail requests and restart all the time. It checks that no
// acknowledged write is lost, that no data is corrupted, and that memory stays bounded. For a
// longer run:
//
//	go test -race -run TestSoak -soak 10m -timeout 20m ./elliptics
func TestSoak(t *testing.T) {
	longtest.SkipConcurrent(t)
	c := ellipticstest.Start(t, 1, 2, 3)
	n := connect(t, c.Remotes(), func(c *elliptics.Config) {
		c.WaitTimeout, c.CheckTimeout = 300*time.Millisecond, 300*time.Millisecond
		c.Logger = slog.New(slog.DiscardHandler)
	})
	require.Eventually(t, func() bool { return connected(n) == 3 }, waitTimeout, instant)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { injectFaults(ctx, c) })
	wg.Go(func() { watchMemory(ctx, t) })
	var workers []*soaker
	var done, failed atomic.Int64
	for i := range 8 {
		w := newSoaker(t, n, i)
		workers = append(workers, w)
		wg.Go(func() {
			for ctx.Err() == nil && !t.Failed() {
				if err := w.step(ctx); err != nil {
					failed.Add(1)
				} else {
					done.Add(1)
				}
			}
		})
	}
	time.Sleep(*soakFor)
	assert.Eventually(t, func() bool { return done.Load() > 0 }, waitTimeout, instant, "no operation succeeds")
	cancel()
	wg.Wait()
	t.Logf("%d operations succeeded, %d failed", done.Load(), failed.Load())
	for i := range c.Len() {
		c.Restart(i)
	}
	patient := connect(t, c.Remotes())
	require.Eventually(t, func() bool { return connected(patient) == 3 }, waitTimeout, instant)
	for _, w := range workers {
		w.check(patient)
	}
}

// injectFaults fails some requests and stops a node from time to time. When it returns, no fault is
// active.
func injectFaults(ctx context.Context, c *ellipticstest.Cluster) {
	for ctx.Err() == nil {
		i := rand.N(c.Len())
		failure := c.FailIf(i, -1, soakFaults[rand.N(len(soakFaults))], func(h wire.Header) bool {
			return h.Command != wire.CmdReverseLookup && rand.N(4) == 0
		})
		pause := func(d time.Duration) {
			select {
			case <-time.After(rand.N(d)):
			case <-ctx.Done():
			}
		}
		pause(200 * time.Millisecond)
		if rand.N(4) == 0 {
			c.Stop(i)
			pause(500 * time.Millisecond)
			c.Restart(i)
		}
		failure.Stop()
		pause(100 * time.Millisecond)
	}
}

func watchMemory(ctx context.Context, t *testing.T) {
	var most uint64
	for ctx.Err() == nil {
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		most = max(most, m.HeapAlloc)
		if m.HeapAlloc > soakHeap || runtime.NumGoroutine() > soakGoroutines {
			t.Errorf("%d MiB and %d goroutines are in use", m.HeapAlloc>>20, runtime.NumGoroutine())
		}
	}
	t.Logf("at most %d MiB were in use", most>>20)
}

// soaker is one worker of the soak test, with its own keys and its own counter. For each key it
// tracks the last acknowledged version and the last written version.
type soaker struct {
	t         *testing.T
	namespace string
	s         *elliptics.Session
	keys      []elliptics.Key
	acked     []uint64
	written   []uint64
	counter   elliptics.Key
	added     int // the number of acknowledged increments
	tried     int
}

func newSoaker(t *testing.T, n *elliptics.Client, i int) *soaker {
	w := &soaker{t: t, namespace: strconv.Itoa(i)}
	w.s = w.session(n)
	for k := range 5 {
		w.keys = append(w.keys, w.s.Key(fmt.Sprint(k)))
	}
	w.acked, w.written = make([]uint64, len(w.keys)), make([]uint64, len(w.keys))
	w.counter = w.s.Key("counter")
	return w
}

func (w *soaker) session(n *elliptics.Client) *elliptics.Session {
	return n.NewSession(1, 2, 3).WithNamespace(w.namespace)
}

// contents returns the data that the test writes for the given version of a key.
func contents(key elliptics.Key, version uint64) []byte {
	b := binary.LittleEndian.AppendUint64(nil, version)
	b = append(b, key[:]...)
	return bytes.Repeat(b, 1+int(version*version%2000))
}

// step performs a random operation. It returns only errors that the injected faults can cause.
func (w *soaker) step(ctx context.Context) error {
	i := rand.N(len(w.keys))
	key := w.keys[i]
	switch rand.N(6) {
	case 0, 1:
		w.written[i]++
		version := w.written[i]
		data := contents(key, version)
		wr := elliptics.Write{Data: [][]byte{data[:8], data[8:]}, Timestamp: elliptics.Time{Sec: version}, Flags: wire.IOCASTimestamp}
		_, err := w.s.Write(ctx, key, wr)
		if err == nil {
			w.acked[i] = version
		}
		clear(data) // the client no longer uses it
		return err
	case 2:
		found, err := w.s.LookupLatest(ctx, key)
		if err == nil && found[0].Info.Timestamp.Sec < w.acked[i] {
			w.t.Errorf("a quorum has version %d, %d was acknowledged", found[0].Info.Timestamp.Sec, w.acked[i])
		}
		return err
	case 3:
		r, err := w.s.ReadLatest(ctx, key, 0, 0)
		if err == nil {
			w.intact(key, w.written[i], r.Timestamp, r.Data)
			r.Release()
		}
		return err
	case 4:
		found, err := w.s.BulkRead(ctx, w.keys)
		for i, key := range w.keys {
			if r := found[key]; r != nil {
				w.intact(key, w.written[i], r.Timestamp, r.Data)
			}
		}
		return err
	}
	if rand.N(20) == 0 {
		var errs []error
		for e, err := range w.s.Iterate(ctx, 1+rand.N[uint32](3), elliptics.Iteration{Data: true}) {
			for i, key := range w.keys {
				if e.Key == key && err == nil {
					w.intact(key, w.written[i], e.Timestamp, e.Data)
				}
			}
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	}
	w.tried++
	_, err := w.s.WithGroups(1).Update(ctx, w.counter, 0, count)
	if err == nil {
		w.added++
	}
	return err
}

func (w *soaker) intact(key elliptics.Key, written uint64, at elliptics.Time, data []byte) {
	if at.Sec == 0 || at.Sec > written || !bytes.Equal(data, contents(key, at.Sec)) {
		w.t.Errorf("%d bytes of version %d came back wrong; %d was written last", len(data), at.Sec, written)
	}
}

// check verifies all keys after the last fault, with a client that has longer time-outs.
func (w *soaker) check(n *elliptics.Client) {
	w.s = w.session(n)
	ctx := w.t.Context()
	for i, key := range w.keys {
		found, err := w.s.LookupLatest(ctx, key)
		if w.acked[i] == 0 && err != nil {
			continue // may never have been written
		}
		require.NoError(w.t, err)
		require.GreaterOrEqual(w.t, found[0].Info.Timestamp.Sec, w.acked[i])
		r, err := w.s.ReadLatest(ctx, key, 0, 0)
		require.NoError(w.t, err)
		w.intact(key, w.written[i], r.Timestamp, r.Data)
	}
	total := 0
	r, err := w.s.WithGroups(1).Read(ctx, w.counter, 0, 0)
	if !elliptics.Missing(err) {
		require.NoError(w.t, err)
		total, err = strconv.Atoi(string(r.Data))
		require.NoError(w.t, err)
	}
	require.GreaterOrEqual(w.t, total, w.added, "no acknowledged update is lost")
	require.LessOrEqual(w.t, total, w.tried, "none is done twice")
}
