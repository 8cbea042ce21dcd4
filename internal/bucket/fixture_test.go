package bucket_test

import (
	"flag"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

var newFixture = flag.String("fixture.write", "", "write a bucket to this new `directory` below testdata")

// The directories below testdata hold buckets that earlier versions wrote. They must never change.
// After a change of the format, add one:
//
//	go test ./internal/bucket -run TestFixtures -fixture.write=v2
func TestFixtures(t *testing.T) {
	if *newFixture != "" {
		writeFixture(t, filepath.Join("testdata", *newFixture))
	}
	fixtures, err := filepath.Glob("testdata/*/bucket")
	require.NoError(t, err)
	require.NotEmpty(t, fixtures)
	for _, dir := range fixtures {
		t.Run(filepath.Base(filepath.Dir(dir)), func(t *testing.T) { checkFixture(t, filepath.Dir(dir)) })
	}
}

// fillFixture pushes the images of a fixture, and returns their manifests.
func fillFixture(t *testing.T, store *images.Store) (old, current, index, referrer, nested *db.Manifest) {
	old, current = imagestest.PutImage(t, store, "shop/app", 1, "latest"), imagestest.PutImage(t, store, "shop/app", 2, "latest", "2.0")
	return old, current, imagestest.PutIndex(t, store, "shop/app", "multi", old, current),
		imagestest.Attach(t, store, "shop/app", current, "signature"), imagestest.PutImage(t, store, "shop/app/base", 3, "1")
}

var (
	fixtureBlock = denylist.Entry{Image: "docker.io/library/alpine:3", Reason: "outdated", By: "anna"}
	fixtureOwner = images.Owner{Source: "main", URL: "https://main.example", Repository: "library/copy", Via: []string{"edge"}}
)

func writeFixture(t *testing.T, dir string) {
	require.NoDirExists(t, dir)
	c := newScenario(t)
	ctx, store := c.begin("sweep", c.p), c.r.clients
	tokenStore := tokens.New(store.DB().Records(), tokens.Options{})
	b := bucket.New(store, c.checker, bucket.Options{Tokens: tokenStore.Save, Now: c.clock})
	b.SetSizes(1<<20, 5)
	p := bucket.NewProcess(b)

	// A purge leaves a sweep that names keys, and a claim leaves a superseded branch.
	purged := []byte("purged")
	settle(ctx, t, p)
	require.NoError(t, c.checker.Put(ctx, c.checker.NewBlobKey(digest.FromBytes(purged)), purged))
	_, err := b.Purge(ctx, bucket.Purge{Digest: digest.FromBytes(purged)})
	require.NoError(t, err)
	_, err = b.Claim(ctx, false)
	require.NoError(t, err)

	_, current, _, _, _ := fillFixture(t, store)
	settle(ctx, t, p)
	_, secret, err := tokenStore.Create(ctx, tokens.Token{For: policy.User{Name: "robot:ci"}})
	require.NoError(t, err)
	require.NoError(t, store.DecideTag(ctx, "shop/app", "2.0", current.Digest))
	require.NoError(t, store.Block(ctx, fixtureBlock))
	_, err = store.Recheck(ctx, "copy")
	require.NoError(t, err)
	require.NoError(t, store.SetOwner(ctx, "copy", fixtureOwner))
	require.Equal(t, bucket.StateInSync, settle(ctx, t, bucket.NewProcess(b)).State)

	for key, o := range c.bucket.objects {
		file := filepath.Join(dir, "bucket", key)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o750))
		require.NoError(t, os.WriteFile(file, o.content, 0o600))
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "token"), []byte(secret), 0o600))
}

func (s *sim) tagOf(store *images.Store, name string) digest.Digest {
	tag, err := store.Tag(s.t.Context(), "shop/app", name)
	require.NoError(s.t, err)
	return tag.Digest
}

func checkFixture(t *testing.T, dir string) {
	c := newScenario(t)
	c.rand = rand.New(rand.NewPCG(0, 0)) // The IDs of new objects must differ from those in the fixture.
	ctx, store, objects := c.begin("sweep", c.p), c.r.clients, os.DirFS(filepath.Join(dir, "bucket"))
	require.NoError(t, fs.WalkDir(objects, ".", func(key string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := fs.ReadFile(objects, key)
		c.store(nil, key, simObject{content, c.now})
		return err
	}))
	tokenStore := tokens.New(store.DB().Records(), tokens.Options{})
	report, err := restore.New(store, c.checker, restore.Options{Claim: true, Tokens: tokenStore.Restore, TempDir: c.dir}).Run(ctx)
	require.NoError(t, err)
	require.Empty(t, report.Problems)
	require.Len(t, report.Superseded, 1)

	old, current, index, referrer, nested := fillFixture(t, c.openStore(c.newDisk().MemStore))
	repositories := map[*db.Manifest]string{old: "shop/app", current: "shop/app", index: "shop/app", referrer: "shop/app", nested: "shop/app/base"}
	for want, repository := range repositories {
		got, err := store.Manifest(ctx, repository, want.Digest)
		require.NoError(t, err)
		require.Equal(t, want.MediaType, got.MediaType)
		imagestest.RequireComplete(t, store, repository, got)
	}
	require.Equal(t, []string{"1"}, imagestest.TagsOf(t, store, "shop/app/base"))
	require.Equal(t, []string{"2.0", "latest", "multi"}, imagestest.TagsOf(t, store, "shop/app"))
	for tag, want := range map[string]*db.Manifest{"2.0": current, "latest": current, "multi": index} {
		require.Equal(t, want.Digest, c.tagOf(store, tag))
	}
	history, err := store.History(ctx, "shop/app", "latest")
	require.NoError(t, err)
	require.Equal(t, old.Digest, history[len(history)-1].Digest)
	referrers, _, err := store.Referrers(ctx, "shop/app", current.Digest, "", "", 10)
	require.NoError(t, err)
	require.Len(t, referrers, 1)
	require.Equal(t, referrer.Digest, referrers[0].Digest)
	pinned, err := store.DB().Records().Decided(ctx, db.BallotKey("shop/app", "2.0"))
	require.NoError(t, err)
	require.Equal(t, current.Digest, digest.Digest(pinned))

	secret := filetest.Read(t, filepath.Join(dir, "token"))
	identity, err := tokenStore.Login(ctx, "", secret)
	require.NoError(t, err)
	require.Equal(t, "robot:ci", identity.Name)
	blocks, err := store.Blocks(ctx)
	require.NoError(t, err)
	require.Len(t, blocks, 1)
	require.Equal(t, []string{fixtureBlock.Image, fixtureBlock.Reason, fixtureBlock.By}, []string{blocks[0].Image, blocks[0].Reason, blocks[0].By})
	owner, err := store.Owner(ctx, "copy")
	require.NoError(t, err)
	got := images.Owner{Source: owner.Source, URL: owner.URL, Repository: owner.Repository, Via: owner.Via}
	require.Equal(t, fixtureOwner, got)

	// The restored registry continues the backup, and uploads no blob again.
	_, condemned, err := c.checker.Condemned(ctx)
	require.NoError(t, err)
	require.Len(t, condemned, 1)
	status, err := bucket.NewProcess(bucket.New(store, c.checker, bucket.Options{})).Round(ctx, true)
	require.NoError(t, err)
	require.Equal(t, bucket.StateInSync, status.State)
	require.NotContains(t, status.SupersededBranches, report.Snapshot.Branch)
}
