package permit_test

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/purge"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/compat"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// A scenario prepares a change, and returns the function that attempts it. That function ignores
// refusals, because the test looks at the tag.
type scenario func(t *trial) (attempt func(consent bool))

// A way drives the code of a command, a request, or a job.
type way struct {
	name string
	// seed stores an image under a tag, as the way would find it. By default, a client pushes it.
	seed func(t *trial, m registrytest.Manifest, tag string)
	// store points the trial's tag to its image, and remove deletes that tag. Either may be nil.
	store, remove scenario
}

var ways = [permit.NumWays]way{
	permit.Client: {name: "client", store: replacing(func(t *trial, _ bool) {
		_ = t.client.TryPush(repository, t.image, t.tag)
	}), remove: removing(func(t *trial, _ bool) {
		t.client.Status("DELETE", "/v2/"+repository+"/manifests/"+t.tag)
	})},
	permit.Remove: {name: "rm", remove: removing(func(t *trial, consent bool) {
		_, _ = t.operator().Remove(t.T.Context(), []images.ImageRef{t.byTag()}, imageadmin.RemoveOptions{Yes: consent})
	})},
	permit.Cleanup: {name: "cleanup", remove: cleanUp},
	permit.Purge: {name: "purge", remove: removing(func(t *trial, _ bool) {
		_, _ = purge.Run(t.T.Context(), t.Store, gc.Purge{Repository: repository, Digest: t.image.Digest, By: images.ByPurge}, purge.Options{})
	})},
	permit.PurgeBlocked: {name: "purge of a block", remove: removing(func(t *trial, consent bool) {
		request := gc.BlockPurge{Block: t.image.Digest, Manifests: []db.Object{{Repository: repository, Digest: t.image.Digest}}, IncludeRunning: consent}
		_, _ = gc.New(t.Store, gc.Options{}).PurgeBlock(t.T.Context(), request)
	})},
	permit.Undelete:   {name: "undelete", store: undelete},
	permit.Import:     {name: "import", store: replacing(importFromURL)},
	permit.FileImport: {name: "import of files", store: replacing(importFiles)},
	permit.Volume:     {name: "volume", seed: importVolume, store: replacing(func(t *trial, _ bool) { importVolume(t, t.image, t.tag) })},
	permit.Conversion: {name: "conversion", store: replacing(convert)},
	permit.Restore:    {name: "restore", store: replacing(load)},
	permit.Follower: {name: "follower", seed: replicate, store: replacing(func(t *trial, _ bool) {
		replicate(t, t.image, t.tag)
	}), remove: removing(followDeletion)},
	permit.Cache: {name: "cache", seed: fetch, store: replacing(func(t *trial, _ bool) {
		fetch(t, t.image, t.tag)
	}), remove: removing(func(t *trial, _ bool) {
		require.NoError(t.T, imagestest.DeleteTag(t.T.Context(), t.source, upstreamName, t.tag, ""))
		pull(t, t.tag)
	})},
	permit.Refusal: {name: "refusal", seed: fetch, remove: removing(func(t *trial, _ bool) {
		t.sourceRefuses.Store(true)
		pull(t, t.tag)
	})},
	permit.Eviction: {name: "eviction", seed: fetch, remove: removing(evict)},
	permit.MirrorBlock: {name: "mirror block", seed: fetch, remove: removing(func(t *trial, _ bool) {
		_, _ = mirror.BlockImage(t.T.Context(), t.Store, mirror.BlockRequest{Image: t.byTag(), Await: func(context.Context) error { return nil }})
	})},
	permit.Retention: {name: "retention", remove: removing(func(t *trial, _ bool) {
		t.rules.Retention = []policy.Retention{{Name: "old", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{t.tag}, Pushed: time.Hour}}
		t.SetRules(new(t.rules))
		t.Advance(24 * time.Hour)
		t.Retain()
	})},
	permit.Collection: {name: "collection", remove: collectOrphan},
	permit.Completion: {name: "completion", store: undoDeletion, remove: finishDeletion},
}

// replacing returns a scenario in which the tag has another image.
func replacing(attempt func(t *trial, consent bool)) scenario {
	return func(t *trial) func(bool) {
		t.seed(t, registrytest.Image("old"), t.tag)
		return func(consent bool) { attempt(t, consent) }
	}
}

