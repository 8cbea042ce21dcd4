package state

import (
	"fmt"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
)

func TestOverflowOfWithheldImagesRefusesNothingElse(t *testing.T) {
	large := denylist.Entry{Image: denylist.BuiltOnName(digest.FromString("base"))}
	for i := range 1000 {
		large.Parts = append(large.Parts, digest.FromString(fmt.Sprint(i)))
	}
	secret := digest.FromString("secret")
	entries := []denylist.Entry{large, {Image: denylist.PurgedName("app", secret)}}
	w, grown, overflows := WithheldImages(nil).With(entries)
	require.True(t, grown && overflows)
	require.LessOrEqual(t, jsonSize(w), maxWithheldBytes)

	l, app := denylist.New(w.Entries()...), denylist.Place{Repository: "app"}
	require.NotNil(t, l.OfBlob(app, secret))
	require.NotNil(t, l.OfName(app, large.Parts[0]))
	require.Nil(t, l.OfBlob(denylist.Place{Repository: "other"}, secret))
	require.Nil(t, l.OfName(app, digest.FromString("unrelated")))

	for range 50 { // Each round may use some of the room that the estimates have left.
		w, grown, _ = w.With(entries)
	}
	require.False(t, grown)
	require.LessOrEqual(t, jsonSize(w), maxWithheldBytes)
}
