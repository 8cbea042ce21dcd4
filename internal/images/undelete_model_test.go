package images_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// These kinds of requests are made by operators. TestModel does not use them; they are covered by
// separate simulation runs.
var (
	undeleteManifest = &kind{name: "undelete"}
	undeleteTag      = &kind{name: "undelete tag"}
	undeleteAll      = &kind{name: "undelete repository"}
	removeAll        = &kind{name: "remove repository"}
	purgeManifest    = &kind{name: "purge"}
	purgeBlob        = &kind{name: "purge blob"}
	reviewNow        = &kind{name: "review now"}
)

func init() {
	undo := func(want func(c *call) images.Undelete) func(context.Context, *model, *images.Store, *store.Records, *call) (any, error) {
		return func(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
			return s.Undelete(ctx, want(c))
		}
	}
	undeleteManifest.do = undo(func(c *call) images.Undelete { return images.Undelete{Repository: c.repo, Digest: c.artifact.digest} })
	undeleteTag.do = undo(func(c *call) images.Undelete { return images.Undelete{Repository: c.repo, Tag: c.tags[0]} })
	undeleteAll.do = undo(func(c *call) images.Undelete { return images.Undelete{Repository: c.repo} })
	removeAll.do = func(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
		return imagestest.AsAdmin(s, "").RemoveRepository(ctx, images.RemoveRepository{Repository: c.repo})
	}
	purgeManifest.do = func(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
		return gc.New(s, gc.Options{}).Purge(ctx, gc.Purge{Repository: c.repo, Digest: c.artifact.digest})
	}
	purgeBlob.do = func(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
		return gc.New(s, gc.Options{}).Purge(ctx, gc.Purge{Repository: c.repo, Digest: c.layer.digest})
	}
	undeleteManifest.enter, undeleteTag.enter, undeleteAll.enter = enterUndelete, enterUndelete, enterUndelete
	removeAll.enter = enterRemoveAll
	purgeManifest.enter, purgeBlob.enter = enterPurge, enterPurge
	reviewNow.do = func(ctx context.Context, _ *model, s *images.Store, _ *store.Records, _ *call) (any, error) {
		return gc.New(s, gc.Options{}).Run(context.WithValue(ctx, reviewKey{}, true), gc.RunOptions{Now: true})
	}
	reviewNow.enter = enterReviewNow
}

// operate inserts operator requests into the clients' scripts, each after a client request that
// concerns the same object.
func (m *model) operate(seed uint64) {
	r := rand.New(rand.NewPCG(seed, 2))
	purges := m.faulty() && r.IntN(3) == 0 // a purge breaks concurrent reads
	for _, u := range m.users {
		for range 1 + r.IntN(2) {
			repo, a := m.repos[r.IntN(len(m.repos))], m.pushed[r.IntN(len(m.pushed))]
			var script []request
			switch k := r.IntN(12); {
			case k < 4:
				script = []request{{kind: deleteManifest, repo: repo, artifact: a}, {kind: undeleteManifest, repo: repo, artifact: a}, {kind: pull, repo: repo, artifact: a}}
			case k < 6:
				script = []request{{kind: undeleteManifest, repo: repo, artifact: a}}
			case k < 8:
				tag := m.tags[r.IntN(len(m.tags))]
				script = []request{{kind: undeleteTag, repo: repo, tags: []string{tag}}, {kind: pullTag, repo: repo, tags: []string{tag}}}
			case k < 10 && purges && r.IntN(2) == 0:
				script = []request{{kind: purgeManifest, repo: repo, artifact: a}, {kind: pull, repo: repo, artifact: a}}
			case k < 10 && purges && r.IntN(2) == 0:
				script = []request{{kind: deleteManifest, repo: repo, artifact: a}, {kind: reviewNow}, {kind: pull, repo: repo, artifact: m.pushed[r.IntN(len(m.pushed))]}}
			case k < 10 && purges:
				script = []request{{kind: purgeBlob, repo: repo, layer: m.layers[r.IntN(len(m.layers))]}}
			default:
				script = []request{{kind: removeAll, repo: repo}, {kind: listTags, repo: repo}, {kind: undeleteAll, repo: repo}, {kind: pull, repo: repo, artifact: a}}
			}
			for _, q := range script { // keep their order, but interleave other requests
				at := r.IntN(len(u.script) + 1)
				if i := slices.IndexFunc(u.script, func(o request) bool { return o.kind == script[0].kind && o.artifact == script[0].artifact }); i >= at {
					at = i + 1
				}
				u.script = slices.Insert(u.script, at, q)
			}
		}
	}
}

