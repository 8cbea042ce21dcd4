package groups_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Three registries with skewed clocks use and rebalance one group, while nodes and registries
// restart, single links fail, and processes pause. Any request may fail, but these properties hold:
//
//   - A read returns every write and every deletion that was acknowledged before it began.
//   - If the group counts as balanced, every acknowledged write is on its owner.
//   - After the faults, the group becomes balanced by itself, and every request succeeds.
//
// A seed does not fix the order of goroutines, so repeat a failed seed with -count.
func TestSimulation(t *testing.T) {
	seedtest.Run(t, "", 1, longtest.Seeds(10), func(t *testing.T, seed uint64) {
		require.Empty(t, simulate(t, int(seed), plantedBug{}))
	})
}

// plantedBug disables one safeguard from outside the code under test.
type plantedBug struct {
	lostEntry      string // the name of a topology log entry that never reaches a node
	divertsRecords bool   // a failed write is repeated on whichever node the routes name
	asksOnlyOwner  bool   // a chunk is read only from its owner
	skipsMoves     bool   // merge ends its scan without moving anything
}

func TestSimulationFindsPlantedBugs(t *testing.T) {
	if !seedtest.Planted() {
		t.Skip("this test is slow; add -planted to run it")
	}
	for name, bug := range map[string]plantedBug{
		"a scan is not announced":        {lostEntry: "scanning"},
		"a diverted chunk is not logged": {lostEntry: "changed"},
		"records are diverted":           {divertsRecords: true},
		"only a chunk's owner is asked":  {asksOnlyOwner: true},
		"merge moves nothing":            {skipsMoves: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range 500 {
				if violations := simulate(t, seed, bug); len(violations) > 0 {
					t.Logf("seed %d: %s", seed, violations[0])
					return
				}
			}
			t.Error("the bug was not found")
		})
	}
}

// simulate plays one seed, and returns the violations of the properties.
func simulate(t *testing.T, seed int, bug plantedBug) (violations []string) {
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(t, seed, bug)
		s.faulty.Store(true)
		for range 4 {
			s.injectFault()
		}
		s.faulty.Store(false)
		s.checkRecovery()
		violations = s.violations
	})
	return violations
}

type simulation struct {
	*network
	bug        plantedBug
	groups     []uint32 // the configured groups, of which only group 1 exists
	registries [3]*registry
	auditor    *elliptics.Session // addresses the owner of each key, because its links never fail

	mu         sync.Mutex
	clock      format.Timestamp
	acked      []version // in the order of their acknowledgment
	audited    int       // how many of acked were found on their owners
	violations []string
}

func newSimulation(t *testing.T, seed int, bug plantedBug) *simulation {
	s := &simulation{network: newNetwork(t, uint64(seed), 2+seed%2), bug: bug, groups: []uint32{1}}
	s.garbled = bug.lostEntry
	if !s.oneIn(4) {
		s.checkTimeout = 3 * time.Second // A short propagation window lets more scans finish.
	}
	if s.oneIn(3) {
		s.groups = []uint32{1, 2, 3}
	}
	client := s.connect(make([]link, len(s.nodes)))
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	require.NoError(t, client.Settle(t.Context()))
	s.auditor = client.NewSession(1).WithTraceID(reliableTrace)
	require.NoError(t, merge(t.Context(), openStore(client, s.groups...), func() {}))
	for i := range s.registries {
		s.registries[i] = &registry{simulation: s, links: make([]link, len(s.nodes))}
		s.registries[i].start()
	}
	return s
}

func openStore(client *elliptics.Client, ids ...uint32) *groups.KV {
	return groups.New(client, groups.Options{Groups: ids, ContentRequests: 8, OtherRequests: 8})
}

func (s *simulation) violate(text string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.violations = append(s.violations, time.Now().Format("15:04:05 ")+fmt.Sprintf(text, args...))
}

// injectFault breaks some links for up to two minutes. To the registries, the restart
// of a node is the failure of all links to it.
func (s *simulation) injectFault() {
	node := s.below(len(s.nodes))
	first := s.below(len(s.registries))
	one, other := s.registries[first], s.registries[(first+1)%len(s.registries)]
	var broken []*link
	switch s.below(5) {
	case 0: // There is no fault.
	case 1:
		for _, r := range s.registries {
			broken = append(broken, &r.links[node])
		}
	case 2: // The network is partitioned.
		broken = append(broken, &one.links[node], &other.links[(node+1)%len(s.nodes)])
	default:
		broken = append(broken, &one.links[node])
	}
	for _, l := range broken {
		l.set([]linkState{linkCut, linkSilent}[s.below(2)])
	}
	time.Sleep(s.upTo(2 * time.Minute))
	restarts := s.oneIn(2)
	if restarts {
		other.stop()
	}
	for _, l := range broken {
		l.set(linkUp)
	}
	if restarts {
		other.start()
	}
}

