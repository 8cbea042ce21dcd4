package local

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
)

// A disk-full error explains how to continue the removal. Other errors are unchanged.
func TestRemovalOnAFullDisk(t *testing.T) {
	full := fmt.Errorf("write tag: %w", elliptics.ErrNoSpace)
	require.ErrorIs(t, ExplainFull(full), full)
	require.ErrorContains(t, ExplainFull(full), "garbage-collect --now")
	require.NoError(t, ExplainFull(nil))
	require.Equal(t, elliptics.ErrNoRoute, ExplainFull(elliptics.ErrNoRoute))
}