// removing returns a scenario in which the tag has the trial's image.
func removing(attempt func(t *trial, consent bool)) scenario {
	return func(t *trial) func(bool) {
		t.seed(t, t.image, t.tag)
		return func(consent bool) { attempt(t, consent) }
	}
}

func push(t *trial, m registrytest.Manifest, tag string) { t.client.Push(repository, m, tag) }

// cleanUp removes an image that has lost all tags but its digest tag.
func cleanUp(t *trial) func(bool) {
	t.tag = images.DigestTag(t.image.Digest)
	t.client.Push(repository, t.image, "latest", t.tag)
	push(t, registrytest.Image("next"), "latest")
	t.Advance(2 * time.Hour)
	return func(consent bool) {
		operator := t.operator()
		operator.Consents = consent
		_, _ = operator.CleanUp(t.T.Context(), untagged.Request{Repository: repository, DigestTagged: true})
	}
}

func undelete(t *trial) func(bool) {
	push(t, t.image, t.tag)
	push(t, registrytest.Image("next"), t.tag)
	return func(bool) { _, _ = t.operator().Undelete(t.T.Context(), t.byTag(), false) }
}

func importFromURL(t *trial, consent bool) {
	t.atSource.Push(repository, t.image, t.tag)
	client, err := remote.NewClient(remote.ClientOptions{URL: t.sourceURL})
	require.NoError(t.T, err)
	defer client.Close()
	_, err = importer.NewForRegistry(client, importer.Filter{}, t.Store, importer.Options{Overwrite: true, IncludePurged: consent}).Run(t.T.Context())
	require.NoError(t.T, err)
}

// distributionFiles calls put for each file in which Distribution stores a tagged image.
func distributionFiles(m registrytest.Manifest, tag string, put func(name string, content []byte)) {
	pathOf := func(d digest.Digest) distpath.Digest { return distpath.Digest{Algorithm: "sha256", Hex: d.Encoded()} }
	for _, b := range m.Blobs {
		put(distpath.BlobData(pathOf(b.Digest)), b.Content)
		put(distpath.LayerLink(repository, pathOf(b.Digest)), []byte(b.Digest))
	}
	put(distpath.BlobData(pathOf(m.Digest)), m.Content)
	put(distpath.ManifestLink(repository, pathOf(m.Digest)), []byte(m.Digest))
	put(path.Join(distpath.TagIndex(repository, tag), "sha256", m.Digest.Encoded(), distpath.Link), []byte(m.Digest))
	put(distpath.TagLink(repository, tag), []byte(m.Digest))
}

func writeVolume(t *trial, m registrytest.Manifest, tag string) {
	distributionFiles(m, tag, func(name string, content []byte) {
		name = filepath.Join(t.dir, name)
		require.NoError(t.T, errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, content, 0o600)))
	})
}

func importFiles(t *trial, consent bool) {
	writeVolume(t, t.image, t.tag)
	files, err := distfs.Open(filepath.Join(t.dir, "docker", "registry", "v2"))
	require.NoError(t.T, err)
	_, err = importer.New(files, t.Store, importer.Options{Overwrite: true, IncludePurged: consent}).Run(t.T.Context())
	require.NoError(t.T, errors.Join(err, files.Close()))
}

func importVolume(t *trial, m registrytest.Manifest, tag string) {
	writeVolume(t, m, tag)
	volume := &compat.Volume{Root: t.dir, Data: filepath.Join(t.dir, "data")}
	target := compat.Target{Images: t.Store, Free: func() int64 { return math.MaxInt64 }, Progress: func(string) {}, Log: slog.New(slog.DiscardHandler)}
	target.Audit = func(string, string, digest.Digest) {}
	require.NoError(t.T, volume.ImportAtStart(t.T.Context(), target))
}

func convert(t *trial, _ bool) {
	t.Advance(time.Second)
	files := driverfs.New(t.Records())
	distributionFiles(t.image, t.tag, func(name string, content []byte) { require.NoError(t.T, files.Put(t.T.Context(), name, content)) })
	converter, err := upgrade.New(t.Records(), upgrade.Options{})
	require.NoError(t.T, err)
	_, _ = converter.Run(t.T.Context())
}