func (s *simulation) checkRecovery() {
	ctx := s.t.Context()
	for _, r := range s.registries {
		r.stopClients()
		defer r.stop()
	}
	time.Sleep(30 * time.Second) // A delayed request still blocks its key.
	deadline := time.Now().Add(2 * time.Hour)
	for _, r := range s.registries {
		for !r.audit(ctx) {
			if time.Now().After(deadline) {
				s.violate("the group stays unbalanced: %v", r.store.CheckBalanced(ctx, 1))
				return
			}
			time.Sleep(30 * time.Second)
		}
	}
	r := s.registries[0]
	for _, v := range s.acked {
		if err := r.read(ctx, v); err != nil {
			s.violate("a read fails after the faults: %v", err)
		}
	}
	if err := r.write(ctx); err != nil {
		s.violate("a write fails after the faults: %v", err)
	}
}

// version is one write: a chunk, a version of a record, or an entry of a list.
type version struct {
	key       string
	entry     string // the name of the list entry, if the key is a list
	timestamp format.Timestamp
	deleted   bool
}

func (s *simulation) newVersion() version {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clock++
	v := version{timestamp: s.clock}
	switch s.below(3) {
	case 0:
		v.key = format.ChunkKey(format.ContentID{}, int(v.timestamp))
		return v
	case 1:
		v.key = fmt.Sprint("tag:", s.below(12))
	case 2:
		v.key = fmt.Sprint("users:", s.below(12))
		v.entry = fmt.Sprint(s.below(3))
	}
	v.deleted = s.oneIn(3)
	return v
}

func (v version) write() kv.Write {
	switch {
	case format.IsChunk(v.key):
		return kv.Write{Data: [][]byte{[]byte("chunk")}, Timestamp: v.timestamp, Flags: format.FlagsChunk}
	case v.entry != "":
		e := format.Add(v.entry, v.timestamp)
		if v.deleted {
			e = format.Drop(v.entry, v.timestamp)
		}
		return kv.Write{Data: [][]byte{e.Append(nil)}, Timestamp: v.timestamp, Flags: format.FlagsList, Append: true}
	}
	r := format.Record{State: format.StateLive, Name: v.key, Timestamp: v.timestamp}
	if v.deleted {
		r.State = format.StateTombstone
	}
	return kv.Write{Data: [][]byte{r.Encode()}, Timestamp: v.timestamp, Flags: format.RecordFlags(v.key), IfNotNewer: true}
}

// isIn reports whether the value of the key holds this version or a later one.
func (v version) isIn(value []byte) (found bool) {
	switch {
	case format.IsChunk(v.key):
		return string(value) == "chunk"
	case v.entry != "":
		format.EachListEntry(value, func(e format.ListEntry, _ []byte) {
			found = found || (e.Name == v.entry && e.Timestamp >= v.timestamp)
		})
		return found
	}
	r, err := format.DecodeRecord("", value)
	return err == nil && r.Timestamp >= v.timestamp
}

// registry is a simulated process. Its links outlive its restarts.
type registry struct {
	*simulation
	links       []link
	client      *elliptics.Client
	store       *groups.KV
	records     *store.Records
	stopClients func() // leaves only the automatic rebalancing running
	stop        func()
}

// onlyFirstGroup hides the groups that the simulation lacks.
type onlyFirstGroup struct{ *groups.KV }

func (onlyFirstGroup) Groups() []uint32 { return []uint32{1} }

func (r *registry) start() {
	ctx, cancel := context.WithCancel(r.t.Context())
	r.client = r.connect(r.links)
	r.store = openStore(r.client, r.groups...)
	skew := r.upTo(2*time.Minute) - time.Minute
	// The code under test reads the clock at each of its steps, so the clock makes it pause.
	r.store.SetClock(func() time.Time {
		now := time.Now().Add(skew)
		if r.faulty.Load() && r.oneIn(300) {
			_ = sleep.For(ctx, r.upTo(2*time.Minute))
		}
		return now
	})
	var err error
	r.records, err = store.New(onlyFirstGroup{r.store}, store.Options{Logger: slog.New(slog.DiscardHandler)})
	require.NoError(r.t, err)
	stopRebalancing := check.StartRebalancing(r.records)

	var clients sync.WaitGroup
	repeat := func(maxPause time.Duration, action func(context.Context) error) {
		clients.Go(func() {
			for sleep.For(ctx, r.upTo(maxPause)) == nil {
				_ = action(ctx) // Any request may fail.
			}
		})
	}
	repeat(8*time.Second, r.write)
	repeat(8*time.Second, r.readRecent)
	repeat(30*time.Second, r.maintain)
	r.stopClients = func() {
		cancel()
		clients.Wait()
	}
	r.stop = func() {
		require.NoError(r.t, r.client.Close()) // As in a crash, no operation completes.
		r.stopClients()
		stopRebalancing()
		require.NoError(r.t, r.records.Close())
	}
}

