package images_test

import (
	"context"
	"math/rand/v2"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// deleteAnyTag is a conditional deletion whose only condition is that the tag exists.
var deleteAnyTag = &kind{name: "delete any tag"}

func init() {
	deleteAnyTag.do = func(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
		return nil, s.DeleteTag(ctx, c.repo, c.tags[0], "", digest.Digest("*"))
	}
	deleteAnyTag.enter = enterDeleteTag
}

// playTag runs one seed in which clients push and delete the same tag. All of its images already
// exist.
func playTag(t *testing.T, seed uint64, plant func(*mutant) kv.Store) (wrong string, m *model) {
	return playWith(t, seed, nil, func(m *model) {
		m.goods = goods{repos: []string{"a"}, tags: []string{"t"}}
		m.need(allArtifacts[0])
		m.need(allArtifacts[1])
		for _, a := range m.pushed {
			for _, l := range a.layers {
				m.stocked = append(m.stocked, request{kind: pushBlob, repo: "a", layer: l})
			}
			m.stocked = append(m.stocked, request{kind: putManifest, repo: "a", artifact: a})
		}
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
		if plant != nil {
			m.plant = func(s kv.Store) kv.Store { return plant(newMutant(m, s)) }
		}
	})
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

// A deletion fails with ErrTagUnknown only if the tag was absent at some instant, even with
// concurrent pushes.
func TestModelOfOneTag(t *testing.T) {
	longtest.Skip(t)
	for seed := uint64(1); seed <= 30; seed++ {
		if wrong, _ := playTag(t, seed, nil); wrong != "" {
			t.Errorf("seed %d: %s", seed, wrong)
		}
	}
	for seed := uint64(1); seed <= 1000; seed++ {
		if wrong, _ := playTag(t, seed, func(m *mutant) kv.Store { return deletesTwice{m} }); wrong != "" {
			t.Logf("a deletion that tries twice is found with seed %d", seed)
			return
		}
	}
	t.Error("a deletion that tries twice is not found")
}
