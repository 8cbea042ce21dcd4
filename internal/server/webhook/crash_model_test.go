package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// This model uses the real image store. It plays each scenario once for every write of its last
// request, and kills the registry just before that write, whether it goes to the storage or to the
// journal. The webhook selects the tags v* of images, but not those of indexes.

var errKilled = errors.New("the process was killed")

// process is a run of the registry, which dies after a number of writes.
type process struct {
	writesLeft atomic.Int64
	store      *images.Store
	notifier   *Notifier
}

func (p *process) isDead() bool { return p.writesLeft.Load() < 0 }

func (p *process) write(change func() error) error {
	if p.writesLeft.Add(-1) < 0 {
		return errKilled
	}
	return change()
}

type mortalStore struct {
	kv.Store
	*process
}

func (s mortalStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	return s.write(func() error { return s.Store.Write(ctx, group, key, w) })
}

// mortalLog is the storage of a single server, whose requests report only after their sync.
type mortalLog struct{ mortalStore }

func (s mortalLog) Syncer() func(context.Context) error {
	return func(context.Context) error { return s.write(func() error { return nil }) }
}

func (mortalLog) SyncKey(context.Context, string) error { return nil }

type mortalDisk struct {
	Disk
	*process
}

func (d mortalDisk) Append(f datadir.File, content []byte) error {
	return d.write(func() error { return d.Disk.Append(f, content) })
}

func (d mortalDisk) Rename(from, to datadir.File) error {
	return d.write(func() error { return d.Disk.Rename(from, to) })
}

func (d mortalDisk) Remove(f datadir.File) error {
	return d.write(func() error { return d.Disk.Remove(f) })
}

// activeStorage is the storage of a registry that is not passive.
type activeStorage struct{ *images.Store }

func (activeStorage) IsPassive(context.Context) (bool, error) { return false, nil }

// setting is a change of a tag that the model has seen in the storage. A deletion has no digest.
type setting struct {
	db.Tag
	at                       time.Time // the start of its operation
	byRequest, isInterrupted bool
}

type lostEvent struct {
	event
	why reason
}

type crashModel struct {
	t        *testing.T
	rng      *rand.Rand
	isShared bool
	limit    int

	groups  *imagestest.MemStore
	disk    *fakeDisk
	local   *images.Store // for commands and other machines, whose changes have no events here
	config  v1.Descriptor
	running *process

	settings  []*setting
	current   map[string]*setting
	pushed    map[digest.Digest]int // each push has a new manifest
	isIndex   map[digest.Digest]bool
	isBlocked map[digest.Digest]bool

	mu      sync.Mutex // guards the rest
	isDown  bool
	arrived []event
	lost    []lostEvent
}

func decodeEnvelope(body []byte) event {
	var envelope struct{ Events []event }
	if err := json.Unmarshal(body, &envelope); err != nil {
		panic(err)
	}
	return envelope.Events[0]
}

type crashLog struct {
	*crashModel
	*process
}

func (l crashLog) Write(text []byte) (int, error) {
	var line struct {
		Msg, Event string
		Reason     reason
	}
	err := json.Unmarshal(text, &line)
	if line.Msg == "dropped an event" && !l.isDead() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.lost = append(l.lost, lostEvent{decodeEnvelope([]byte(line.Event)), line.Reason})
	}
	return len(text), err
}

func (m *crashModel) receiver(p *process) receiverFunc {
	return func(r *http.Request) (int, error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.isDown || p.isDead() {
			return http.StatusServiceUnavailable, nil
		}
		body, err := io.ReadAll(r.Body)
		m.arrived = append(m.arrived, decodeEnvelope(body))
		return http.StatusOK, err
	}
}

func (m *crashModel) setDown(isDown bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isDown = isDown
}

