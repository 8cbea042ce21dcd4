package check

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// VerifyReplicas reads every replica of the values whose IDs begin with prefix, and copies and
// heals like CatchUp. Damage that it cannot heal becomes a finding, and is not an error.
func VerifyReplicas(ctx context.Context, s *store.Records, prefix byte, throttle func(context.Context, int) error) error {
	c, err := newCatchUp(ctx, s, throttle, func(*Copies) bool { return true })
	if err != nil {
		return withRemedy(err)
	}
	defer c.close()
	return withRemedy(c.copySlice(ctx, prefixRange(prefix)))
}

// unhealableError names the damaged replicas of a value that has too few intact ones.
type unhealableError struct{ groups []uint32 }

func (e *unhealableError) Error() string {
	return fmt.Sprintf("it is damaged in groups %v, and too few replicas are intact", e.groups)
}

func (e *unhealableError) Unwrap() error { return format.ErrDamaged }

// heal replaces a damaged replica.
func (c *catchUp) heal(ctx context.Context, group uint32, key string, w kv.Write) error {
	err := c.writeReplica(ctx, group, key, w)
	switch {
	case err == nil:
		c.groups.Warn("healed", "replaced a damaged replica; check that group's disk unless its server has crashed", "group", group, "key", key)
		return nil
	case kv.IsConflict(err):
		err = errChanged
	case kv.IsRejected(err):
		// A restart of the server discards the replica, and no read reports a missing one.
		err = errors.Join(err, c.origin.Groups().SaveGapMark(ctx, group))
	}
	return fmt.Errorf("group %d: %w", group, err)
}

// report turns a value that was not healed into findings, as far as a second read confirms them.
// Later passes then read the value again.
func (c *catchUp) report(s *Copies, n store.Name) {
	c.origin.SuspectID(s.ID)
	if n.Key == "" {
		return
	}
	for _, g := range c.groups.IDs { // A server can omit a rejected replica from its listing.
		c.origin.SuspectReplica(quorum.Replica{Group: g, Flags: s.flags(), Key: n.Key})
	}
	if s.Kind() == format.RecordList {
		c.origin.Suspect(store.DamagedList, n.Key)
	}
}

// chunkReplicas is the result of compareChunk.
type chunkReplicas struct {
	intact           kv.Value   // zero if no replica is intact
	name             store.Name // from the intact replica
	missing, damaged []uint32
}

// compareChunk reads the replicas of a chunk. Unless catchUp.mustRead selects the chunk, the
// replicas that have the size of an intact one are assumed to be intact too.
func (c *catchUp) compareChunk(ctx context.Context, s *Copies) (found chunkReplicas, _ error) {
	holders := c.holders(s)
	for i, g := range c.groups.IDs {
		info := s.copies[i]
		if !slices.Contains(holders, g) {
			found.missing = append(found.missing, g)
			continue
		}
		if found.intact.Data != nil {
			if info.Size == found.intact.Size && !c.mustRead(s) {
				continue
			}
			if err := c.Throttle(ctx, int(info.Size)); err != nil {
				return found, err
			}
		}
		var chunk kv.Value
		name, err := store.Identify(ctx, c.groups.Store, g, info) // Damage can also affect the name.
		if err == nil {
			chunk, err = c.groups.ReadChunk(ctx, g, name.Extent, name.Number, name.Size)
		}
		switch {
		case err == nil:
			found.intact.Release()
			found.intact, found.name = chunk, name
		case kv.IsUnreadable(err) || kv.IsPastEnd(err):
			found.damaged = append(found.damaged, g)
		case !kv.IsNotFound(err): // Otherwise, the chunk was removed after the listing.
			return found, fmt.Errorf("group %d: %w", g, err)
		}
	}
	return found, nil
}

// reportLostChunk reads the content of a chunk that has no intact replica, as a pull would. That
// read quarantines the content if the loss is certain, so that the next push replaces it.
func (c *catchUp) reportLostChunk(ctx context.Context, n store.Name, damaged []uint32) error {
	if rec, err := c.origin.Read(ctx, n.Path); err == nil && rec.Exists() && rec.State == format.StateLive {
		content := c.origin.Reader(ctx, rec, 0, -1)
		defer content.Close()
		for {
			read, err := io.CopyN(io.Discard, content, 1<<20)
			if errors.Join(err, c.Throttle(ctx, int(read))) != nil {
				break
			}
		}
	}
	return &unhealableError{damaged}
}