// send sends a request alone or as a batch, because batches have their own code.
func (r *registry) send(ctx context.Context, request kv.Part) kv.Part {
	parts := []kv.Part{request}
	if r.oneIn(2) {
		r.store.Batch(ctx, 1, parts)
	} else {
		kv.SendEach(ctx, r.store, 1, parts)
	}
	return parts[0]
}

func (r *registry) write(ctx context.Context) error {
	v := r.newVersion()
	w := v.write()
	err := r.send(ctx, kv.Part{Key: v.key, Write: &w}).Err
	if err != nil && r.bug.divertsRecords && !format.IsChunk(v.key) {
		_, err = r.client.NewSession(1).Write(ctx, r.store.ID(v.key), groups.Request(ctx, w))
	}
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.acked = append(r.acked, v)
	return nil
}

func (r *registry) readRecent(ctx context.Context) error {
	r.mu.Lock()
	recent := r.acked[max(0, len(r.acked)-10):]
	r.mu.Unlock()
	if len(recent) == 0 {
		return nil
	}
	return r.read(ctx, recent[r.below(len(recent))])
}

func (r *registry) read(ctx context.Context, want version) error {
	request := kv.Part{Key: want.key}
	if r.bug.asksOnlyOwner {
		request = kv.Part{ID: r.store.ID(want.key)} // An ID does not reveal that it names a chunk.
	}
	got := r.send(ctx, request)
	defer got.Value.Release()
	if got.Err != nil && !kv.IsNotFound(got.Err) {
		return got.Err
	}
	if !want.isIn(got.Value.Data) {
		r.violate("a read misses %+v", want)
	}
	return nil
}

// maintain scans the group as garbage collection or a slow "merge" command does.
func (r *registry) maintain(ctx context.Context) error {
	defer r.audit(ctx)
	if r.oneIn(3) {
		return r.records.VerifyBalanced(ctx)
	}
	var p kv.Placer = r.store
	if r.bug.skipsMoves {
		p = immobile{p}
	}
	return merge(ctx, p, func() { _ = sleep.For(ctx, r.upTo(8*time.Second)) })
}

type immobile struct{ kv.Placer }

func (immobile) Move(context.Context, kv.Stray) (int64, error) { return 0, nil }

// merge takes the steps of the command "merge" on group 1, and calls pause between them.
func merge(ctx context.Context, p kv.Placer, pause func()) error {
	scan, err := p.BeginScan(ctx, 1)
	if err != nil {
		return err
	}
	pause()
	var strays []kv.Stray
	err = p.Strays(ctx, 1, check.Slices(0, 1), nil, func(stray kv.Stray) error {
		strays = append(strays, stray)
		return nil
	})
	if err != nil {
		return err
	}
	pause()
	for _, stray := range strays {
		if _, err := p.Move(ctx, stray); err != nil {
			return err
		}
	}
	pause()
	return p.EndScan(ctx, scan)
}

// audit reports whether the group counts as balanced. If so, it checks that this is true.
func (r *registry) audit(ctx context.Context) bool {
	r.mu.Lock()
	unchecked := slices.Clone(r.acked[r.audited:])
	end := len(r.acked)
	r.mu.Unlock()
	if r.store.CheckBalanced(ctx, 1) != nil {
		return false
	}
	// The newest writes come first, before another scan can move them.
	for _, v := range slices.Backward(unchecked) {
		if r.ownerLacks(ctx, v) {
			r.violate("the group counts as balanced, but the owner lacks %+v", v)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.audited = max(r.audited, end)
	return true
}

func (s *simulation) ownerLacks(ctx context.Context, v version) bool {
	rec, err := s.auditor.Read(ctx, s.auditor.Key(v.key), 0, 0)
	if err != nil {
		return kv.IsNotFound(err)
	}
	defer rec.Release()
	return !v.isIn(rec.Data)
}
