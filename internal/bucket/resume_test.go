package bucket_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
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

func TestContinuedRestoreDropsWithdrawnExceptions(t *testing.T) {
	c := newScenario(t)
	ctx := t.Context()
	e, err := exceptions.Approve(ctx, c.r.clients, exceptions.Exception{Rule: "production", Repository: "app", Target: "CVE-2026-1234", Reason: "a test"}, exceptions.MaxLifetime)
	require.NoError(t, err)
	c.backUpWithToken("robot:first")
	earlier := restore.Choice{Snapshot: c.history().Newest().String()}
	target := c.interruptedRestore(earlier)
	current := func() []exceptions.Exception {
		stored, err := exceptions.Read(ctx, target)
		require.NoError(t, err)
		return stored.Current(target.Now())
	}
	require.Len(t, current(), 1)

	require.NoError(t, exceptions.Withdraw(ctx, c.r.clients, e.ID, e.Until))
	c.backUpWithToken("robot:second")
	require.NoError(t, c.restoreWithTokens(target, earlier))
	require.Empty(t, current())
}

// backUpWithToken creates a token for the owner, and writes a snapshot that includes all tokens.
func (c scenario) backUpWithToken(owner string) (secret string) {
	ctx, store := c.begin("sweep", c.p), c.tokensOf(c.r.clients)
	c.advance(time.Minute)
	_, secret, err := store.Create(ctx, tokens.Token{For: policy.User{Name: owner}})
	require.NoError(c.t, err)
	settle(ctx, c.t, bucket.NewProcess(bucket.New(c.r.clients, c.checker, bucket.Options{Tokens: store.Save, Now: c.clock})))
	return secret
}

// restoreWithTokens starts or continues a restore, like the command "restore --tokens".
func (c scenario) restoreWithTokens(target *images.Store, choice restore.Choice) error {
	store := c.tokensOf(target)
	opt := restore.Options{Choice: choice, TempDir: c.dir, Tokens: store.Restore, KeepTokens: store.KeepOnly}
	_, err := restore.New(target, c.checker, opt).Run(c.t.Context())
	return err
}

// interruptedRestore returns a store whose restore has loaded everything, but has not finished.
func (c scenario) interruptedRestore(choice restore.Choice) *images.Store {
	ctx, target := c.t.Context(), c.openStore(c.newDisk().MemStore)
	opt := restore.Options{Choice: choice, TempDir: c.dir, Tokens: c.tokensOf(target).Restore}
	report, err := restore.New(target, c.checker, opt).Run(ctx)
	require.NoError(c.t, err)
	require.NoError(c.t, bucket.New(target, c.checker, bucket.Options{}).BeginRestore(ctx, state.Restore{Snapshot: report.Snapshot}, false))
	return target
}

func TestFirstRestoreKeepsTheTokensOfItsTarget(t *testing.T) {
	c := newScenario(t)
	c.backUpWithToken("robot:saved")
	target := c.openStore(c.newDisk().MemStore)
	_, secret, err := c.tokensOf(target).Create(t.Context(), tokens.Token{For: policy.User{Name: "robot:own"}})
	require.NoError(t, err)

	require.NoError(t, c.restoreWithTokens(target, restore.Choice{}))
	_, err = c.tokensOf(target).Login(t.Context(), "", secret)
	require.NoError(t, err)
}

// If the newest snapshot is unreadable, the tokens come from an older one, which lacks new tokens.
func TestContinuedRestoreKeepsTokensThatAnOlderSnapshotLacks(t *testing.T) {
	c := newScenario(t)
	c.backUpWithToken("robot:old")
	earlier := restore.Choice{Snapshot: c.history().Newest().String()}
	secret := c.backUpWithToken("robot:new")
	target := c.interruptedRestore(earlier)
	c.damageObject(c.history().Newest().Key(), damageKinds["truncated"])

	require.NoError(t, c.restoreWithTokens(target, earlier))
	_, err := c.tokensOf(target).Login(t.Context(), "", secret)
	require.NoError(t, err)
}

// A restore cannot continue if it has loaded an image that was purged during the interruption.
// Purges of other images do not stop it.
func TestContinuedRestoreRefusesPurgedImages(t *testing.T) {
	c := newScenario(t)
	leak := c.images[4]
	c.push(c.r, "app", c.images[0], "stable")
	c.push(c.r, "app", leak, "leak")
	c.requireSync()
	earlier := restore.Choice{Snapshot: c.history().Newest().String()}
	withLeak := c.interruptedRestore(earlier)
	c.advance(time.Minute)
	c.purgeImage(leak)
	c.requireSync()

	err := c.restoreWithTokens(withLeak, earlier)
	require.ErrorContains(t, err, "was purged; empty the data directory")
	require.ErrorIs(t, bucket.CheckUnused(t.Context(), withLeak, nil), bucket.ErrUnfinished)

	withoutLeak := c.interruptedRestore(earlier)
	require.NoError(t, c.restoreWithTokens(withoutLeak, earlier))
	require.False(t, c.has(withoutLeak, leak.Digest))
	require.True(t, c.has(withoutLeak, c.images[0].Digest))
}