// load writes an image as a restore and a recovery do.
func load(t *trial, _ bool) {
	ctx, loader := t.T.Context(), t.NewLoader()
	into, err := loader.Repository(repository)
	require.NoError(t.T, err)
	m, err := loader.ParseLoaded(t.image.Digest, t.image.Content, t.image.MediaType)
	require.NoError(t.T, err)
	require.NoError(t.T, into.AddManifest(ctx, m))
	require.NoError(t.T, into.AddTag(ctx, t.tag, []images.TagChange{{Digest: m.Digest}}, images.TagTimes{}, func(digest.Digest) bool { return true }))
	require.NoError(t.T, loader.Flush(ctx))
}

func replicate(t *trial, m registrytest.Manifest, tag string) {
	t.atSource.Push(repository, m, tag)
	poll(t)
}

func poll(t *trial) {
	if t.follower == nil {
		var err error
		t.follower, err = follow.New(t.Store, follow.Options{Name: "hq", Client: remote.ClientOptions{URL: t.sourceURL}, Deletions: true, MaxChanged: 100})
		require.NoError(t.T, err)
		t.T.Cleanup(t.follower.Close)
	}
	t.follower.Pass(t.T.Context())
}

func followDeletion(t *trial, consent bool) {
	require.NoError(t.T, imagestest.DeleteManifest(t.T.Context(), t.source, repository, t.image.Digest, ""))
	poll(t)
	if consent {
		_, _ = follow.Confirm(t.T.Context(), t.Store, "hq", false)
		poll(t)
	}
}

func fetch(t *trial, m registrytest.Manifest, tag string) {
	t.atSource.Push(upstreamName, m, tag)
	if t.isPushed && t.digest() == "" {
		push(t, m, tag)
		return
	}
	pull(t, tag)
}

// pull requests a tag from a new cache, which remembers no earlier answer.
func pull(t *trial, tag string) {
	opt := mirror.Options{Name: upstream, URL: t.sourceURL, FollowDeletions: true, Space: newSpace(t)}
	cache, err := mirror.NewRegistries(t.Store, []mirror.Registry{{Options: opt}})
	require.NoError(t.T, err)
	defer cache.Close()
	_, _ = cache.Tagged(t.T.Context(), repository, tag)
}

func newSpace(t *trial) *mirrorcache.Cache {
	return mirrorcache.New(t.Store, mirrorcache.Options{Keep: func(string) time.Duration { return time.Hour }, Has: func(string) bool { return true }})
}

func evict(t *trial, _ bool) {
	t.Advance(72 * time.Hour)
	defer newSpace(t).Start()()
	hasRun := func(s task.Status) bool { return s.Target == "limits" && s.Successes+s.Failures > 0 }
	require.Eventually(t.T, func() bool { return slices.ContainsFunc(t.Tasks().Statuses(), hasRun) }, time.Minute, time.Millisecond)
}

// collectOrphan removes the platform of a deleted index, which has only its digest tag.
func collectOrphan(t *trial) func(bool) {
	t.tag = images.DigestTag(t.image.Digest)
	index := registrytest.Index(t.image)
	t.client.Push(repository, index, images.DigestTag(index.Digest))
	push(t, t.image, t.tag)
	require.NoError(t.T, imagestest.DeleteManifest(t.T.Context(), t, repository, index.Digest, ""))
	return func(bool) { t.Pass(imagestest.Long) }
}

// undoDeletion undoes a deletion, as retention does if it has raced with a client.
func undoDeletion(t *trial) func(bool) {
	push(t, t.image, t.tag)
	tag, err := t.Gate(permit.Actor{Way: permit.Retention}).PermitTag(t.T.Context(), repository, t.tag)
	require.NoError(t.T, err)
	_, err = tag.Delete(t.T.Context())
	require.NoError(t.T, err)
	return func(bool) { _ = tag.Undo(t.T.Context(), t.image.Digest) }
}

// finishDeletion lets garbage collection finish a deletion that has removed only one of two tags.
func finishDeletion(t *trial) func(bool) {
	t.client.Push(repository, t.image, "a", t.tag)
	failing := t.Another(withoutKey{t.Groups, db.TagKey(repository, t.tag)})
	require.Error(t.T, imagestest.DeleteManifest(t.T.Context(), failing, repository, t.image.Digest, ""))
	return func(bool) { t.Pass(imagestest.Long) }
}

// withoutKey is a storage that fails the writes of one record.
type withoutKey struct {
	kv.Store
	key string
}

func (s withoutKey) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if strings.HasSuffix(key, s.key) {
		return errors.New("the record cannot be written")
	}
	return s.Store.Write(ctx, group, key, w)
}
