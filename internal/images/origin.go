package images

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ErrOrigin means that a mirror was configured with storage that contains pushed images, or images
// of another upstream registry. Such storage is refused, because the mirror would delete these
// images.
var ErrOrigin = errors.New("a mirror needs its own data directory or namespace")

// CheckOrigin makes sure that a mirror's storage holds only images from the mirror's upstream
// registry (Options.Origin), and returns ErrOrigin otherwise.
//
// It also records which mirror the storage is assigned to. A mirror claims empty storage for its
// upstream registry. A registry that accepts pushes clears that claim.
func (s *Store) CheckOrigin(ctx context.Context) error {
	if s.originKnown.Load() {
		return nil
	}
	err := s.db.Retry(ctx, "record the origin of images", func(ts format.Timestamp) error {
		rec, err := s.records.Read(ctx, db.OriginKey)
		if err != nil {
			return err
		}
		have := ""
		if db.Visible(rec) {
			have = string(rec.Inline)
		}
		if have == s.opt.Origin {
			return nil
		}
		// Only the storage of a mirror has this record, so a mirror replaces a damaged one.
		if s.opt.Origin != "" && !rec.Unknown() {
			if have != "" {
				return fmt.Errorf("the storage has images of %s, and not of %s: %w", have, s.opt.Origin, ErrOrigin)
			}
			if some, _, err := s.Repositories(ctx, "", 1); err != nil {
				return err
			} else if len(some) > 0 {
				return fmt.Errorf("the storage has images that were pushed, such as %s: %w", some[0], ErrOrigin)
			}
		}
		if s.opt.ReadOnly {
			return nil
		}
		next := &format.Record{State: format.StateLive, Mtime: ts, Name: db.OriginKey, Inline: []byte(s.opt.Origin)}
		if have != "" {
			next.Attrs = map[string][]byte{db.AttrLegacyUpstream: []byte(have)}
		}
		if rec.Unknown() {
			next.Timestamp = ts
			return s.overwriteUnreadable(ctx, next)
		}
		return s.records.Replace(ctx, next, rec)
	})
	s.originKnown.Store(err == nil)
	return err
}

// LegacyUpstream names the registry that this storage used to mirror before it began to accept
// pushes.
type LegacyUpstream struct {
	Origin string    // Options.Origin at that time; "" if the storage was never a mirror
	Until  time.Time // content older than this time was mirrored from Origin
}

// LegacyUpstream returns the registry that this storage mirrored before it accepted pushes.
func (s *Store) LegacyUpstream(ctx context.Context) (LegacyUpstream, error) {
	if f := s.legacy.Load(); f != nil {
		return *f, nil
	}
	rec, err := s.records.Read(ctx, db.OriginKey)
	if err != nil {
		return LegacyUpstream{}, err
	}
	f := LegacyUpstream{}
	if db.Visible(rec) {
		f = LegacyUpstream{Origin: string(rec.Attrs[db.AttrLegacyUpstream]), Until: rec.Mtime.Time()}
		if len(rec.Inline) > 0 {
			// The storage is still assigned to the mirror, so nothing has been pushed yet, and all
			// content up to now was mirrored.
			return LegacyUpstream{Origin: string(rec.Inline), Until: s.records.Now().Time()}, nil
		}
	}
	s.legacy.Store(&f)
	return f, nil
}
