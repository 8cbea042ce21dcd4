package bucket_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// A restore that continues after an interruption drops the tokens that were revoked meanwhile.
func TestContinuedRestoreDropsRevokedTokens(t *testing.T) {
	c := newScenario(t)
	ctx, original := c.begin("sweep", c.p), c.tokensOf(c.r.clients)
	p := bucket.NewProcess(bucket.New(c.r.clients, c.checker, bucket.Options{Tokens: original.Save, Now: c.clock}))
	c.push(c.r, "app", c.images[0], "stable")
	var secrets []string
	for _, owner := range []string{"robot:kept", "robot:revoked", "anna"} {
		_, secret, err := original.Create(ctx, tokens.Token{For: policy.User{Name: owner}})
		require.NoError(t, err)
		secrets = append(secrets, secret)
	}
	settle(ctx, t, p)

	target := c.openStore(c.newDisk().MemStore)
	restored := c.tokensOf(target)
	interrupted, interrupt := context.WithCancel(ctx)
	defer interrupt()
	var loaded atomic.Int64
	opt := restore.Options{TempDir: c.dir, KeepTokens: restored.KeepOnly}
	opt.Tokens = func(ctx context.Context, stored []byte) (bool, error) {
		added, err := restored.Restore(ctx, stored)
		if loaded.Add(1) == int64(len(secrets)) {
			interrupt()
		}
		return added, err
	}
	_, err := restore.New(target, c.checker, opt).Run(interrupted)
	require.ErrorIs(t, err, context.Canceled)
	_, err = restored.Login(ctx, "", secrets[1])
	require.NoError(t, err)

	c.advance(time.Minute)
	for _, secret := range secrets[1:] {
		_, err := original.Revoke(ctx, secret)
		require.NoError(t, err)
	}
	settle(ctx, t, p)
	opt.Tokens = restored.Restore
	_, err = restore.New(target, c.checker, opt).Run(ctx)
	require.NoError(t, err)
	list, err := target.DB().Records().List(ctx, "tokens:")
	require.NoError(t, err)
	require.Equal(t, 1, list.Len())
	_, err = restored.Login(ctx, "", secrets[0])
	require.NoError(t, err)
	_, err = restored.Login(ctx, "", secrets[1])
	require.Error(t, err)
}
