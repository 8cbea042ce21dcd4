package images_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

func TestRefusalHasNoControlCharacters(t *testing.T) {
	b := images.Block{Image: "app", Reason: "one\ntwo\x1b[2J"}
	require.Equal(t, "app is blocked in this registry: one two [2J", b.Refusal().Message)
}
