package blockadmin_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestChartWithOtherAnnotationsIsACopy(t *testing.T) {
	f := newFixture(t)
	chart := func(repository, content string) []byte {
		config := imagestest.PutBlob(t, f.Store, repository, []byte(`{"name": "shop"}`))
		config.MediaType = "application/vnd.cncf.helm.config.v1+json"
		annotate := func(m *v1.Manifest) { m.Annotations = map[string]string{v1.AnnotationCreated: repository} }
		return imagestest.Image(t, config, annotate, imagestest.PutBlob(t, f.Store, repository, []byte(content)))
	}
	bad := f.Put("shop", chart("shop", "bad"), "1")
	f.Put("copy", chart("copy", "bad"), "1")
	plan, err := f.add(bad, false)
	require.NoError(t, err)
	require.Len(t, plan.Images, 2)
	require.True(t, f.isBlocked(bad))

	_, err = f.PutManifest(t.Context(), "later", images.PutManifest{Content: chart("later", "bad")})
	require.ErrorIs(t, err, images.ErrBlocked)
	f.Put("later", chart("later", "fixed"), "1")
}

// failingConfig is a storage that fails the reads of one blob.
type failingConfig struct {
	kv.Store
	config digest.Digest
	err    atomic.Pointer[error] // The store also reads in the background, to confirm damage.
}

func (s *failingConfig) failWith(err error) { s.err.Store(&err) }

func (s *failingConfig) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if err := *s.err.Load(); err != nil && strings.HasSuffix(key, db.BlobKey(s.config)) {
		return kv.Value{}, err
	}
	return s.Store.Read(ctx, group, key, offset, size)
}

func TestUnreadableConfigurationOfALaterBuild(t *testing.T) {
	f := newFixture(t)
	_, err := f.add(f.build("base", "a", "os"), false)
	require.NoError(t, err)
	app, err := f.PutManifest(t.Context(), "app", images.PutManifest{Content: f.upload("app", "a", "os", "app"), Way: permit.FileImport})
	require.NoError(t, err)
	disk := &failingConfig{Store: f.Groups, config: app.Document().Config.Digest}
	disk.failWith(wire.ErrTimeout)
	source := f.Another(disk)
	judge := func() error {
		l, err := source.StoredDenylist(t.Context())
		require.NoError(t, err)
		e, err := source.Judge(l).OfDigest(t.Context(), denylist.Place{Repository: "app"}, app.Digest)
		if err != nil {
			return err
		}
		return denylist.Check(e)
	}
	tellFollower := func() *images.SourceBlocks {
		answer, err := source.BlocksForFollower(t.Context(), denylist.Place{Repository: "app"}, nil)
		require.NoError(t, err)
		return answer
	}
	require.True(t, images.IsUnavailable(judge()))
	require.True(t, tellFollower().Incomplete)

	disk.failWith(kv.ErrCorrupt)
	require.NoError(t, judge(), "a damaged configuration has no fingerprint")

	disk.failWith(nil)
	require.ErrorIs(t, judge(), images.ErrBlocked)
	disk.failWith(wire.ErrTimeout)
	answer := tellFollower()
	require.False(t, answer.Incomplete, "the configuration is read again")
	require.Equal(t, app.Digest, answer.Blocked[0].Digest)
}

func TestIncompleteBlockIsMarkedUntilItIsRepeated(t *testing.T) {
	f := newFixture(t)
	base := f.build("base", "a", "os")
	f.build("app", "a", "os", "app")
	variant := f.Put("variant", imagestest.Image(t, imagestest.PutBlob(t, f.Store, "variant", fmt.Appendf(nil,
		`{"os": "linux", "architecture": "amd64", "config": {"User": "root"}, "rootfs": {"diff_ids": [%q]}}`, digest.FromString("os"))), nil), "1")
	marks := func() (marks []bool) {
		list, err := f.Blocks(t.Context())
		require.NoError(t, err)
		for _, b := range list {
			if b.Named() == base.Digest {
				marks = append(marks, b.IsIncomplete())
			}
		}
		return marks
	}
	plan, err := f.add(base, true)
	require.NoError(t, err)
	require.False(t, plan.RefusesLaterBuilds())
	require.Equal(t, []bool{true, true}, marks())

	_, err = f.add(variant, true)
	require.NoError(t, err)
	plan, err = f.add(base, true)
	require.NoError(t, err)
	require.True(t, plan.RefusesLaterBuilds())
	require.Equal(t, []bool{false, false}, marks())

	_, err = f.operator().Remove(t.Context(), "variant:1", true)
	require.NoError(t, err)
	plan, err = f.add(base, true)
	require.NoError(t, err)
	require.Empty(t, plan.Problems, "the block keeps its fingerprints")
}

func TestMalformedConfigurationMakesBuiltOnIncomplete(t *testing.T) {
	f := newFixture(t)
	config := imagestest.PutBlob(t, f.Store, "base", []byte("\ufeff{}"))
	plan, err := f.add(f.Put("base", imagestest.Image(t, config, nil, imagestest.PutBlob(t, f.Store, "base", []byte("os"))), "1"), false)
	require.NoError(t, err)
	require.Contains(t, strings.Join(plan.Problems, " "), "its configuration is malformed")
}

func TestAbbreviatedDigestNeedsNoRepository(t *testing.T) {
	f := newFixture(t)
	base, hidden := f.build("base", "a", "os"), f.build("hidden", "a", "other")
	for _, d := range []digest.Digest{base.Digest, base.Document().Config.Digest, base.Document().Layers[0].Digest} {
		plan, err := f.operator().Plan(t.Context(), d.Encoded()[:12], false)
		require.NoError(t, err)
		require.Equal(t, d, plan.Digest)
	}
	_, err := f.operator().Plan(t.Context(), hidden.Digest.Encoded()[:12], false)
	require.ErrorContains(t, err, "no known digest")
}

// fullDisk accepts only the writes that the storage engine takes from its reserve.
type fullDisk struct{ kv.Store }

func (s fullDisk) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if !kv.UsesReserve(ctx) || len(w.Data) > 1<<20 {
		return wire.ErrNoSpace
	}
	return s.Store.Write(ctx, group, key, w)
}

func TestBlocksWorkOnAFullDisk(t *testing.T) {
	longtest.Skip(t)
	f := newFixture(t)
	const repository = "docker.io/library/app"
	cached, err := f.PutManifest(t.Context(), repository, images.PutManifest{Content: f.upload(repository, "a", "os"), Tags: []string{"1"}, Origin: "docker.io"})
	require.NoError(t, err)
	full := f.Another(fullDisk{f.Groups})
	request := mirror.BlockRequest{Image: images.ImageRef{Repository: repository, Digest: cached.Digest}, Await: func(context.Context) error { return nil }}
	done, err := mirror.BlockImage(t.Context(), full, request)
	require.NoError(t, err)
	require.True(t, done.Removed)

	large := denylist.Entry{Image: denylist.BuiltOnName(cached.Digest)}
	for i := range 9000 {
		large.Parts = append(large.Parts, digest.FromString(fmt.Sprint(i)))
	}
	require.NoError(t, full.Block(t.Context(), large))
	require.NotNil(t, full.Denylist(t.Context()).OfName(denylist.Place{}, large.Parts[8999]))
	require.NoError(t, full.Unblock(t.Context(), large.Image))
}
