package clip_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
)

func TestText(t *testing.T) {
	require.Equal(t, "grün", clip.Text("grün", 5))
	require.Equal(t, "grü…", clip.Text("grün", 4))
	require.Equal(t, "gr…", clip.Text("grün", 3))
}

func TestLine(t *testing.T) {
	require.Equal(t, "a ? b", clip.Line(" a\r\n\xff\tb\n", 5))
	require.Equal(t, "a b…", clip.Line("a\n\n\nbc", 3))
}
