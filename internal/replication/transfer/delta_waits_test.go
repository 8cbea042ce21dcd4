package transfer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// phase is what a simulated download does.
type phase int

const (
	notStarted phase = iota
	awaitingTwin
	awaitingSlot
	awaitingTurn
	holdingTurn
	travelingWhole
	stored
	abandoned
)

// simulatedDownload waits in the same order as Repository.tryBlob, and then sleeps.
type simulatedDownload struct {
	copier                     *Copier
	repository                 string
	layer                      layer
	hasStoredBase, fails       bool
	arrival, duration, timeout time.Duration

	phase phase
}

func (d *simulatedDownload) isRunning() bool { return d.phase > awaitingTwin && d.phase < stored }

func (d *simulatedDownload) isTwinOf(other *simulatedDownload) bool {
	return d.copier == other.copier && d.repository == other.repository && d.layer.step == other.layer.step && other.layer.isNear(d.layer)
}

type waitModel struct {
	t         *testing.T
	mu        sync.Mutex
	downloads map[digest.Digest]*simulatedDownload
	seen      map[string]int // how often each interesting situation has occurred
}

func newWaitModel(t *testing.T, seed uint64, seen map[string]int) *waitModel {
	random := rand.New(rand.NewPCG(seed, 0))
	seconds := func(limit int) time.Duration { return time.Duration(random.IntN(limit)) * time.Second }
	turns := new(Turns)
	var copiers []*Copier
	for range 1 + random.IntN(3) {
		copiers = append(copiers, NewCopier(nil, nil, Options{Jobs: 1 + random.IntN(4), SlowAfter: seconds(3), Deltas: DeltaOptions{Turns: turns}}))
	}
	m := &waitModel{t: t, downloads: make(map[digest.Digest]*simulatedDownload), seen: seen}
	for i := range 24 {
		kib := (1024 + random.Int64N(200)) << (3 * random.IntN(3))
		d := &simulatedDownload{
			copier: copiers[random.IntN(len(copiers))], repository: fmt.Sprint(random.IntN(2)),
			layer:         gzipLayer(digest.Digest(fmt.Sprint(i)), buildStep(fmt.Sprint(random.IntN(2))), kib),
			hasStoredBase: random.IntN(2) == 0, fails: random.IntN(8) == 0,
			arrival: seconds(6), duration: time.Second + seconds(4), timeout: time.Hour,
		}
		if random.IntN(6) == 0 {
			d.timeout = seconds(8)
		}
		m.downloads[d.layer.Digest] = d
	}
	return m
}

func (m *waitModel) enter(d *simulatedDownload, p phase) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d.phase = p
}

func (m *waitModel) note(situation string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.seen[situation]++
}

func (m *waitModel) play(d *simulatedDownload) {
	time.Sleep(d.arrival)
	ctx, cancel := context.WithTimeout(m.t.Context(), d.timeout)
	defer cancel()
	m.enter(d, awaitingTwin)
	var twin *layer
	var end func(bool)
	if d.hasStoredBase {
		end = d.copier.downloads.begin(d.repository, d.layer)
	} else {
		twin, end = d.copier.downloads.beginAfterTwin(ctx, d.repository, &baseSearch{layer: d.layer})
	}
	if twin != nil {
		m.mu.Lock()
		assert.True(m.t, m.downloads[twin.Digest].isTwinOf(d))
		assert.Equal(m.t, stored, m.downloads[twin.Digest].phase)
		m.mu.Unlock()
	}
	m.enter(d, awaitingSlot)
	isStored := m.transfer(ctx, d, d.hasStoredBase || twin != nil) == nil && !d.fails
	m.enter(d, map[bool]phase{true: stored, false: abandoned}[isStored])
	end(isStored)
}

