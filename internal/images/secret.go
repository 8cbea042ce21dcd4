package images

import (
	"context"
	"crypto/rand"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// SharedSecret returns 32 bytes that all registries on the same storage share. The secret is
// created on first use, which is normally the start of the first server. It signs access tokens and
// upload URLs.
func (s *Store) SharedSecret(ctx context.Context) (secret []byte, err error) {
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	err = s.db.Retry(ctx, "create the shared secret", func(ts format.Timestamp) error {
		rec, err := s.records.Read(ctx, db.SharedSecretKey)
		if err != nil {
			return err
		}
		if db.Visible(rec) {
			secret = rec.Inline
			return nil
		}
		var b [32]byte
		_, _ = rand.Read(b[:])
		if err := s.records.Replace(ctx, &format.Record{State: format.StateLive, Mtime: ts, Name: db.SharedSecretKey, Inline: b[:]}, rec); err != nil {
			return err
		}
		secret = b[:]
		return nil
	})
	return secret, err
}
