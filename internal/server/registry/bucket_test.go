package registry

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// A member of a cluster can start without its bucket section, and another member can serve the
// retry.
func TestEvictedLayerWithoutABucketIsUnavailable(t *testing.T) {
	require.Contains(t, unavailable(fmt.Errorf("read blob: %w", store.ErrEvicted)), "bucket section")
}
