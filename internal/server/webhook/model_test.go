package webhook

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// The model has a webhook of the configuration that takes all events, and one of a team that takes
// the tags v*. It keeps its own account of what must happen to each event. Other machines use its
// storage too. TestModelOfCrashes covers a single server, and the announcements of a start.
const fileHook, teamHook = "file", "deploy"

// promise is an acknowledged event for one webhook.
type promise struct {
	hook, action, repository, tag string
	at                            time.Time
	id                            string

	// mustLose is the reason why a start has to drop the event, which may then no longer be sent.
	mustLose   []reason
	mayRepeat  bool // a kill has followed its arrival or its loss
	mayVanish  bool // the file lacked it after a fault
	seemsOld   bool // a full disk took no heartbeats, so the stop seems longer
	hasArrived bool
	isLost     bool
	refusals   []int // the statuses of the failed attempts; 0 is a timeout
}

func (p *promise) isSettled() bool { return p.hasArrived || p.isLost || p.mayVanish }

type model struct {
	t   *testing.T
	rng *rand.Rand

	n      *Notifier
	disk   *fakeDisk
	isOff  map[string]bool
	reload int
	backup *fakeDisk // a copy of the data directory, or nil
	copied time.Time

	mu        sync.Mutex // guards the rest, which receivers and the log use
	run       int        // counts the processes, so that a killed one has no effect
	promises  []*promise // the actor of an event is the time of its promises
	tags      map[string]map[string]time.Time
	isPassive bool
	status    map[string]int // of each receiver; 0 hangs, and -1 refuses connections
	last      map[string]time.Time
	teamLost  int
	outcomes  map[string]int
}

func (m *model) IsPassive(context.Context) (bool, error) { return m.isPassive, nil }

func (m *model) TagsSetAfter(_ context.Context, repository string, after time.Time, also ...string) (set []*images.SetTag, _ error) {
	for name, at := range m.tags[repository] {
		if at.After(after) || slices.Contains(also, name) {
			set = append(set, &images.SetTag{Name: name, Moved: at, Changed: at, Pushed: at, IsServed: true})
		}
	}
	return set, nil
}

// promiseOf returns nil for the announcement of a start. It requires m.mu.
func (m *model) promiseOf(hook string, body []byte) *promise {
	var envelope struct{ Events []event }
	if err := json.Unmarshal(body, &envelope); err != nil {
		panic(err)
	}
	e := envelope.Events[0]
	if e.Actor.Name == "" {
		return nil
	}
	i := slices.IndexFunc(m.promises, func(p *promise) bool { return p.hook == hook && p.at.Format(time.RFC3339Nano) == e.Actor.Name })
	p := m.promises[i]
	if p.id != "" && p.id != e.ID {
		m.t.Errorf("the ID has changed: %+v", p)
	}
	p.id = e.ID
	return p
}

func (m *model) receiver(hook string, run int) receiverFunc {
	return func(r *http.Request) (int, error) {
		body, _ := io.ReadAll(r.Body)
		switch status := m.receive(hook, run, body); status {
		case 0:
			<-r.Context().Done()
			return 0, context.DeadlineExceeded
		case -1:
			return 0, syscall.ECONNREFUSED
		default:
			return status, nil
		}
	}
}

func (m *model) receive(hook string, run int, body []byte) (status int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if run != m.run {
		return -1
	}
	p := m.promiseOf(hook, body)
	if p == nil {
		return m.status[hook]
	}
	if len(p.mustLose) > 0 {
		m.t.Errorf("an old event was sent although %s: %+v", p.mustLose[0], p)
	}
	if status = m.status[hook]; status != http.StatusOK {
		p.refusals = append(p.refusals, status)
		return status
	}
	if !p.at.After(m.last[hook]) || (p.isSettled() && !p.mayRepeat && !p.mayVanish) {
		m.t.Errorf("an event is out of order: %+v", p)
	}
	for _, older := range m.promises {
		if older.hook == hook && older.at.Before(p.at) && !older.isSettled() {
			m.t.Errorf("an event was skipped: %+v", older)
		}
	}
	m.last[hook] = p.at
	p.hasArrived = true
	m.outcomes["arrived"]++
	return status
}

// modelLog learns of the losses from the log, as an operator does.
type modelLog struct {
	*model
	process int
}

