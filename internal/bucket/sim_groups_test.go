package bucket_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// faultyGroups are three groups that can lose their quorum in the middle of an operation.
type faultyGroups struct {
	*imagestest.MemStore
	mu sync.Mutex
	// After writesLeft more writes, only the group survivor answers. With silent, the other groups
	// still execute writes. A survivor of 0 means that there is no fault.
	survivor   uint32
	writesLeft int
	silent     bool
}

func (g *faultyGroups) isCutOff(group uint32, writes int) (cutOff, silent bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.writesLeft -= writes
	return g.survivor != 0 && group != g.survivor && g.writesLeft < 0, g.silent
}

func (g *faultyGroups) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if cutOff, _ := g.isCutOff(group, 0); cutOff {
		return kv.Value{}, imagestest.ErrDown
	}
	return g.MemStore.Read(ctx, group, key, offset, size)
}

func (g *faultyGroups) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	cutOff, silent := g.isCutOff(group, 1)
	if !cutOff {
		return g.MemStore.Write(ctx, group, key, w)
	}
	if silent {
		_ = g.MemStore.Write(ctx, group, key, w)
	}
	return imagestest.ErrDown
}

// groupsSim is the simulation of one registry on Elliptics groups. The storage sends its requests
// concurrently, so a seed does not determine a run exactly, and no steps run within them.
type groupsSim struct {
	*sim
	r      *simRegistry
	groups *faultyGroups
}

func (s *sim) newGroups() (simDisk, *faultyGroups) {
	groups := &faultyGroups{MemStore: imagestest.NewMemStore(1, 2, 3)}
	imagestest.CollectedUntil(s.t, s.openStore(groups).DB().Records(), s.now)
	return simDisk{
		MemStore: groups.MemStore, groups: groups, mayWrite: true,
		log: []contents{{}}, lost: make(map[digest.Digest]bool), doubtUntil: make(map[string]int),
	}, groups
}

// simulateGroups checks the backup's claims while groups fail, and then recovers into new groups.
func simulateGroups(s *sim) {
	s.evicts = false
	disk, groups := s.newGroups()
	g := groupsSim{s, s.start(disk), groups}
	s.faulty = true
	for range simSteps {
		g.step()
	}
	s.faulty = false
	g.heal()
}

// withFault sometimes loses the quorum while f runs.
func (g groupsSim) withFault(percent int, f func()) {
	set := func(survivor uint32) {
		g.groups.mu.Lock()
		defer g.groups.mu.Unlock()
		g.groups.survivor = survivor
		g.groups.writesLeft = g.rand.IntN(1 + g.rand.IntN(60))
		g.groups.silent = g.chance(30)
	}
	if g.chance(percent) {
		set(pick(g.sim, g.groups.Order))
		defer set(0)
	}
	f()
}

// keepDown stops one group, or none for 0, and starts the others.
func (g groupsSim) keepDown(group uint32) {
	for _, other := range g.groups.Order {
		g.groups.Start(other)
	}
	g.groups.Stop(group)
}

func (g groupsSim) step() {
	g.advance(time.Duration(g.rand.Int64N(int64(time.Minute))))
	i := g.rand.IntN(10) / 9
	p := g.r.processes[i]
	switch n := g.rand.IntN(100); {
	case n < 40:
		g.change()
	case n < 70:
		g.faultyRound(p)
	case n < 80:
		g.work(g.r, p)
	case n < 83:
		g.days(g.r, p)
	case n < 87:
		g.restart(g.r, i)
	default:
		down := g.rand.Uint32N(4)
		g.logf("the group %d is down", down)
		g.keepDown(down)
	}
}

