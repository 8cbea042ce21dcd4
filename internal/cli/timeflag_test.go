package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestParseTime(t *testing.T) {
	now := time.Date(2026, 12, 29, 12, 0, 0, 0, time.FixedZone("", 3*3600))
	for want, spellings := range map[string][]string{
		"2026-12-29T00:13:00Z":           {"2026-12-29T03:13"},
		"2026-12-29T00:13:17.999999999Z": {"2026-12-29T00:13:17Z", "2026-12-29T05:43:17+05:30"},
		"2026-12-29T00:13:17.5Z":         {"2026-12-29T00:13:17.5Z"},
		"2026-12-29T07:00:00Z":           {"2 hours ago", "2h ago", "120 minutes ago", "1 hour 60 min ago"},
		"2026-12-22T09:00:00Z":           {"1 week ago", "7 Days ago"},
	} {
		for _, s := range spellings {
			got, ok := parseTime(s, now)
			require.True(t, ok, s)
			require.Equal(t, want, got.UTC().Format(time.RFC3339Nano), s)
		}
	}
	for _, s := range []string{"", "ago", "2 ago", "2 months ago", "-2h ago", "2026-12-29 00:13 CST", "2026-12-29", "2026-13-01T00:00", "29.12.2026", "2026-12-29T25:00"} {
		_, ok := parseTime(s, now)
		require.False(t, ok, s)
	}
}
