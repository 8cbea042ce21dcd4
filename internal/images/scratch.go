package images

import (
	"math"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// WithScratch calls f with a copy-on-write view of the registry, and then discards all changes that
// f has made. A dry run executes the real operation on such a view, so it predicts the operation's
// result exactly.
func (s *Store) WithScratch(f func(scratch *Store) error) error {
	return s.WithLimitedScratch(math.MaxInt64, f)
}

// WithLimitedScratch is like WithScratch, but writes fail with kv.ErrOverlayFull as soon as the
// changes would exceed maxBytes.
func (s *Store) WithLimitedScratch(maxBytes int64, f func(scratch *Store) error) error {
	return s.records.WithLimitedScratch(maxBytes, func(records *store.Records) error {
		// Copy only the options that affect decisions. Others, such as the logger, would make the
		// changes visible outside the view.
		scratch, err := New(records, Options{
			Grace: s.opt.Grace, Origin: s.opt.Origin, Renewal: s.opt.Renewal, MaxManifest: s.opt.MaxManifest, UploadExpiry: s.opt.UploadExpiry,
			Validation: s.opt.Validation, Rules: s.db.Rules(), Timeout: s.opt.Timeout, Now: s.opt.Now,
		})
		if err != nil {
			return err
		}
		return f(scratch)
	})
}