// start reports whether it has found a stored event of a release.
func (m *crashModel) start(writes int64) (hadRelease bool) {
	time.Sleep(time.Second)
	p := new(process)
	p.writesLeft.Store(math.MaxInt64)
	var groups kv.Store = mortalStore{m.groups, p}
	if !m.isShared {
		groups = mortalLog{mortalStore{m.groups, p}}
	}
	p.store = imagestest.NewStore(m.t, groups, db.Options{})
	require.NoError(m.t, p.store.ReadDenylist(m.t.Context()))
	p.writesLeft.Store(writes)
	c := new(config.Config)
	c.Notifications.Endpoints = []config.Endpoint{{Name: "deploy", URL: "http://receiver.test", Tags: []string{"v*"}, IgnoredMediaTypes: []string{v1.MediaTypeImageIndex}}}
	p.notifier = New(c, Options{
		Tasks: task.NewRunner(nil), Log: slog.New(slog.NewJSONHandler(crashLog{m, p}, nil)), Disk: mortalDisk{m.disk, p}, IsShared: m.isShared,
		Now: func() time.Time { return p.store.Records().Now().Time() }, transport: m.receiver(p), queueLimit: m.limit,
	})
	p.store.Watch(func(_ context.Context, c images.Change) { p.notifier.NotifyOfChange(nil, c) })
	p.store.WatchIntents(func(_ context.Context, c images.Change) func() { return p.notifier.Intend(nil, EventOf(c)) })
	m.running = p
	hadRelease = slices.ContainsFunc(p.notifier.endpoints[0].queue.events(), func(e queuedEvent) bool { return e.Action == api.ActionPush })
	isDone, err := p.notifier.Resume(m.t.Context(), activeStorage{p.store})
	require.NoError(m.t, err)
	require.True(m.t, isDone)
	return hadRelease
}

func (m *crashModel) kill() {
	synctest.Wait()
	m.running.writesLeft.Store(-1)
	m.running.notifier.Close()
}

var crashTags = []string{"v1", "v2", "v3", "v4", "v5", "dev"}

func (m *crashModel) pickTag() string { return crashTags[m.rng.IntN(len(crashTags))] }

