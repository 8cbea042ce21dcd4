package images_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// A pull stays visible while StorePulls is writing it, and a second call does not claim that the
// pull is stored.
func TestPullThatIsBeingStored(t *testing.T) {
	ctx, groups := t.Context(), imagestest.NewInterrupted(imagestest.NewMemStore(1))
	s := imagestest.NewStore(t, groups, images.Options{})
	m := imagestest.PutImage(t, s, "r", 1, "v1")
	times, err := s.PullTimes(ctx, "r")
	require.NoError(t, err)
	s.Pulled("r", m.Digest)
	var last time.Time
	var second error
	groups.Interrupt(0, func() {
		short, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		second = s.StorePulls(short)
		last, err = times.OfImage(ctx, m.Digest)
	})
	require.NoError(t, s.StorePulls(ctx))
	require.NoError(t, err)
	require.NotZero(t, last)
	require.ErrorIs(t, second, context.DeadlineExceeded)
}

// A reader sees an earlier pull that is stored just after it has read the stored pulls.
func TestPullThatIsStoredDuringARead(t *testing.T) {
	ctx, groups := t.Context(), imagestest.NewInterrupted(imagestest.NewMemStore(1))
	s := imagestest.NewStore(t, groups, images.Options{})
	platform := imagestest.PutImage(t, s, "r", 1)
	index := imagestest.PutIndex(t, s, "r", "v1", platform)
	s.Pulled("r", platform.Digest)
	stored := errors.New("the read was not interrupted")
	groups.Interrupt(2, func() { stored = s.StorePulls(ctx) })
	last, err := s.LastPull(ctx, "r", index.Digest)
	require.NoError(t, err)
	require.NoError(t, stored)
	require.NotZero(t, last)
}
