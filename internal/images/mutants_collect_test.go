package images_test

import (
	"context"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// These mutants plant bugs in deletion and garbage collection.
type (
	oldUses            struct{ *mutant }
	memberFirst        struct{ *mutant }
	freshCondemned     struct{ *mutant }
	notesLate          struct{ *mutant }
	noNewNotes         struct{ *mutant }
	unreachableIsEmpty struct{ *mutant }
	noMembers          struct{ *mutant }
)

// Read makes back-references from manifests look several days old.
func (m oldUses) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	v, err := m.Store.Read(ctx, g, key, offset, size)
	if err != nil || !strings.HasPrefix(key, "users:") {
		return v, err
	}
	const days = format.Timestamp(100 * time.Hour)
	var old []byte
	format.EachListEntry(v.Data, func(e format.ListEntry, frame []byte) {
		if e.Type == format.ListAdd && !strings.HasPrefix(e.Name, db.TagBackrefPrefix) && e.Timestamp > days {
			e.Timestamp -= days
			frame = e.Append(nil)
		}
		old = append(old, frame...)
	})
	if len(old) == len(v.Data) {
		v.Data = old
	}
	return v, err
}

func (m memberFirst) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if w.Append && strings.HasPrefix(key, "users:@") {
		return m.hold(g, key, w)
	}
	err := m.Store.Write(ctx, g, key, w)
	if rec := written("member:", key, w); err == nil && db.Visible(rec) {
		return m.release(ctx, g)
	}
	return err
}

func (m freshCondemned) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := written("", key, w); rec != nil && rec.State == format.StateCondemned {
		rec.Timestamp = format.Timestamp(time.Now().UnixMicro())*format.Tags + format.Tags - format.Stamps + db.StepCondemned
		w = instead(rec, w)
	}
	return m.Store.Write(ctx, g, key, w)
}

// Write delays review entries until after the next record is written.
func (m notesLate) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if w.Append && strings.HasPrefix(key, "review:") && !reviewing(ctx) {
		return m.hold(g, key, w)
	}
	err := m.Store.Write(ctx, g, key, w)
	if written("m", key, w) != nil && err == nil {
		return m.release(ctx, g)
	}
	return err
}

func (m noNewNotes) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if w.Append && strings.HasPrefix(key, "review:") && reviewing(ctx) {
		return nil
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m unreachableIsEmpty) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	v, err := m.Store.Read(ctx, g, key, offset, size)
	if err != nil && reviewing(ctx) && !kv.IsPastEnd(err) {
		err = wire.ErrNotFound
	}
	return v, err
}

func (m noMembers) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	if strings.HasPrefix(key, "users:@") && reviewing(ctx) {
		return kv.Value{}, wire.ErrNotFound
	}
	return m.Store.Read(ctx, g, key, offset, size)
}