// change runs a client's request. If it is refused, it can still take effect at any later time, so
// the names that it concerns are in doubt until a push sets them again.
func (g groupsSim) change() {
	repository, tag, im := pick(g.sim, simRepositories), pick(g.sim, simTags), pick(g.sim, g.images[:6])
	names := []string{repository + ":" + tag}
	kind := pick(g.sim, []string{"push", "push", "push", "untag", "delete"})
	var err error
	g.request(g.r, fmt.Sprint(kind, " ", names[0], " ", im.Digest[:15]), func(ctx context.Context) error {
		g.withFault(35, func() {
			switch kind {
			case "push":
				names = append(names, repository+"@"+string(im.Digest))
				err = g.pushOnce(ctx, repository, im, tag)
			case "untag":
				err = imagestest.DeleteTag(ctx, g.r.clients, repository, tag, "")
			default:
				names = []string{repository + "@" + string(im.Digest), repository + ":" + simTags[0], repository + ":" + simTags[1]}
				err = imagestest.DeleteManifest(ctx, g.r.clients, repository, im.Digest, "")
			}
		})
		return err
	})
	for _, name := range names {
		if err != nil && !errors.Is(err, images.ErrManifestUnknown) {
			g.r.doubtUntil[name] = math.MaxInt
		} else if kind == "push" {
			g.r.doubtUntil[name] = min(g.r.doubtUntil[name], len(g.r.log)-1)
		}
	}
}

func (g groupsSim) pushOnce(ctx context.Context, repository string, im *simImage, tag string) error {
	for _, blob := range im.blobs {
		if _, err := g.r.clients.PutBlob(ctx, repository, bytes.NewReader(blob), digest.FromBytes(blob), ""); err != nil {
			return err
		}
	}
	_, err := g.r.clients.PutManifest(ctx, repository, images.PutManifest{Content: im.content, Tags: []string{tag}})
	return err
}

// faultyRound runs uploads and a round that may lose the quorum, for example while it reserves the
// name of a snapshot.
func (g groupsSim) faultyRound(p *simProcess) {
	g.withFault(30, func() { p.Upload(g.begin("upload", p), g.chance(50)) })
	status := g.runRound(g.r, p, func(ctx context.Context) (status bucket.Status, _ error) {
		var err error
		g.withFault(60, func() { status, err = p.Round(ctx, true) })
		if err != nil {
			g.logf("%s cannot report its round: %v", g.r, err)
			return bucket.Status{}, nil
		}
		return status, nil
	})
	if len(status.OpenBranches) > 0 {
		g.failf("a lost quorum starts another branch")
	}
}

// heal settles the refused requests, and then requires an exact restore into new groups.
func (g groupsSim) heal() {
	for _, down := range []uint32{1, 2, 3, 0} {
		g.keepDown(down)
		g.read(g.r.clients)
	}
	g.advance(2 * time.Hour)
	g.collect(g.r)
	// A refused push can leave a manifest that no list names, or a tag in a repository that the
	// catalog lacks. Both can be read, but the backup need not have them. All other doubts end now,
	// but not for earlier snapshots.
	listed, _, err := g.r.clients.Repositories(g.t.Context(), "", len(simRepositories))
	require.NoError(g.t, err)
	isUnsettled := func(name string, _ digest.Digest) bool { return g.r.doubtUntil[name] == math.MaxInt }
	for name, until := range g.r.doubtUntil {
		repository, _, _ := strings.Cut(name, ":")
		if !strings.Contains(name, "@") && slices.Contains(listed, repository) {
			g.r.doubtUntil[name] = min(until, len(g.r.log)-1)
		}
	}
	for i := range g.r.processes {
		g.restart(g.r, i)
	}
	status, err := g.sync(g.r)
	if err != nil || status.State != bucket.StateInSync {
		g.failf("healthy groups have the state %s: %v %v", status.State, err, status.Advice())
	}
	want := g.read(g.r.clients)
	g.stop(g.r)

	disk, _ := g.newGroups()
	opened := g.openStore(disk.groups)
	_, err = restore.New(opened, g.checker, restore.Options{Claim: true, TempDir: g.dir}).Run(g.t.Context())
	require.NoError(g.t, err)
	disk.log = []contents{g.read(opened)}
	g.checkPulls(opened, disk.log[0])
	got := maps.Clone(disk.log[0])
	maps.DeleteFunc(got, isUnsettled)
	maps.DeleteFunc(want, isUnsettled)
	if !maps.Equal(want, got) {
		g.failf("new groups have %v instead of %v", got, want)
	}
	status, err = g.sync(g.start(disk))
	if err != nil || status.State != bucket.StateInSync {
		g.failf("new groups have the state %s: %v %v", status.State, err, status.Advice())
	}
}
