package images_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

func TestCheckTag(t *testing.T) {
	for _, valid := range []string{"a", "_", "V1.0-rc_1", strings.Repeat("a", 128)} {
		require.NoError(t, images.CheckTag(valid), valid)
	}
	for _, invalid := range []string{"", ".a", "-a", "a/b", "a\n", "é", strings.Repeat("a", 129)} {
		require.ErrorIs(t, images.CheckTag(invalid), images.ErrTagInvalid, invalid)
	}
}
