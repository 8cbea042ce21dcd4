package server

import (
	"errors"
	"log/slog"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/server/status"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// If one component fails to reload, the other components are still reloaded.
func TestReloadOfPartsWhenOneFails(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer ln.Close()
	store := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	parts := &registry.Registry{Images: store, PullRules: pullrules.New(store, pullrules.Options{})}
	s := &Server{registry: parts, monitor: new(status.Monitor), listener: ln, log: slog.New(slog.DiscardHandler)}
	var certificates, policies int
	s.onReload("certificates", func() error { certificates++; return nil })
	s.onReload("htpasswd", func() error { return errors.New("users: line 3: no password") })
	s.onReload("policies", func() error { policies++; return nil })

	for n := 1; n <= 2; n++ {
		require.EqualError(t, s.Reload(), "reload: htpasswd: users: line 3: no password")
		require.Equal(t, [2]int{n, n}, [2]int{certificates, policies})
	}
}