func (m *crashModel) push(s *images.Store, put images.PutManifest) {
	annotations := map[string]string{"n": fmt.Sprint(len(m.pushed))}
	put.Content = imagestest.Image(m.t, m.config, func(image *v1.Manifest) { image.Annotations = annotations })
	isIndex := m.rng.IntN(8) == 0
	if isIndex {
		put.Content = fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"manifests":[],"annotations":{"n":%q}}`, v1.MediaTypeImageIndex, annotations["n"])
	}
	d := digest.FromBytes(put.Content)
	m.pushed[d] = len(m.pushed) + 1
	m.isIndex[d] = isIndex
	put.Tags = []string{m.pickTag()}
	if m.rng.IntN(3) == 0 {
		put.Tags = append(put.Tags, m.pickTag())
	}
	_, _ = s.PutManifest(m.t.Context(), "app", put)
}

// operate runs an operation, which may fail, and notes what it has changed.
func (m *crashModel) operate(byRequest bool, operation func()) {
	time.Sleep(10 * time.Millisecond)
	at := time.Now()
	operation()
	synctest.Wait()
	tags, err := m.local.ReadTags(m.t.Context(), "app", crashTags)
	require.NoError(m.t, err)
	slices.SortStableFunc(tags, func(a, b *db.Tag) int { return a.Set.Compare(b.Set) })
	for _, t := range tags {
		if known := m.current[t.Name]; !t.Set.IsZero() && (known == nil || t.ChangedSince(&known.Tag)) {
			m.current[t.Name] = &setting{Tag: *t, at: at, byRequest: byRequest, isInterrupted: byRequest && m.running.isDead()}
			m.settings = append(m.settings, m.current[t.Name])
		}
	}
	time.Sleep(10 * time.Millisecond)
}

// request sends a random request, which gets the given number of writes.
func (m *crashModel) request(writes int64) {
	ctx, s, n := m.t.Context(), m.running.store, m.rng.IntN(10)
	if n >= 8 {
		m.operate(true, func() {
			_, _ = imagestest.AsAdmin(s, "alice").RemoveRepository(ctx, images.RemoveRepository{Repository: "app"})
		})
	}
	m.running.writesLeft.Store(writes)
	m.operate(true, func() {
		switch {
		case n < 5:
			m.push(s, images.PutManifest{By: "alice"})
		case n < 6:
			_ = imagestest.DeleteTag(ctx, s, "app", m.pickTag(), "alice")
		case n < 8:
			_, _ = s.Undelete(ctx, images.Undelete{Repository: "app", Tag: m.pickTag(), By: "alice"})
		default:
			_, _ = s.Undelete(ctx, images.Undelete{Repository: "app", By: "alice"})
		}
	})
}

// changeLocally makes a random change without an event.
func (m *crashModel) changeLocally() {
	m.operate(false, func() {
		switch ctx := m.t.Context(); m.rng.IntN(7) {
		case 0, 1:
			m.push(m.local, images.PutManifest{By: "(root)"})
		case 2:
			m.push(m.local, images.PutManifest{By: db.ByImport, Imported: true, Way: permit.FileImport})
		case 3: // A follower's first copy has the same user as its other changes.
			m.push(m.local, images.PutManifest{By: "alice", Unreported: true})
		case 4:
			_ = imagestest.DeleteTag(ctx, m.local, "app", m.pickTag(), "(root)")
		case 5:
			_, _ = m.local.Undelete(ctx, images.Undelete{Repository: "app", Tag: m.pickTag(), By: "(root)"})
		case 6:
			if s := m.current[m.pickTag()]; s != nil && s.Digest != "" {
				require.NoError(m.t, m.local.Block(ctx, denylist.Entry{Image: denylist.ImageName(s.Digest), Digest: s.Digest, Reason: "a worm", By: "(root)"}))
				m.isBlocked[s.Digest] = true
			}
		}
	})
}

func (m *crashModel) isSelected(s *setting) bool {
	return s.Digest != "" && strings.HasPrefix(s.Name, "v") && !m.isIndex[s.Digest]
}

func (m *crashModel) isServed(s *setting) bool {
	return m.current[s.Name] == s && !m.isBlocked[s.Digest]
}

func (s *setting) isAnnouncedBy(e event) bool {
	return e.Target.Tag == s.Name && e.Target.Digest == s.Digest && !e.Timestamp.Before(s.at)
}

func (m *crashModel) isLost(s *setting, reasons ...reason) bool {
	return slices.ContainsFunc(m.lost, func(e lostEvent) bool { return s.isAnnouncedBy(e.event) && slices.Contains(reasons, e.why) })
}

// checkEvents checks which events have arrived, and which are lost.
func (m *crashModel) checkEvents(killed time.Time) {
	excuses := []reason{queueFull}
	if m.isShared {
		excuses = append(excuses, superseded, outdated)
	}
	for _, s := range m.settings {
		isOwed := s.byRequest && m.isSelected(s) && m.isServed(s) && (!m.isShared || !s.isInterrupted)
		if isOwed && !slices.ContainsFunc(m.arrived, s.isAnnouncedBy) && !m.isLost(s, excuses...) {
			m.t.Errorf("the tag %s is never announced", s.Name)
		}
	}
	for _, e := range m.arrived {
		if s := m.current[e.Target.Tag]; e.Timestamp.After(killed) {
			isRelease := s.By != db.ByImport && !s.Unreported
			if !s.isAnnouncedBy(e) || !m.isSelected(s) || !m.isServed(s) || !isRelease {
				m.t.Errorf("the tag %s must not be announced", s.Name)
			}
		}
	}
	for _, e := range m.lost {
		if !m.isShared && e.why != queueFull && !m.current[e.Target.Tag].at.After(e.Timestamp) {
			m.t.Errorf("an event of %s is dropped although its tag is unchanged", e.Target.Tag)
		}
	}
}

// checkEnd compares the receiver's last release with the one that it would have without the crash,
// and with the releases that were pushed during the stop.
func (m *crashModel) checkEnd(hadRelease bool) {
	got, want := 0, 0
	for _, e := range m.arrived {
		if e.Action == api.ActionPush {
			got = m.pushed[e.Target.Digest]
		}
	}
	var last *setting
	for _, s := range m.settings {
		if !s.byRequest || !m.isSelected(s) || m.isLost(s, queueFull) {
			continue
		}
		// With shared storage, an undelete reports its tags in any order.
		isRacing := m.isShared && last != nil && last.at.Equal(s.at)
		if !isRacing || m.pushed[s.Digest] < m.pushed[last.Digest] {
			last = s
		}
	}
	if last != nil && m.isServed(last) && !m.isLost(last, outdated) {
		want = m.pushed[last.Digest]
	}
	for _, s := range m.settings {
		if hadRelease && s.By == "(root)" && !s.Undeleted && m.isSelected(s) && m.isServed(s) {
			want = max(want, m.pushed[s.Digest])
		}
	}
	if got < want {
		m.t.Errorf("the receiver ends on an older release: push %d instead of %d", got, want)
	}
}

// playCrash reports whether the kill has interrupted the last request.
func playCrash(t *testing.T, seed uint64, writes int64, outcomes map[reason]int) (wasInterrupted bool) {
	rng := rand.New(rand.NewPCG(seed, 0))
	m := &crashModel{
		t: t, rng: rng, isShared: seed%4 == 3, limit: []int{0, 0, 2000}[rng.IntN(3)], groups: imagestest.NewMemStore(1), disk: newFakeDisk(),
		current: make(map[string]*setting), pushed: make(map[digest.Digest]int), isIndex: make(map[digest.Digest]bool), isBlocked: make(map[digest.Digest]bool),
	}
	m.local = imagestest.NewStore(t, m.groups, db.Options{})
	m.config = imagestest.PutBlob(t, m.local, "app", []byte("{}"))
	m.start(math.MaxInt64)
	outage := rng.IntN(8)
	for i := range 6 {
		m.setDown(i >= outage)
		m.request(math.MaxInt64)
	}
	m.request(writes)
	wasInterrupted = m.running.isDead()
	m.kill()
	killed := time.Now()

	m.rng = rand.New(rand.NewPCG(seed, uint64(writes)))
	for range m.rng.IntN(3) {
		m.changeLocally()
	}
	time.Sleep([]time.Duration{0, 55 * time.Minute}[m.rng.IntN(2)])
	hadRelease := m.start(m.rng.Int64N(10))
	m.kill()
	m.setDown(false)
	m.start(math.MaxInt64)
	time.Sleep(time.Minute)
	m.running.notifier.Close()

	m.checkEvents(killed)
	m.checkEnd(hadRelease)
	for _, e := range m.lost {
		outcomes[e.why]++
	}
	if slices.ContainsFunc(m.settings, func(s *setting) bool { return s.isInterrupted && m.isSelected(s) }) {
		outcomes["interrupted"]++
	}
	if t.Failed() {
		t.Logf("killed after %d writes", writes)
		for _, s := range m.settings {
			t.Logf("set %s to push %d by %s, interrupted: %t", s.Name, m.pushed[s.Digest], s.By, s.isInterrupted)
		}
		for _, e := range m.arrived {
			t.Logf("arrived: %s %s of push %d", e.Action, e.Target.Tag, m.pushed[e.Target.Digest])
		}
		for _, e := range m.lost {
			t.Logf("lost: %s %s of push %d, because %s", e.Action, e.Target.Tag, m.pushed[e.Target.Digest], e.why)
		}
	}
	return wasInterrupted
}

func TestModelOfCrashes(t *testing.T) {
	longtest.Skip(t)
	outcomes := make(map[reason]int)
	for seed := range seedtest.Range(t, 0, 16) {
		for writes, isInterrupted := int64(0), true; isInterrupted; writes++ {
			synctest.Test(t, func(t *testing.T) { isInterrupted = playCrash(t, seed, writes, outcomes) })
		}
	}
	t.Log(outcomes)
	if seedtest.IsDefault() && !t.Failed() {
		for _, outcome := range []reason{"interrupted", queueFull, superseded, outdated} {
			require.NotZero(t, outcomes[outcome], outcome)
		}
	}
}
