package bucket

import (
	"bytes"
	"context"
	"encoding/json"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	heartbeatKey = "bucket:heartbeat"
	// maxExtension limits by how much a crash can set Status.Synced back. It is below maxCopyLag,
	// so that a restart raises no alert.
	maxExtension = 10 * time.Minute
)

// heartbeat holds the times that a single server keeps in memory while nothing else changes in its
// report and its checkpoint.
type heartbeat struct {
	Holder   string     `json:"holder"`
	Renewed  time.Time  `json:"renewed"`
	Extended *extension `json:"extended,omitempty"`
}

// extension states that the stored checkpoint with the time From also holds for the time To.
type extension struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// beat publishes the heartbeat for a report whose other fields are stored.
func (b *Backup) beat(r *report) error {
	if b.opt.SetVolatile == nil {
		return nil
	}
	value, err := json.Marshal(heartbeat{Holder: r.Holder, Renewed: r.Renewed, Extended: b.extended.Load()})
	if err == nil {
		b.opt.SetVolatile(heartbeatKey, value)
	}
	return err
}

// readHeartbeat returns the heartbeat of a report's holder. If there is none, or if it is
// unreadable, the result repeats the report, which never overstates the backup's freshness.
func readHeartbeat(ctx context.Context, store *images.Store, r *report) heartbeat {
	stored := heartbeat{Holder: r.Holder, Renewed: r.Renewed}
	groups := store.Records().Groups()
	if r.Holder == "" || len(groups.IDs) != 1 {
		return stored
	}
	value, err := groups.Store.Read(ctx, groups.IDs[0], heartbeatKey, 0, 0)
	if err != nil {
		return stored
	}
	defer value.Release()
	var h heartbeat
	if json.Unmarshal(value.Data, &h) != nil || h.Holder != r.Holder {
		return stored
	}
	return h
}

// applyTo brings the times of a stored report and a stored checkpoint up to date.
func (h heartbeat) applyTo(r *report, c *state.Checkpoint) {
	r.Renewed = h.Renewed
	if h.Extended != nil && h.Extended.From.Equal(c.Time) {
		c.Time = h.Extended.To
	}
}

// canRenewInMemory reports whether a heartbeat can stand for the report next.
func (b *Backup) canRenewInMemory(stored, next report) bool {
	next.Renewed = stored.Renewed
	return b.opt.SetVolatile != nil && haveSameJSON(stored, next)
}

// canExtendInMemory reports whether a heartbeat can stand for the checkpoint next.
func (b *Backup) canExtendInMemory(stored, next state.Checkpoint) bool {
	isRecent := next.Time.After(stored.Time) && next.Time.Sub(stored.Time) < maxExtension
	next.Time = stored.Time
	return b.opt.SetVolatile != nil && isRecent && haveSameJSON(stored, next)
}

func haveSameJSON[T any](a, b T) bool {
	first, errFirst := json.Marshal(a)
	second, errSecond := json.Marshal(b)
	return errFirst == nil && errSecond == nil && bytes.Equal(first, second)
}