func (m *waitModel) transfer(ctx context.Context, d *simulatedDownload, hasBase bool) error {
	release, err := d.copier.acquireSlot(ctx)
	if err != nil {
		return err
	}
	defer release()
	if hasBase {
		m.enter(d, awaitingTurn)
		endTurn, err := d.copier.opt.Deltas.Turns.await(ctx, d.copier, d.layer.Size)
		if err == nil {
			defer endTurn()
			m.enter(d, holdingTurn)
			return sleep.For(ctx, d.duration)
		}
		if errors.Is(err, errNoTurn) {
			m.note("no turn")
		}
	}
	m.enter(d, travelingWhole)
	return sleep.For(ctx, d.duration)
}

// check verifies that each wait has a reason, and returns how many downloads have not ended.
func (m *waitModel) check() (unfinished int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var holders []*simulatedDownload
	for _, d := range m.downloads {
		if d.phase == holdingTurn {
			holders = append(holders, d)
		}
	}
	assert.LessOrEqual(m.t, len(holders), 2)
	if len(holders) == 2 && holders[0].copier == holders[1].copier {
		m.seen["second turn"]++
		a, b := holders[0].layer.Size, holders[1].layer.Size
		assert.Less(m.t, 4*min(a, b), max(a, b), "only a small layer takes a second turn")
	}
	for _, d := range m.downloads {
		switch d.phase {
		case awaitingTwin:
			m.checkWaitForTwin(d)
		case awaitingTurn:
			m.checkWaitForTurn(d, holders)
		case stored, abandoned:
			continue
		default:
		}
		unfinished++
	}
	return unfinished
}

func (m *waitModel) checkWaitForTwin(d *simulatedDownload) {
	m.seen["wait for a twin"]++
	for _, other := range m.downloads {
		if other.isRunning() && other.isTwinOf(d) && other.arrival <= d.arrival {
			return
		}
	}
	m.t.Error("a layer waits although no earlier twin is running")
}

func (m *waitModel) checkWaitForTurn(d *simulatedDownload, holders []*simulatedDownload) {
	m.seen["wait for a turn"]++
	hasReason := false
	for _, h := range holders {
		isInTheWay := h.copier == d.copier || len(holders) == 2
		hasReason = hasReason || (isInTheWay && h.layer.Size/4 <= d.layer.Size)
	}
	assert.True(m.t, hasReason, "a layer waits for nothing, or only for much larger ones")
}

// Followers of several sources download layers that fail and are canceled at random. Each wait
// must have a reason, and all downloads must take no longer than they would one after the other.
func TestWaitsOfDeltasAreBounded(t *testing.T) {
	seen := make(map[string]int)
	for seed := range uint64(60) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newWaitModel(t, seed, seen)
				var lastArrival, work time.Duration
				for _, d := range m.downloads {
					lastArrival = max(lastArrival, d.arrival)
					work += d.duration
					go m.play(d)
				}
				deadline := time.Now().Add(lastArrival + work + time.Second)
				time.Sleep(time.Second / 2) // Everything happens at whole seconds.
				for m.check() > 0 {
					require.True(t, time.Now().Before(deadline), "some downloads never end")
					time.Sleep(time.Second)
				}
			})
		})
	}
	require.Len(t, seen, 4, "the seeds miss a situation: %v", seen)
}

// The small layers always overlap, so that a turn is never free for long.
func TestSmallLayersDoNotStarveLargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var turns Turns
		var all sync.WaitGroup
		own, other := new(Copier), new(Copier)
		for i := range 100 {
			all.Go(func() {
				time.Sleep(time.Duration(i) * time.Second)
				if end, err := turns.await(t.Context(), []*Copier{own, other}[i%2], 1<<20); err == nil {
					time.Sleep(3 * time.Second)
					end()
				}
			})
		}
		time.Sleep(10 * time.Second)
		began := time.Now()
		end, err := turns.await(t.Context(), own, 1<<30)
		require.NoError(t, err)
		require.Less(t, time.Since(began), 15*time.Second, "in virtual time")
		end()
		all.Wait()
	})
}
