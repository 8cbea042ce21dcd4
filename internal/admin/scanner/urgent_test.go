//go:build unix

package scanner

import (
	"context"
	"errors"
	"strings"
	"testing"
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

// Manifest pads the manifest, so that each repository has its own digest.
func (r *urgentRegistry) Manifest(_ context.Context, repository string, _ digest.Digest, _ int64) ([]byte, string, error) {
	return []byte(manifestIn(repository)), "", nil
}

func manifestIn(repository string) string { return manifest + strings.Repeat(" ", int(repository[0])) }

func (r *urgentRegistry) Due(context.Context, time.Duration, string) (*search.DueImages, error) {
	return &search.DueImages{Repositories: 1, Images: append([]search.DueImage{}, r.due...)}, nil
}

func (r *urgentRegistry) Urgent(context.Context, time.Duration) ([]search.DueImage, error) {
	r.requests++
	return r.urgent, r.err
}

// in returns an image that has no copy in another repository.
func in(repository string) search.DueImage {
	return search.DueImage{Repository: repository, Digest: digest.FromString(manifestIn(repository))}
}

func TestUrgentImageComesFirstAndOnlyOnce(t *testing.T) {
	s, plain := newScanner(t, "grype", "")
	s.Registry = &urgentRegistry{registry: plain, due: []search.DueImage{in("a"), in("b"), in("c")}, urgent: []search.DueImage{in("c")}}
	var order []string
	s.Done = func(o Outcome) { order = append(order, o.Repository) }
	require.NoError(t, s.Run(t.Context(), false))
	require.Equal(t, []string{"c", "a", "b"}, order)
}

func TestBusyScannerScansAnImageThatBecomesUrgentAgain(t *testing.T) {
	s, plain := newScanner(t, "grype", "")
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
		inWorld(t, func(t *testing.T, w *world) {
			r := &urgentRegistry{err: err}
			s := w.scanner("grype", 1)
			s.Registry = r
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			s.Watch(ctx, time.Hour, func(err error) { require.NoError(t, err) })
			require.Equal(t, want, r.requests)
		})
	}
}
