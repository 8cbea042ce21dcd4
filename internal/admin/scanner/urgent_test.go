//go:build unix

package scanner

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// urgentRegistry answers requests for urgent images without waiting.
type urgentRegistry struct {
	*registry
	due, urgent []search.DueImage
	err         error
	requests    int
}

func (r *urgentRegistry) Due(context.Context, time.Duration, string) (*search.DueImages, error) {
	return &search.DueImages{Repositories: 1, Images: append([]search.DueImage{}, r.due...)}, nil
}

func (r *urgentRegistry) Urgent(context.Context, time.Duration) ([]search.DueImage, error) {
	r.requests++
	return r.urgent, r.err
}

func TestBusyScannerTakesTheUrgentImageNext(t *testing.T) {
	s, plain := newScanner(t, "grype", "")
	in := func(repository string) search.DueImage {
		return search.DueImage{Repository: repository, Digest: digest.FromString(manifest)}
	}
	s.Registry = &urgentRegistry{registry: plain, due: []search.DueImage{in("a"), in("b"), in("c")}, urgent: []search.DueImage{in("c")}}
	var order []string
	s.Done = func(o Outcome) { order = append(order, o.Repository) }
	require.NoError(t, s.Run(t.Context(), false))
	require.Equal(t, []string{"a", "c", "b"}, order)
}

func TestBusyScannerScansAnImageThatBecomesUrgentAgain(t *testing.T) {
	s, plain := newScanner(t, "grype", "")
	in := func(repository string) search.DueImage {
		return search.DueImage{Repository: repository, Digest: digest.FromString(manifest)}
	}
	r := &urgentRegistry{registry: plain, due: []search.DueImage{in("a"), in("b"), in("c")}}
	s.Registry = r
	var order []string
	s.Done = func(o Outcome) {
		order = append(order, o.Repository)
		r.urgent = nil
		if o.Repository == "b" {
			r.urgent = []search.DueImage{in("a")}
		}
	}
	require.NoError(t, s.Run(t.Context(), false))
	require.Equal(t, []string{"a", "b", "a", "c"}, order)
}

func TestIdleScannerPacesItsRequests(t *testing.T) {
	for want, err := range map[int]error{120: nil, 4: errors.New("an older member")} {
		synctest.Test(t, func(t *testing.T) {
			r := &urgentRegistry{err: err}
			began := time.Now()
			require.NoError(t, (&Scanner{Registry: r}).Idle(t.Context(), 2*time.Minute))
			require.Equal(t, 2*time.Minute, time.Since(began))
			require.Equal(t, want, r.requests)
		})
	}
}
