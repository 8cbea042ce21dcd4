package servertest

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// OpenStorage opens a registry's storage as a command does, and waits until it answers. The
// registry may be running or stopped.
func OpenStorage(t testing.TB, p config.Parameters) (s *backend.Storage, closeStorage func()) {
	t.Helper()
	s, err := backend.OpenForTool(t.Context(), p, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, s.WaitForTool(t.Context()))
	return s, func() { require.NoError(t, s.Close()) }
}

// Images returns the images in a storage. The registry's rules do not apply to the result.
func Images(t testing.TB, s *backend.Storage) *images.Store {
	t.Helper()
	opened, err := images.New(s.Store(), images.Options{})
	require.NoError(t, err)
	return opened
}

// DamageList appends an unreadable entry to a list in the first group.
func DamageList(t testing.TB, records *store.Records, list string) {
	t.Helper()
	damage := kv.Write{Data: [][]byte{[]byte("not an entry")}, Timestamp: records.Now(), Flags: format.FlagsList, Append: true}
	require.NoError(t, records.Groups().Store.Write(t.Context(), records.Groups().IDs[0], list, damage))
}
