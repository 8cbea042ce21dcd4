package replicated

import (
	"context"
	"crypto/sha512"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
)

// ErrChanged means that a note is another one than expected.
var ErrChanged = errors.New("was changed meanwhile")

// noteKey returns the key of a note, which no record of images has.
func noteKey(name string) consensus.Key { return consensus.Key(sha512.Sum512([]byte("note:" + name))) }

// Note returns a note that the machines share, as this one knows it; nil if there is none.
func (s *Store) Note(ctx context.Context, name string) ([]byte, error) {
	r, err := s.records.Get(ctx, wire.ID(noteKey(name)), true)
	return r.Data, err
}

// ReplaceNote replaces a note, or fails with ErrChanged if it is not old.
func (s *Store) ReplaceNote(ctx context.Context, name string, old, next []byte) error {
	c := consensus.Change{Key: noteKey(name), Data: next}
	if len(old) == 0 {
		c.IfSum = new([64]byte)
	} else {
		sum := sha512.Sum512(old)
		c.IfSum = &sum
	}
	err := s.change(ctx, c)
	if errors.Is(err, wire.ErrConflict) {
		return ErrChanged
	}
	return err
}
