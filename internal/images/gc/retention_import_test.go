package gc_test

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"io/fs"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
)

const (
	ranksReturningAsNew retentionBug = "a returning tag counts as pushed by the import"
	agesReturning       retentionBug = "the periods of a returning tag count from its earlier push"
	ranksDatedAsNew     retentionBug = "a dated tag ranks by its arrival"
	agesDated           retentionBug = "the periods of a dated tag count from its original push"
)

// backup is a source for imports. It holds every image of a history, and lists one tag.
type backup struct {
	content map[digest.Digest][]byte
	tag     string
	image   digest.Digest
	pushed  time.Time // zero for an undated tag
}

func (b *backup) PushTimes(context.Context, string) (map[string]time.Time, error) {
	return map[string]time.Time{b.tag: b.pushed}, nil
}

func (*backup) Repositories(context.Context) ([]string, error) { return []string{"r"}, nil }
func (*backup) Close() error                                   { return nil }

func (b *backup) Entries(_ context.Context, _ string, f func(d digest.Digest, mediaType, tag string) error) error {
	return f(b.image, "", b.tag)
}

func (b *backup) Open(_ context.Context, _ string, d digest.Digest) (io.ReadCloser, int64, error) {
	content, ok := b.content[d]
	if !ok {
		return nil, 0, fs.ErrNotExist
	}
	return io.NopCloser(bytes.NewReader(content)), int64(len(content)), nil
}

// save adds an image with its platforms and blobs to the backup.
func (h *retentionHistory) save(d digest.Digest) {
	m, err := h.Manifest(h.T.Context(), "r", d)
	require.NoError(h.T, err)
	h.backup[d] = m.Content
	_, references, err := h.References(m.Content, m.MediaType)
	require.NoError(h.T, err)
	for _, r := range references {
		if r.Manifest {
			h.save(r.Digest)
		} else {
			h.backup[r.Digest] = imagestest.ReadBlob(h.T, h.Store, "r", r.Digest)
		}
	}
}

// importTag imports a missing tag, usually with the image that it had when a rule deleted it.
func (h *retentionHistory) importTag(name string) {
	tag, hasExpired := h.expired[name]
	if !hasExpired || h.rand.IntN(4) == 0 {
		tag = h.tags[slices.Sorted(maps.Keys(h.tags))[h.rand.IntN(len(h.tags))]]
	}
	earlier := h.expired[name]
	isReturning := hasExpired && earlier.image.Digest == tag.image.Digest
	var rank time.Time
	if h.hasDatedTags && h.rand.IntN(3) > 0 {
		rank = h.Now.Add(-time.Duration(1 + h.rand.Int64N(int64(20*imagestest.Day))))
	}
	breaksReturning := isReturning && (h.bug == ranksReturningAsNew || h.bug == agesReturning)
	breaksDated := !rank.IsZero() && (h.bug == ranksDatedAsNew || h.bug == agesDated)
	opt := importer.Options{NoTags: breaksReturning || breaksDated}
	report, err := importer.New(&backup{h.backup, name, tag.image.Digest, rank}, h.Store, opt).Run(h.T.Context())
	require.NoError(h.T, err)
	require.Empty(h.T, report.Problems)
	if opt.NoTags {
		put := images.PutManifest{Content: tag.image.Content, Tags: []string{name}}
		switch h.bug {
		case agesReturning:
			put.Pushed = earlier.pushed
		case agesDated:
			put.Pushed = rank
		}
		_, err := h.PutManifest(h.T.Context(), "r", put)
		require.NoError(h.T, err)
	}

	imported := modelTag{image: tag.image, seed: tag.seed, isCache: tag.isCache, pushed: h.Now, rank: rank}
	switch {
	case isReturning:
		imported.rank = cmp.Or(rank, earlier.rank)
		imported.pushed = earlier.pushed
		imported.restored = h.Now
		imported.returned = h.Now
	case !rank.IsZero():
		imported.restored = h.Now
	default:
		h.pulled[tag.image.Digest] = h.Now
	}
	h.tags[name] = imported
	delete(h.expired, name)
}

// Earlier versions gave a returning tag the time of its import. Ranking it any other way now could
// delete a tag that they keep.
func TestTagThatReturnedWithAnEarlierVersionKeepsItsRank(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Newest: 1}))
	old := imagestest.PutImage(t, a.Store, "r", 1, "v1")
	a.Advance(time.Hour)
	imagestest.PutImage(t, a.Store, "r", 2, "v2")
	a.Advance(imagestest.Day)
	require.Equal(t, []string{"v1"}, a.Retain())
	_, err := a.PutManifest(t.Context(), "r", images.PutManifest{
		Content: old.Content, Tags: []string{"v1"}, By: db.ByImport, Imported: true, IfNoneMatch: []digest.Digest{"*"},
	})
	require.NoError(t, err)
	a.Advance(imagestest.Day)
	require.Equal(t, []string{"v2"}, a.Retain())
}