func (l modelLog) Write(text []byte) (int, error) {
	var line struct {
		Msg, Endpoint, Webhook, Event string
		Reason                        reason
		Stored                        bool
	}
	if err := json.Unmarshal(text, &line); err != nil {
		panic(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if line.Event == "" || line.Stored || l.process != l.run {
		return len(text), nil
	}
	if line.Webhook == teamHook {
		l.teamLost--
	}
	p := l.promiseOf(line.Endpoint+line.Webhook, []byte(line.Event))
	if p == nil {
		return len(text), nil
	}
	if line.Msg == "dropped an event" && !l.justifies(p, line.Reason) {
		l.t.Errorf("an event is lost without cause, because %s: %+v", line.Reason, p)
	}
	if line.Msg == "unsent event" && !l.isOff[p.hook] && !l.disk.isFull && !p.mayVanish {
		l.t.Errorf("an event is not stored: %+v", p)
	}
	p.isLost = true
	l.outcomes[string(line.Reason)]++
	return len(text), nil
}

func (m *model) justifies(p *promise, why reason) bool {
	switch {
	case slices.Contains(p.mustLose, why), why == stoppedTooLong && p.seemsOld:
		return true
	case why == superseded, why == stoppedTooLong:
		return p.isSettled()
	case why == hookStopped:
		return m.isOff[p.hook]
	case why == unconfirmed:
		return p.hook == teamHook && len(p.refusals) >= maxUnconfirmed
	case why == "the receiver answered 400 Bad Request":
		return slices.Contains(p.refusals, http.StatusBadRequest)
	case why == "the receiver answered 500 Internal Server Error":
		return slices.Contains(p.refusals, http.StatusInternalServerError) && time.Since(p.at) >= maxRetryTime
	}
	return false
}

func (m *model) endpoints() []config.Endpoint {
	return []config.Endpoint{{Name: fileHook, URL: fmt.Sprint("http://receiver.test/", m.reload), Backoff: time.Minute, Disabled: m.isOff[fileHook]}}
}

func (m *model) syncTeam() {
	hook := hookOf("shop", "http://receiver.test")
	hook.Tags = []string{"v*"}
	hook.Actions = []string{api.ActionPush, api.ActionDelete, api.ActionVulnerability}
	running := []TeamHook{hook}
	if m.isOff[teamHook] {
		running = nil
	}
	m.n.SetTeamHooks(running, func(string) bool { return true })
}

func (m *model) start() {
	run := m.run
	c := new(config.Config)
	c.Notifications.Endpoints = m.endpoints()
	m.n = New(c, Options{
		Tasks: task.NewRunner(nil), Log: slog.New(slog.NewJSONHandler(modelLog{m, run}, nil)), Disk: m.disk, IsShared: true, transport: m.receiver(fileHook, run),
		OnTeamLoss: func(l TeamLoss) {
			m.mu.Lock()
			defer m.mu.Unlock()
			if run == m.run {
				m.teamLost += l.Events
			}
		},
	})
	m.n.fakeTeamReceivers(m.receiver(teamHook, run))
	_, err := m.n.Resume(m.t.Context(), m) // The team's webhook is not known yet.
	require.NoError(m.t, err)
	m.syncTeam()
	isDone, err := m.n.Resume(m.t.Context(), m)
	require.NoError(m.t, err)
	for _, q := range m.n.allQueues() {
		require.False(m.t, m.isOff[q.Name] && q.length() > 0, "an event outlives its webhook")
	}
	require.True(m.t, isDone)
}

var (
	modelRepositories = []string{"teams/shop/app", "teams/shop/api"}
	modelTags         = []string{"v1", "v2", "v3", "dev", images.CosignTags(digest.FromString(""))[0]}
)

func pick[T any](m *model, values ...T) T { return values[m.rng.IntN(len(values))] }

func selectsInModel(hook, tag string) bool { return hook == fileHook || strings.HasPrefix(tag, "v") }

// setTag changes the storage without an event, as another machine does.
func (m *model) setTag() (repository, tag string) {
	time.Sleep(time.Millisecond)
	repository, tag = pick(m, modelRepositories...), pick(m, modelTags...)
	m.tags[repository][tag] = time.Now()
	return repository, tag
}

func (m *model) change() {
	time.Sleep(time.Millisecond)
	p := promise{action: pick(m, api.ActionPush, api.ActionPush, api.ActionPush, api.ActionDelete, api.ActionVulnerability), repository: pick(m, modelRepositories...)}
	switch p.action {
	case api.ActionPush:
		p.repository, p.tag = m.setTag()
	case api.ActionDelete:
		p.tag = "v0"
	}
	p.at = time.Now()
	m.mu.Lock()
	for _, hook := range []string{fileHook, teamHook} {
		if !m.isOff[hook] && (p.tag == "" || selectsInModel(hook, p.tag)) {
			p.hook = hook
			m.promises = append(m.promises, new(p))
		}
	}
	m.mu.Unlock()
	m.n.Notify(nil, api.Event{Action: p.action, Repository: p.repository, Tags: []string{p.tag}, User: p.at.Format(time.RFC3339Nano), Findings: make([]scan.Finding, 1)})
}

// restart stops or kills the registry, lets things happen meanwhile, and starts it.
func (m *model) restart() {
	isKill := m.rng.IntN(2) == 0
	if isKill {
		synctest.Wait()
	} else {
		m.n.Close()
		require.Zero(m.t, m.teamLost, "the team's activity differs from the log")
	}
	old, wasFull, stopped := m.n, m.disk.isFull, time.Now()
	hadFault := wasFull
	m.mu.Lock()
	m.disk = m.disk.clone()
	if m.backup != nil && time.Since(m.copied) > maxStop {
		m.disk, m.backup = m.backup, nil
		stopped = m.copied
		hadFault = true
		m.outcomes["restored a copy"]++
	}
	m.run++
	m.teamLost = 0
	m.mu.Unlock()
	if isKill {
		old.Close() // ends its goroutines
	}
	if file := m.disk.queueFile(); len(file.content) > 0 && m.rng.IntN(5) == 0 {
		file.content = bytes.Clone(file.content)
		file.content[m.rng.IntN(len(file.content))] ^= 1
		m.disk.files[datadir.WebhookQueue] = file
		hadFault = true
	}
	for range pick(m, 0, 0, 1, 2) {
		m.setTag()
	}
	time.Sleep(pick(m, 0, 0, 0, time.Minute, 55*time.Minute, 61*time.Minute))
	m.isPassive = m.rng.IntN(10) == 0
	if hook := pick(m, fileHook, teamHook); m.rng.IntN(8) == 0 {
		m.isOff[hook] = !m.isOff[hook]
	}
	m.judge(time.Since(stopped), isKill, hadFault, wasFull)
	m.start()
}

// judge works out which events a start must drop.
func (m *model) judge(stop time.Duration, wasKilled, hadFault, wasFull bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	inFile := make(map[*promise]bool)
	announced := make(map[string]time.Time) // by an earlier start
	readRecords(bytes.NewReader(m.disk.queueFile().content), func(r record, _ int) {
		if r.Added == 0 {
			return
		}
		if p := m.promiseOf(r.Webhook.Name, r.body); p != nil {
			inFile[p] = true
		} else {
			announced[r.Webhook.Name+r.Event.Repository+r.Event.Tag] = r.Event.Stamp
		}
	})
	if wasKilled || hadFault {
		clear(m.last) // The events whose removal was not stored arrive again, in order.
	}
	for _, p := range m.promises {
		p.mayRepeat = p.mayRepeat || (p.isSettled() && (wasKilled || hadFault))
		p.mayVanish = p.mayVanish || (hadFault && !inFile[p])
	}
	for _, p := range m.promises {
		p.mustLose = nil
		for why, applies := range map[reason]bool{
			stoppedTooLong: stop > maxStop, passive: m.isPassive, hookStopped: m.isOff[p.hook], superseded: m.isSuperseded(p, inFile, announced),
		} {
			if applies {
				p.mustLose = append(p.mustLose, why)
			}
		}
		p.seemsOld = wasFull && time.Since(p.at) > maxStop
	}
}

// isSuperseded reports whether a receiver that gets the event would end on an older release.
func (m *model) isSuperseded(p *promise, inFile map[*promise]bool, announced map[string]time.Time) bool {
	if p.action != api.ActionPush || images.AttachedTo(p.tag) != "" {
		return false
	}
	for tag, at := range m.tags[p.repository] {
		follows := slices.ContainsFunc(m.promises, func(other *promise) bool {
			return other.hook == p.hook && other.at.Equal(at) && inFile[other] && (!other.isSettled() || other.mayRepeat)
		})
		follows = follows || !at.After(announced[p.hook+p.repository+tag])
		if at.After(p.at) && images.AttachedTo(tag) == "" && selectsInModel(p.hook, tag) && !follows {
			return true
		}
	}
	return false
}

func (m *model) setStatus(hook string, status int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.status[hook] = status
}

func (m *model) step() {
	switch hook, n := pick(m, fileHook, teamHook), m.rng.IntN(21); {
	case n < 8:
		m.change()
	case n < 11:
		m.setStatus(hook, pick(m, 200, 200, 503, 503, -1, 0, 504, 500, 400))
	case n < 13:
		time.Sleep(pick(m, time.Second, time.Minute, 10*time.Minute, 70*time.Minute))
	case n < 14:
		m.setTag()
	case n < 15:
		m.reload++
		m.isOff[hook] = m.rng.IntN(4) == 0
		m.n.SetEndpoints(m.endpoints())
		m.syncTeam()
	case n < 16:
		m.disk.locked(func() { m.disk.isFull = !m.disk.isFull })
		time.Sleep(retryDelay + 2*syncDelay)
	case n < 17:
		m.backup = m.disk.clone()
		m.copied = time.Now()
	default:
		m.restart()
	}
	synctest.Wait()
}

func TestModel(t *testing.T) {
	longtest.Skip(t)
	outcomes := make(map[string]int)
	for seed := range seedtest.Range(t, 0, 60) {
		synctest.Test(t, func(t *testing.T) {
			m := &model{
				t: t, rng: rand.New(rand.NewPCG(seed, 0)), disk: newFakeDisk(), isOff: make(map[string]bool), outcomes: outcomes,
				tags:   map[string]map[string]time.Time{modelRepositories[0]: {}, modelRepositories[1]: {}},
				status: map[string]int{fileHook: 503, teamHook: 503}, last: make(map[string]time.Time),
			}
			m.start()
			for range 50 {
				m.step()
			}
			m.setStatus(fileHook, http.StatusOK)
			m.setStatus(teamHook, http.StatusOK)
			time.Sleep(2 * maxTeamBackoff)
			m.n.Close()
			for _, p := range m.promises {
				require.True(t, p.isSettled(), "an event is lost silently: %+v", p)
			}
		})
	}
	if seedtest.IsDefault() && !t.Failed() {
		for _, outcome := range []reason{"arrived", "restored a copy", stoppedTooLong, passive, hookStopped, superseded, unconfirmed} {
			require.NotZero(t, outcomes[string(outcome)], outcome)
		}
	}
}

// Without -planted, the test checks only that the edits apply.
func TestModelFindsPlantedBugs(t *testing.T) {
	const sent, causeless = "an old event was sent although ", "is lost without cause"
	bugs := []struct{ name, file, old, new, symptom string }{
		{"a long stop is ignored", "resume.go", "time.Since(stopped).Abs() > maxStop", "OLD && !BUG", sent + string(stoppedTooLong)},
		{"a later tag is ignored", "reconcile.go", "isShared && slices.ContainsFunc(withoutEvent, at.precedes)", "OLD && !BUG", sent + string(superseded)},
		{"a passive copy sends", "resume.go", "q.lose(passive, isRestored)", "if !BUG { OLD }", sent + string(passive)},
		{"a stopped webhook keeps its events", "teams.go", "case isStored(q.ID):", "case BUG:\nOLD", "outlives its webhook"},
		{"a disabled endpoint keeps its events", "reload.go", "!isUsed[q]", "OLD && !BUG", "outlives its webhook"},
		{"an unknown webhook counts as removed", "resume.go", "isDone = isDone && !q.isHeldBack()", "OLD; if BUG { q.lose(hookRemoved, isRestored) }", causeless},
		{"other tags count", "backlog.go", "b.to.selects(eventOfTag(b.repository, t), t.Name)", "(OLD || BUG)", "must not be announced"},
		{"there is no heartbeat", "journal.go", "beat = time.After(heartbeat)", "if !BUG { OLD }", causeless},
		{"the response precedes the write", "notifier.go", "n.awaitJournal(r)", "if !BUG { OLD }", "an event "},
		{"the tag precedes the intent", "intent.go", "q.openIntent(number, i)", "if !BUG { OLD }", "is never announced"},
		{"a rewrite forgets the intents", "intent.go", "maps.Copy(all, q.restoredIntents)", "if !BUG { OLD }", "is never announced"},
		{"a single server drops events", "reconcile.go", "case !isStale && !isSuperseded:", "case BUG && hasSuccessor: lost[e.number] = superseded\nOLD", "although its tag is unchanged"},
		{"the newest release is not announced", "reconcile.go", "newest.Pushed.After(end.pushed)", "OLD && !BUG", "ends on an older release"},
		{"an import is a release", "reconcile.go", "!t.IsImported", "(OLD || BUG)", "must not be announced"},
		{"a first copy is announced", "backlog.go", "!t.IsUnreported", "(OLD || BUG)", "must not be announced"},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	t.Setenv("ELLIPTICS_TEST_LONG", "1")
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Contains(t, program.Run(t, bug.name, "-test.run=TestModel$|TestModelOfCrashes"), bug.symptom)
		})
	}
}
