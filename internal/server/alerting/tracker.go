package alerting

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
)

const (
	// roundInterval is the pause between two observations, and the first pause after a failure.
	roundInterval = 30 * time.Second
	maxRetryPause = time.Hour
	// maxUnconfirmed limits the copies that a receiver shows if it accepts them too slowly.
	maxUnconfirmed = 3
	memoryTimeout  = 3 * time.Second
)

// Sender is implemented by webhook.Notifier.
type Sender interface {
	AlertEndpoints() []string
	SendAlert(ctx context.Context, endpoint string, a webhook.Alert) error
}

// Memory holds one value for all members of a cluster. Load returns nil if there is none.
type Memory interface {
	Load(context.Context) ([]byte, error)
	Save(context.Context, []byte) error
}

// Tracker sends the problems of a registry. Only Run may use it.
type Tracker struct {
	observe func(context.Context) Observation
	sender  Sender
	memory  Memory
	alerts  map[key]*alert
}

type key struct {
	Endpoint string `json:"endpoint"`
	Code     string `json:"code"`
}

// New returns a Tracker. It calls observe only while an endpoint asks for problems.
func New(observe func(context.Context) Observation, sender Sender, memory Memory) *Tracker {
	return &Tracker{observe: observe, sender: sender, memory: memory, alerts: make(map[key]*alert)}
}

// Run sends messages until ctx ends.
func (t *Tracker) Run(ctx context.Context) {
	for range loop.Every(ctx, roundInterval) {
		t.round(ctx)
	}
}

func (t *Tracker) round(ctx context.Context) {
	endpoints := t.sender.AlertEndpoints()
	maps.DeleteFunc(t.alerts, func(k key, _ *alert) bool { return !slices.Contains(endpoints, k.Endpoint) })
	if len(endpoints) == 0 {
		return
	}
	o := t.observe(ctx)
	if ctx.Err() != nil {
		return
	}
	now := time.Now()
	t.sync(ctx)
	t.note(&o, endpoints, now)
	for _, k := range t.keys() {
		a := t.alerts[k]
		kind := a.due(now, time.Duration(o.Rank)*memberDelay)
		if kind == "" || now.Before(a.retryAt) || !slices.Contains(endpoints, k.Endpoint) {
			continue
		}
		if t.send(ctx, k, kind, now) {
			t.sync(context.WithoutCancel(ctx)) // A shutdown must not cause a duplicate.
		}
	}
}

func (t *Tracker) alert(k key) *alert {
	if t.alerts[k] == nil {
		t.alerts[k] = new(alert)
	}
	return t.alerts[k]
}

func (t *Tracker) keys() []key {
	return slices.SortedFunc(maps.Keys(t.alerts), func(a, b key) int {
		return cmp.Or(cmp.Compare(a.Endpoint, b.Endpoint), cmp.Compare(a.Code, b.Code))
	})
}

func (t *Tracker) note(o *Observation, endpoints []string, now time.Time) {
	present := o.announced()
	for code, p := range present {
		for _, endpoint := range endpoints {
			t.alert(key{endpoint, code}).notePresent(p, now)
		}
	}
	for k, a := range t.alerts {
		if _, isPresent := present[k.Code]; isPresent {
			continue
		}
		a.noteAbsent(o, now)
		if a.last.isOpen() && slices.Contains(o.Muted, k.Code) { // It has not ended, so say nothing.
			a.last = a.after(webhook.AlertEnded, now)
		}
	}
}

// send makes one attempt, and reports whether the message counts as delivered.
func (t *Tracker) send(ctx context.Context, k key, kind webhook.AlertKind, now time.Time) bool {
	a := t.alerts[k]
	next := a.after(kind, now)
	message := webhook.Alert{Kind: kind, Code: k.Code, Description: describe(k.Code), Severity: next.Severity, Machines: next.Machines, Time: now}
	// Members whose clocks differ by days would otherwise answer each other's messages forever.
	if message.ID() == a.sentID {
		return false
	}
	err := t.sender.SendAlert(ctx, k.Endpoint, message)
	if errors.Is(err, webhook.ErrUnconfirmed) {
		a.unconfirmed++
	}
	if err != nil && a.unconfirmed < maxUnconfirmed {
		a.retryAt = now.Add(min(roundInterval<<min(a.failures, 10), maxRetryPause))
		a.failures++
		return false
	}
	a.last = next
	a.sentID = message.ID()
	a.failures = 0
	a.unconfirmed = 0
	return true
}

// storedAlert is an element of the JSON array in the Memory.
type storedAlert struct {
	key
	announcement
}

// sync merges the last messages with the stored ones. It ignores errors, because the status reports
// the storage, and the next round tries again. That also repairs a race between two members.
func (t *Tracker) sync(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, memoryTimeout)
	defer cancel()
	text, err := t.memory.Load(ctx)
	if err != nil {
		return
	}
	var stored []storedAlert
	_ = json.Unmarshal(text, &stored) // At worst, the problems are announced again.
	versions := make(map[key]int)
	for _, s := range stored {
		versions[s.key] = s.Version
		if a := t.alert(s.key); s.Version > a.last.Version {
			a.last = s.announcement
		}
	}
	var merged []storedAlert
	hasNews := false
	for _, k := range t.keys() {
		if last := t.alerts[k].last; last.Version > 0 {
			merged = append(merged, storedAlert{k, last})
			hasNews = hasNews || last.Version > versions[k]
		}
	}
	if hasNews {
		text, _ = json.Marshal(merged) // It cannot fail for this type.
		_ = t.memory.Save(ctx, text)
	}
}
