package db

import (
	"context"
	"crypto/rand"
	"strings"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A Pin shows other requests that a push or a deletion of a manifest is in progress. The request
// releases its pin when it ends. After a crash, the pin expires within PendingUseTimeout, or when
// a single server restarts.
//
// A pin is stored in the manifest's back-references as a tombstone, whose timestamp offset says
// whether the pin is held. All other readers skip tombstones, also in earlier releases, so a pin
// never counts as a use of the manifest. Compaction removes it like any old tombstone.
type Pin struct {
	db     *DB
	object Object
	kind   PinKind
	id     string // "" after the release
	ts     format.Timestamp
}

// PinKind says which kind of request holds a pin. It is the prefix of the entry's name.
type PinKind string

// These are the kinds of pins.
const (
	PushPin     PinKind = "p"
	DeletionPin PinKind = "d"
)

// These are the timestamp offsets of a pin's entry.
const (
	stepHeld     = 1
	stepReleased = 2
)

// idlePins holds released pins, whose IDs are used again. Otherwise, each push of a manifest would
// leave another tombstone in its list.
type idlePins struct {
	mu   sync.Mutex
	pins []Pin
}

// takeID returns an ID that no request holds, and that has no entry at or after ts.
func (idle *idlePins) takeID(ts format.Timestamp) string {
	idle.mu.Lock()
	defer idle.mu.Unlock()
	for len(idle.pins) > 0 {
		last := idle.pins[len(idle.pins)-1]
		idle.pins = idle.pins[:len(idle.pins)-1]
		if last.ts < ts {
			return last.id
		}
	}
	return rand.Text()[:12]
}

// NewPin returns a pin of the manifest o, which takes effect when the caller appends Pin.Hold.
func (db *DB) NewPin(kind PinKind, o Object, ts format.Timestamp) *Pin {
	return &Pin{db: db, object: o, kind: kind, id: db.idlePins.takeID(ts), ts: ts}
}

// Timestamp returns the timestamp that was passed to NewPin.
func (p *Pin) Timestamp() format.Timestamp { return p.ts }

// Hold returns the append that takes the pin. It adds the given back-references too, which must
// not be newer than the pin.
func (p *Pin) Hold(backrefs ...format.ListEntry) store.Entries {
	hold := p.entries(stepHeld)
	hold.Entries = append(hold.Entries, backrefs...)
	return hold
}

func (p *Pin) entries(step format.Timestamp) store.Entries {
	e := format.Drop(string(p.kind)+p.id, p.ts.Step(step))
	return store.Entries{List: BackrefList(p.object.Repository, p.object.Digest), Entries: []format.ListEntry{e}}
}

// WriteAndRelease performs steps, and then releases the pin p, in one batch if the store orders
// batches. If p is nil or was released before, it only performs the steps.
func (db *DB) WriteAndRelease(ctx context.Context, p *Pin, steps ...store.Step) error {
	if p == nil || p.id == "" {
		return db.records.WriteSteps(ctx, steps...)
	}
	release := store.Step{Appends: []store.Entries{p.entries(stepReleased)}}
	if err := db.records.WriteSteps(ctx, append(steps, release)...); err != nil {
		return err
	}
	idle := &db.idlePins
	idle.mu.Lock()
	defer idle.mu.Unlock()
	idle.pins = append(idle.pins, *p)
	p.id = ""
	return nil
}

// Release releases the pin, even on a full disk. If that fails, the pin expires.
func (p *Pin) Release(ctx context.Context) {
	if err := p.db.WriteAndRelease(kv.UseReserve(ctx), p); err != nil {
		p.db.opt.Logger.Debug("cannot release a pin", "repository", p.object.Repository, "digest", p.object.Digest, "error", err)
	}
}

// ReleaseLater is like Release, but does not wait for a storage that has just failed.
func (p *Pin) ReleaseLater() { p.db.records.Groups().Tasks.Start(p.db.opt.Timeout, p.Release) }

// IsPinned reports whether a request holds a pin of the given kind on the manifest.
func (us Users) IsPinned(ctx context.Context, kind PinKind) bool {
	for e := range us.Backrefs.WithTombstones() {
		isHeld := strings.HasPrefix(e.Name, string(kind)) && e.Timestamp == e.Timestamp.Step(stepHeld)
		if isHeld && us.db.mayBeRunning(ctx, e.Timestamp) && !us.db.records.FromTheFuture(e.Timestamp) {
			return true
		}
	}
	return false
}