// asIf records one effect of an operator request in the history, as if an ordinary client request
// had caused it. The checks recognize only such client requests.
func (m *model) asIf(c *call, q request, maybe bool) {
	o := *c
	o.request = q
	if maybe && !o.unknown() {
		o.err = kvtest.ErrKilled // marks the outcome as unknown
	}
	m.calls = append(m.calls, &o)
}

// reach returns an artifact and everything that undeleting it may restore.
func (m *model) reach(a *artifact) (all []*artifact) {
	all = []*artifact{a}
	for i := 0; i < len(all); i++ {
		for _, o := range m.pushed {
			if !slices.Contains(all, o) && (slices.Contains(all[i].children, o) || o.subject == all[i]) {
				all = append(all, o)
			}
		}
	}
	return all
}

func enterUndelete(m *model, c *call) {
	var roots, all []*artifact
	if c.artifact != nil {
		roots = []*artifact{c.artifact}
	} else {
		roots = m.pushed
	}
	for _, a := range roots {
		for _, o := range m.reach(a) {
			if !slices.Contains(all, o) {
				all = append(all, o)
			}
		}
	}
	// Record one access per variable, because many unacknowledged writes make the linearizability
	// check very slow.
	done := c.err == nil
	var values []kvtest.Value
	var layers []*layer
	for _, a := range all {
		sure := done && a == c.artifact
		m.access(c, manifestPath(c.repo, a), kvtest.Access{Write: true, Values: []kvtest.Value{1}, Unknown: c.unknown(), Optional: !sure})
		m.asIf(c, request{kind: putManifest, repo: c.repo, artifact: a}, !sure)
		values = append(values, value(a))
		for _, l := range a.layers {
			if !slices.Contains(layers, l) {
				layers = append(layers, l)
			}
		}
	}
	for _, l := range layers {
		m.access(c, blobPath(c.repo, l), kvtest.Access{Write: true, Values: []kvtest.Value{1}, Unknown: c.unknown(), Optional: true})
		m.asIf(c, request{kind: mountBlob, repo: c.repo, layer: l}, true)
	}
	for _, t := range m.tags {
		write := kvtest.Access{Write: true, Values: values, Unknown: c.unknown(), Optional: true}
		if c.tags != nil && c.tags[0] == t {
			write.Optional = !done
		} else {
			write.Replace = []kvtest.Value{0}
		}
		m.access(c, tagPath(c.repo, t), write)
	}
	if c.artifact != nil && errors.Is(c.err, images.ErrNotDeleted) {
		m.found(c, manifestPath(c.repo, c.artifact), 1)
	}
	if c.artifact != nil && (errors.Is(c.err, images.ErrTooLate) || errors.Is(c.err, images.ErrManifestUnknown)) {
		m.judged = append(m.judged, func() string { return m.judgeTooLate(c) })
	}
}

// judgeTooLate checks that an object deleted less than a grace period ago can be restored, unless
// it was purged.
func (m *model) judgeTooLate(c *call) string {
	purged := m.begunBefore(c, func(o *call) bool { return o.kind == purgeManifest || o.kind == purgeBlob || o.kind == reviewNow })
	deleted := m.begunBefore(c, func(o *call) bool {
		return o.kind == deleteManifest && o.repo == c.repo && o.artifact == c.artifact && o.err == nil && o.result == nil && o.end < c.begin &&
			c.ended.Sub(o.started) < m.grace-10*time.Minute
	})
	if deleted && !purged {
		return c.String() + ": " + c.err.Error() + ", although it was deleted a moment ago"
	}
	return ""
}

func enterRemoveAll(m *model, c *call) {
	if errors.Is(c.err, images.ErrNameUnknown) {
		return
	}
	done := c.err == nil
	for _, a := range m.pushed {
		m.access(c, manifestPath(c.repo, a), kvtest.Access{Write: true, Values: []kvtest.Value{0}, Unknown: c.unknown(), Optional: !done})
		m.asIf(c, request{kind: deleteManifest, repo: c.repo, artifact: a}, !done)
	}
	for _, t := range m.tags {
		m.access(c, tagPath(c.repo, t), kvtest.Access{Write: true, Values: []kvtest.Value{0}, Unknown: c.unknown(), Optional: !done})
		m.asIf(c, request{kind: deleteTag, repo: c.repo, tags: []string{t}}, !done)
	}
}

