package cli

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestShortDurationIsWhatUsersType(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"0", "1.5s", "10s", "1m30s", "10m", "1h30m", "10h", "36h", "1d"} {
		d, ok := config.ParseDuration(text)
		assert.True(t, ok, text)
		assert.Equal(t, text, ShortDuration(d))
	}
}
