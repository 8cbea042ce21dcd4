package v1_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups/ioservtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/v1"
)

func TestMain(m *testing.M) {
	fsync.SkipInTests()
	goleak.VerifyTestMain(m)
}

const waitTimeout = time.Minute // the timeout for every wait in a test

// connect opens a client and waits until all nodes are connected.
func connect(t *testing.T, remotes []string) *elliptics.Client {
	t.Helper()
	cfg := elliptics.Config{
		Remotes: remotes, WaitTimeout: waitTimeout, CheckTimeout: time.Second,
		Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
	n, err := elliptics.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { n.Close() })
	require.Eventually(t, func() bool {
		for _, r := range n.Remotes() {
			if r.Configured && r.Connections < 2 {
				return false
			}
		}
		return true
	}, waitTimeout, 5*time.Millisecond, "the nodes cannot be reached")
	require.NoError(t, n.Settle(deadline(t))) // other groups may be on nodes from the route list
	return n
}

// servers returns a store on the servers of ioservtest.Given or, by default, on embedded nodes. The
// default group is 1. The test is skipped if real servers have no secondary indexes.
func servers(t *testing.T, groups ...uint32) (store *v1.Store, session *elliptics.Session) {
	t.Helper()
	remotes, given := ioservtest.Given(t)
	switch {
	case len(remotes) == 0:
		remotes = ellipticstest.Start(t, groups...).Remotes()
	case len(given) > 0:
		groups = given
	default:
		groups = []uint32{1}
	}
	// Real servers may still have records of earlier tests.
	namespace := fmt.Sprintf("%s %d", t.Name(), time.Now().UnixNano())
	session = connect(t, remotes).NewSession(groups...).WithNamespace(namespace)
	if _, err := session.FindAllIndexes(deadline(t), []elliptics.Key{session.Key("probe")}); errors.Is(err, elliptics.ErrNoIndexes) {
		t.Skip("the servers have no secondary indexes, which Elliptics 2.27 has removed")
	}
	return v1.New(session), session
}

func deadline(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}

func listOf(t *testing.T, s *v1.Store, dir string) []string {
	t.Helper()
	paths, err := s.List(deadline(t), dir)
	require.NoError(t, err)
	return paths
}

func contentOf(t *testing.T, s *v1.Store, path string) []byte {
	t.Helper()
	content, err := s.Get(deadline(t), path)
	require.NoError(t, err)
	return content
}
