package images_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// A pull stays visible while StorePulls is writing it, and a second call does not claim that the
// pull is stored.
func TestPullThatIsBeingStored(t *testing.T) {
	ctx, groups := t.Context(), imagestest.NewInterrupted(imagestest.NewMemStore(1))
	s := imagestest.NewStore(t, groups, images.Options{})
	m := imagestest.PutImage(t, s, "r", 1, "v1")
	stored, err := s.DB().Records().List(ctx, db.PulledList("r"))
	require.NoError(t, err)
	s.Pulled("r", m.Digest)
	var last time.Time
	var second error
	groups.Interrupt(0, func() {
		short, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		second = s.StorePulls(short)
		last, err = s.LastPullIn(ctx, stored, "r", m.Digest)
	})
	require.NoError(t, s.StorePulls(ctx))
	require.NoError(t, err)
	require.NotZero(t, last)
	require.ErrorIs(t, second, context.DeadlineExceeded)
}
