package trail

import (
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonescape"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

func FuzzPullIsEncodedLikeAnyRecord(f *testing.F) {
	for _, text := range []string{"", "ann", `"`, `\`, "a\nb", "<&>", "\x7f", "\u202e", "\xff"} {
		f.Add(text, "app", int64(len(text)))
	}
	f.Fuzz(func(t *testing.T, a, b string, nanoseconds int64) {
		r := access.Record{
			Time: time.Unix(0, nanoseconds).In(time.FixedZone("", 3600)), Action: access.Pull,
			User: a, Client: a + "1", Repository: b, Digest: digest.Digest(a + b), Token: b + "2", Rule: a + "3", Request: b + "4", Scanner: nanoseconds%2 == 0, PushCheck: nanoseconds%3 == 0,
		}
		if a != "" {
			r.Tags = []string{a + "5"}
		}
		line := appendPull(nil, &r)
		require.JSONEq(t, string(Line(r)), string(line))
		require.Equal(t, jsonescape.Controls(line), line)
		at, _, ok := splitLine(line)
		require.True(t, ok && at.Equal(r.Time))
	})
}
