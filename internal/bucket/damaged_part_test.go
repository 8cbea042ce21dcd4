package bucket_test

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// slowPartClient holds up the first read of one part until that read is canceled. The read of the
// damaged part waits until the slow read has begun.
type slowPartClient struct {
	s3.Client
	slow, damaged string
	once          sync.Once
	begun         chan struct{}
}

func (c *slowPartClient) Get(ctx context.Context, key string, offset, length int64) (_ io.ReadCloser, _ int64, err error) {
	switch key {
	case c.damaged:
		<-c.begun
	case c.slow:
		c.once.Do(func() {
			close(c.begun)
			<-ctx.Done()
			err = context.Cause(ctx)
		})
	}
	if err != nil {
		return nil, 0, err
	}
	return c.Client.Get(ctx, key, offset, length)
}

func TestDamagedPartDoesNotHideIntactParts(t *testing.T) {
	c := newScenario(t)
	c.pushAll()
	parts := c.newestSnapshot().Parts
	require.Greater(t, len(parts), 1)
	client := &slowPartClient{Client: c.checker.Client, damaged: parts[0].Key, slow: parts[1].Key, begun: make(chan struct{})}
	var want, got []digest.Digest
	for _, p := range parts[1:] {
		require.NoError(t, c.checker.ReadPart(t.Context(), p.Key, func(l *layout.Line) error {
			want = append(want, l.Manifest.Digest)
			return nil
		}))
	}
	c.damageObject(client.damaged, damageKinds["truncated"])

	source, err := restore.Open(t.Context(), layout.New(client), restore.SourceOptions{TempDir: c.dir})
	require.NoError(t, err)
	defer source.Close()
	require.NoError(t, source.Entries(t.Context(), "app", func(d digest.Digest, _, _ string) error {
		got = append(got, d)
		return nil
	}))
	require.ElementsMatch(t, want, got)
}

// The other kinds of facts, and all images, come back. Retention must not delete an image whose
// pull was in the damaged part.
func TestDamagedPulls(t *testing.T) {
	c := newScenario(t)
	require.NoError(t, c.r.clients.MarkPulled(t.Context(), "app", c.images[0].Digest))
	c.pushAll()
	parts := c.newestSnapshot().Parts
	pulls := parts[len(parts)-1]
	require.Equal(t, "pulls", pulls.Kind)
	c.damageObject(pulls.Key, damageKinds["changed"])

	disk, report := c.restoreInto(restore.Options{})
	require.Equal(t, c.read(c.r.clients), disk.log[0])
	require.Len(t, report.Problems, 1)
	require.True(t, strings.HasSuffix(report.Problems[0].Reason, "so the pulls in it are left out"), report.Problems)
	require.NotZero(t, c.lastPull(c.openStore(disk.MemStore), c.images[1]))
}

// An earlier snapshot may have tokens that were revoked, and lack purges.
func TestGoingBackReportsADamagedNewestSnapshot(t *testing.T) {
	c := newScenario(t)
	c.syncImage()
	earlier := c.history().Newest()
	c.pushAll()
	c.damageObject(c.history().Newest().Key(), damageKinds["truncated"])

	_, report := c.restoreInto(restore.Options{Choice: restore.Choice{Snapshot: earlier.String()}})
	require.Len(t, report.Problems, 1)
	require.Contains(t, report.Problems[0].Reason, "may be outdated")
}
