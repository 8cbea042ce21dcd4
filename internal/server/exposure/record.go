package exposure

import (
	"context"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// MarkerKey names the record of the marker.
const MarkerKey = "elliptics-registry:logins"

// Record is the marker of a cluster or of Elliptics groups, which may be unreachable at the start.
type Record struct {
	settings  *config.Settings
	records   *store.Records
	hasPassed atomic.Bool
}

// NewRecord returns the marker in the given records. It does no I/O.
func NewRecord(s *config.Settings, records *store.Records) *Record {
	r := &Record{settings: s, records: records}
	strictest := Marker{Logins: true, Rules: true, HadVariable: true}
	r.hasPassed.Store(strictest.Check(s) == nil)
	return r
}

// Check is like Marker.Check, but also fails if it needs the marker and cannot read it. Once it has
// succeeded with a quorum, it does no more I/O.
func (r *Record) Check(ctx context.Context) error {
	if r.hasPassed.Load() {
		return nil
	}
	m, err := r.load(ctx)
	if err != nil {
		return err
	}
	if err := m.Check(r.settings); err != nil {
		return err
	}
	if kv.StaleReadsOf(ctx).Used() == nil { // The member may not have received the marker yet.
		r.hasPassed.Store(true)
	}
	return nil
}

// NeedsWatching reports whether the registry must close once another one stores the marker. Lost
// access rules matter only at a start, so that a rolling restart can add them without an outage.
func (r *Record) NeedsWatching() bool { return !r.settings.HasLogins() && !r.settings.AuthNone.IsSet() }

// Exists reads the record anew, and reports whether the store has had logins.
func (r *Record) Exists(ctx context.Context) (bool, error) {
	m, err := r.load(ctx)
	return m.Logins, err
}

// Update adds the logins of the settings to the record. Call it after Check has succeeded.
func (r *Record) Update(ctx context.Context) error {
	if !r.settings.HasLogins() {
		return nil
	}
	m, err := r.load(ctx)
	if err != nil {
		return err
	}
	if next := m.after(r.settings); next != m {
		return r.records.Save(ctx, MarkerKey, next.encode())
	}
	return nil
}

func (r *Record) load(ctx context.Context) (Marker, error) {
	rec, err := r.records.Read(ctx, MarkerKey)
	switch {
	case err != nil:
		return Marker{}, err
	case rec.Unknown(): // Only a store with logins has a record that can be damaged.
		return Marker{Logins: true}, nil
	case rec == nil || !rec.Exists():
		return Marker{}, nil
	}
	m, _ := parseMarker(rec.Inline)
	return m, nil
}
