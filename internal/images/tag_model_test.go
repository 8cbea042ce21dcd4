package images_test

import (
	"context"
	"math/rand/v2"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// deleteAnyTag is a conditional deletion whose only condition is that the tag exists.
var deleteAnyTag = &kind{name: "delete any tag"}

func init() {
	deleteAnyTag.do = func(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
		return nil, imagestest.DeleteTag(ctx, s, c.repo, c.tags[0], "", digest.Digest("*"))
	}
	deleteAnyTag.enter = enterDeleteTag
}

// stockTwoImages limits the model to one tag, and to two images that exist from the start.
func (m *model) stockTwoImages() {
	m.goods = goods{repos: []string{"a"}, tags: []string{"t"}}
	m.need(allArtifacts[0])
	m.need(allArtifacts[1])
	for _, a := range m.pushed {
		for _, l := range a.layers {
			m.stocked = append(m.stocked, request{kind: pushBlob, repo: "a", layer: l})
		}
		m.stocked = append(m.stocked, request{kind: putManifest, repo: "a", artifact: a})
	}
}

// oneTag is a scenario in which clients push and delete the same tag.
func oneTag(m *model, seed uint64) {
	m.stockTwoImages()
	r := rand.New(rand.NewPCG(seed, 5))
	for _, u := range m.users {
		u.script = nil
		for range 6 {
			q := request{kind: []*kind{putManifest, putManifest, pullTag, deleteTag, deleteAnyTag}[r.IntN(5)], repo: "a", tags: m.tags}
			if q.kind == putManifest {
				q.artifact = m.pushed[r.IntN(len(m.pushed))]
			}
			u.script = append(u.script, q)
		}
	}
}

// deletesTwice plants a bug: a deletion that has succeeded starts again, and then finds no tag.
type deletesTwice struct{ *mutant }

func (m deletesTwice) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	err := m.Store.Write(ctx, g, key, w)
	if rec := written("tag:", key, w); err == nil && rec != nil && w.IfSum != nil && rec.State == format.StateTombstone {
		return wire.ErrConflict
	}
	return err
}

var tagSeeds = kvtest.Seeds{First: 1, Runs: 30}

// A deletion fails with ErrTagUnknown only if the tag was absent at some instant, even with
// concurrent pushes.
func TestModelOfOneTag(t *testing.T) {
	longtest.Skip(t)
	tagSeeds.Check(t, simulation(oneTag, nil))
	bug := func(m *mutant) kv.Store { return deletesTwice{m} }
	kvtest.FindBug(t, kvtest.Seeds{First: 1, Runs: 1000}, simulation(oneTag, bug))
}
