// Package servertest runs configured registries in the process of a test.
package servertest

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// Registry is a running registry. It stops at the end of the test.
type Registry struct {
	*server.Server
	// Interrupt begins a shutdown as SIGTERM does, and does not wait for it.
	Interrupt func()

	t     testing.TB
	ended chan struct{}
	err   error // the result of Run, once ended is closed
}

// Load reads a configuration file, which must be valid.
func Load(t testing.TB, file string) *config.Settings {
	t.Helper()
	settings, err := config.Load(file)
	require.NoError(t, err)
	return settings
}

// Default returns the default settings for a data directory, with any free port on loopback.
func Default(t testing.TB, dir string) *config.Settings {
	t.Helper()
	settings, err := config.Default(dir)
	require.NoError(t, err)
	settings.Config.HTTP.Addr = "127.0.0.1:0"
	return settings
}

// BucketSection returns the line of a configuration file that names a bucket.
func BucketSection(o s3.Options) string {
	return fmt.Sprintf("bucket: {url: %s, endpoint: %s, region: %s, credentials: %s}\n", o.URL, o.Endpoint, o.Region, o.Credentials)
}

// Edit replaces the first occurrence of old in a file, which must contain it. If old is empty, it
// inserts at the top. The change is atomic, because a running registry may read the file.
func Edit(t testing.TB, file, old, replacement string) {
	t.Helper()
	text := filetest.Read(t, file)
	require.Contains(t, text, old)
	require.NoError(t, atomicfile.Write(file, []byte(strings.Replace(text, old, replacement, 1)), 0o600))
}

// Start runs a registry that logs nothing.
func Start(t testing.TB, settings *config.Settings) *Registry {
	t.Helper()
	return Run(t, New(t, settings, slog.New(slog.DiscardHandler)))
}

// New opens the storage and the ports of a registry. The caller must pass the result to Run.
func New(t testing.TB, settings *config.Settings, log *slog.Logger) *server.Server {
	t.Helper()
	s, err := server.New(context.Background(), settings, log)
	require.NoError(t, err)
	return s
}

// Run serves requests in the background.
func Run(t testing.TB, s *server.Server) *Registry {
	ctx, cancel := context.WithCancel(context.Background())
	r := &Registry{Server: s, Interrupt: cancel, t: t, ended: make(chan struct{})}
	go func() {
		r.err = s.Run(ctx)
		close(r.ended)
	}()
	t.Cleanup(r.Stop)
	return r
}

// URL returns the URL of a registry without TLS.
func (r *Registry) URL() string { return "http://" + r.Addr().String() }

// Stop requires a clean shutdown, and waits for it. It may be called more than once.
func (r *Registry) Stop() {
	r.t.Helper()
	r.Interrupt()
	<-r.ended
	require.NoError(r.t, r.err)
}