func enterPurge(m *model, c *call) {
	if errors.Is(c.err, images.ErrManifestUnknown) {
		return
	}
	done := c.err == nil
	var layers []*layer
	if c.layer != nil {
		layers = []*layer{c.layer}
	} else {
		m.access(c, manifestPath(c.repo, c.artifact), kvtest.Access{Write: true, Values: []kvtest.Value{0}, Unknown: c.unknown(), Optional: !done})
		m.asIf(c, request{kind: deleteManifest, repo: c.repo, artifact: c.artifact}, !done)
		for _, t := range m.tags {
			m.access(c, tagPath(c.repo, t), kvtest.Access{
				Write: true, Values: []kvtest.Value{0}, Replace: []kvtest.Value{value(c.artifact)}, Unknown: c.unknown(), Optional: !done,
			})
		}
		for _, a := range m.reach(c.artifact) {
			if a != c.artifact { // A platform or an attachment goes too, unless something keeps it.
				m.access(c, manifestPath(c.repo, a), kvtest.Access{Write: true, Values: []kvtest.Value{0}, Unknown: c.unknown(), Optional: true})
				m.asIf(c, request{kind: deleteManifest, repo: c.repo, artifact: a}, true)
			}
			for _, l := range a.layers {
				if !slices.Contains(layers, l) {
					layers = append(layers, l)
				}
			}
		}
	}
	for _, l := range layers {
		sure := done && c.layer != nil
		m.access(c, blobPath(c.repo, l), kvtest.Access{Write: true, Values: []kvtest.Value{0}, Unknown: c.unknown(), Optional: !sure})
		m.asIf(c, request{kind: deleteBlob, repo: c.repo, layer: l}, !sure)
	}
}

// enterReviewNow records what an immediate garbage collection may remove: unreferenced blobs,
// children of deleted indexes, and attachments of deleted images.
func enterReviewNow(m *model, c *call) {
	for _, repo := range m.repos {
		for _, l := range m.layers {
			m.access(c, blobPath(repo, l), kvtest.Access{Write: true, Values: []kvtest.Value{0}, Unknown: c.unknown(), Optional: true})
			m.asIf(c, request{kind: deleteBlob, repo: repo, layer: l}, true)
		}
		for _, a := range m.pushed {
			part := func(o *artifact) bool { return slices.Contains(o.children, a) }
			if a.subject != nil || slices.ContainsFunc(m.pushed, part) {
				m.access(c, manifestPath(repo, a), kvtest.Access{Write: true, Values: []kvtest.Value{0}, Unknown: c.unknown(), Optional: true})
				m.asIf(c, request{kind: deleteManifest, repo: repo, artifact: a}, true)
			}
		}
	}
}

var undeleteSeeds = kvtest.Seeds{First: 101, Runs: 50}

func TestModelUndeletes(t *testing.T) {
	longtest.Skip(t)
	undeleteSeeds.Check(t, simulation((*model).operate, nil))
}

type (
	noContent    struct{ *mutant }
	noTombstones struct{ *mutant }
)

// Write discards the content of a deleted manifest.
func (m noContent) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := written("manifest:", key, w); rec != nil && rec.State == format.StateDeleted {
		rec.State, rec.Inline = format.StateTombstone, nil
		w = instead(rec, w)
	}
	return m.Store.Write(ctx, g, key, w)
}

// Write drops tag tombstones, so that deletions leave dangling tags.
func (m noTombstones) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := written("tag:", key, w); rec != nil && rec.State == format.StateTombstone {
		return nil
	}
	return m.Store.Write(ctx, g, key, w)
}

func TestModelFindsBugsOfUndelete(t *testing.T) {
	racetest.SkipSequential(t)
	kvtest.UseOneThread(t)
	bugs := []struct {
		name  string
		first uint64
		plant func(*mutant) kv.Store
	}{
		{"the bytes of a deleted manifest are not kept", 19, func(m *mutant) kv.Store { return noContent{m} }},
		{"tags stay when their manifest goes", 15, func(m *mutant) kv.Store { return noTombstones{m} }},
	}
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			kvtest.FindBug(t, kvtest.Seeds{First: bug.first, Runs: 5000}, simulation((*model).operate, bug.plant))
		})
	}
}
