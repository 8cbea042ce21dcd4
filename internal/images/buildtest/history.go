package buildtest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// Options connect a History to a registry.
type Options struct {
	Store   *images.Store       // an empty registry
	Advance func(time.Duration) // moves the registry's clock
	Restart func()              // discards what the code under test holds in memory; may be nil
	// UnevenPlatforms adds rebuilds of one platform, bases that lose their last step, and a base
	// with the same layers on both platforms.
	UnevenPlatforms bool
}

// History plays builds, and is their record. It is not safe for concurrent use.
type History struct {
	Manifests []*Manifest // in the order of their first push
	Tags      []*Tag
	Pulls     []Pull   // oldest first
	Log       []string // one line for each event, for the message of a failed test

	t        testing.TB
	opt      Options
	store    *images.Store
	random   *rand.Rand
	projects []*project
	cache    map[cacheKey]*Stage
	counter  int

	deployments []deployment // of the latest reports
}

// project is a Dockerfile with its pipeline.
type project struct {
	repository    string
	from          string // REPOSITORY:TAG, or "" for scratch
	steps         []step
	architectures []string // Several make an index.
	tags          []string // VERSION stands for the major version, and BUILD for a unique number.
	version       int
	pushesCache   bool   // like "buildah build --cache-to"
	promotesTo    string // REPOSITORY:TAG, or ""
}

// New builds each of the company's projects once.
func New(t testing.TB, seed uint64, opt Options) *History {
	h := &History{t: t, opt: opt, store: opt.Store, random: rand.New(rand.NewPCG(seed, 0)), cache: make(map[cacheKey]*Stage)}
	imagestest.CollectedUntil(t, h.store.Records(), h.store.Now())
	both, amd64, arm64 := []string{"amd64", "arm64"}, []string{"amd64"}, []string{"arm64"}
	anyOS := func() string {
		return pick(h, []string{"base/os:stable", "staging/os:1", "docker.io/library/debian:1", "docker.io/library/debian:latest"})
	}
	steps := func(commands ...string) (list []step) {
		for _, command := range commands {
			list = append(list, step{command: command})
		}
		return list
	}
	h.projects = []*project{
		{repository: "docker.io/library/debian", steps: steps("ADD debian", "ENV shell"), architectures: both, tags: []string{"VERSION", "latest"}},
		{repository: "staging/os", steps: steps("ADD os"), architectures: both, tags: []string{"1"}, promotesTo: "base/os:stable"},
		{repository: "base/python", from: anyOS(), steps: steps("ENV path", "RUN install python"), architectures: both, tags: []string{"VERSION", "latest"}},
		{repository: "shop/web", from: "base/python:1", steps: steps("RUN pip", "COPY web"), architectures: amd64, tags: []string{"latest"}, promotesTo: "prod/web:live"},
		{repository: "shop/api", from: anyOS(), steps: steps("RUN libraries", "COPY api"), architectures: amd64, tags: []string{"BUILD"}, pushesCache: true},
		{repository: "shop/cart", from: "base/python:latest", steps: steps("COPY cart"), architectures: both, tags: []string{"BUILD", "latest"}, promotesTo: "prod/cart:live"},
		{repository: "tools/job", from: anyOS(), steps: steps("ENV job"), architectures: amd64, tags: []string{"latest"}},
		{repository: "edge/agent", from: anyOS(), steps: steps("COPY agent"), architectures: arm64, tags: []string{"VERSION"}},
	}
	if opt.UnevenPlatforms {
		h.projects = append(h.projects,
			&project{repository: "base/static", steps: steps(copyCertificates), architectures: both, tags: []string{"1"}},
			&project{repository: "edge/probe", from: "base/static:1", steps: steps("COPY probe"), architectures: pick(h, [][]string{both, amd64, arm64}), tags: []string{"latest"}},
		)
	}
	for _, p := range h.projects {
		p.version = 1
		h.run(p, true)
		h.promote(p)
	}
	return h
}

// Play adds events, which take about a day each on average.
func (h *History) Play(events int) {
	for range events {
		h.opt.Advance(time.Duration(1+h.random.IntN(120)) * time.Minute)
		p := pick(h, h.projects)
		switch n := h.random.IntN(100); {
		case n < 12 && h.opt.UnevenPlatforms:
			h.rebuildOnePlatform(p)
		case n < 18 && h.opt.UnevenPlatforms:
			h.dropLastStep(pick(h, h.projects[:3]))
		case n < 42:
			h.rebuild(p)
		case n < 47:
			h.patchInPlace(pick(h, h.projects[:3]))
		case n < 59:
			h.promote(pick(h, slices.DeleteFunc(slices.Clone(h.projects), func(p *project) bool { return p.promotesTo == "" })))
		case n < 66:
			h.rollBack()
		case n < 69:
			h.deleteTag()
		case n < 81:
			h.deleteManifest()
		case n < 86:
			h.restore()
		case n < 90 && h.opt.Restart != nil:
			h.logf("restart")
			h.opt.Restart()
		default:
			h.wait(pick(h, []time.Duration{5 * time.Hour, 15 * time.Hour, 4 * imagestest.Day, 30 * imagestest.Day}))
		}
	}
}

// Viewer returns the permissions of a user who may pull a random part of the repositories.
func (h *History) Viewer() (mayPull func(repository string) bool) {
	isHidden := make(map[string]bool)
	for _, t := range h.Tags {
		if _, isDecided := isHidden[t.Repository]; !isDecided {
			isHidden[t.Repository] = h.random.IntN(3) == 0
		}
	}
	return func(repository string) bool { return !isHidden[repository] }
}

// Manifest returns a manifest in any state, or nil if it was never pushed.
func (h *History) Manifest(repository string, d digest.Digest) *Manifest {
	for _, m := range h.Manifests {
		if m.Digest == d && m.Repository == repository {
			return m
		}
	}
	return nil
}

func (h *History) tag(repository, name string) *Tag {
	i := slices.IndexFunc(h.Tags, func(t *Tag) bool { return t.Repository == repository && t.Name == name })
	if i < 0 {
		i = len(h.Tags)
		h.Tags = append(h.Tags, &Tag{Repository: repository, Name: name})
	}
	return h.Tags[i]
}

func (h *History) next() int {
	h.counter++
	return h.counter
}

func (h *History) logf(format string, args ...any) {
	h.Log = append(h.Log, fmt.Sprintf(format, args...))
}

// pick returns a random item, or the zero value if there is none.
func pick[T any](h *History, list []T) (item T) {
	if len(list) > 0 {
		item = list[h.random.IntN(len(list))]
	}
	return item
}

func (h *History) pickManifest(isSuitable func(*Manifest) bool) *Manifest {
	return pick(h, slices.DeleteFunc(slices.Clone(h.Manifests), func(m *Manifest) bool { return m.IsCache || !isSuitable(m) }))
}

// rebuild makes one of the changes that developers make, and runs the pipeline.
func (h *History) rebuild(p *project) {
	useCache := true
	switch h.random.IntN(7) {
	case 0: // Nothing has changed, except perhaps the base.
	case 1:
		useCache = false
	case 2:
		p.steps = append(p.steps, step{command: fmt.Sprint("COPY ", h.next())})
	case 3:
		p.steps = append(p.steps, step{command: fmt.Sprint("ENV ", h.next())})
	case 4:
		p.version++
		useCache = false
	default:
		if s := &p.steps[h.random.IntN(len(p.steps))]; s.isSetting() {
			s.command = fmt.Sprint("ENV ", h.next())
		} else {
			s.input++
		}
	}
	h.run(p, useCache)
}

// rebuildOnePlatform replaces one platform in the index of a project's last tag.
func (h *History) rebuildOnePlatform(p *project) {
	tag := h.tagsOf(p)[len(p.tags)-1]
	index := h.tag(p.repository, tag).Current()
	base, hasBase := h.baseOf(p)
	if index == nil || index.Image != nil || !hasBase {
		return
	}
	platforms := slices.Clone(index.Platforms)
	i := h.random.IntN(len(platforms))
	after := h.build(p.repository, p.architectures[i], imageFor(base, p.architectures[i]), p.steps, false)
	h.logf("rebuild only %s as %s", after[len(after)-1].Name, tag)
	platforms[i] = h.pushImage(p.repository, after[len(after)-1], "gzip")
	h.pushIndex(p.repository, platforms, tag)
}

func (h *History) dropLastStep(p *project) {
	if len(p.steps) > 1 {
		p.steps = p.steps[:len(p.steps)-1]
		h.run(p, true)
	}
}

// baseOf returns the base of a project's next build, which is nil for scratch. ok is false if the
// base's tag is deleted.
func (h *History) baseOf(p *project) (base *Manifest, ok bool) {
	repository, name, hasBase := strings.Cut(p.from, ":")
	if !hasBase {
		return nil, true
	}
	base = h.tag(repository, name).Current()
	return base, base != nil
}

func imageFor(base *Manifest, architecture string) *Image {
	if base == nil {
		return nil
	}
	return base.For(architecture).Image
}

// patchInPlace builds an update on a base, and pushes it under the same tags.
func (h *History) patchInPlace(p *project) {
	patch := *p
	patch.from = p.repository + ":" + h.tagsOf(p)[0]
	patch.steps = []step{{command: "RUN upgrade", input: h.next()}}
	h.run(&patch, true)
}

func (h *History) tagsOf(p *project) (tags []string) {
	for _, tag := range p.tags {
		tags = append(tags, strings.NewReplacer("VERSION", fmt.Sprint(p.version), "BUILD", fmt.Sprint("b", h.next())).Replace(tag))
	}
	return tags
}

// run builds and pushes a project, unless its base's tag is deleted.
func (h *History) run(p *project, useCache bool) {
	base, hasBase := h.baseOf(p)
	if !hasBase {
		return
	}
	tags := h.tagsOf(p)
	var platforms []*Manifest
	for _, architecture := range p.architectures {
		from := imageFor(base, architecture)
		after := h.build(p.repository, architecture, from, p.steps, useCache)
		image := after[len(after)-1]
		h.logf("build %s from %q with %v (cached: %v) as %v", image.Name, p.from, p.steps, useCache, tags)
		if p.pushesCache {
			for i, partial := range after {
				key := digest.FromString(fmt.Sprint(from.Name, p.steps[:i+1])).Encoded()
				h.pushImage(p.repository+"/cache", partial, "gzip", key).IsCache = true
			}
		}
		if len(p.architectures) == 1 {
			h.pushImage(p.repository, image, "gzip", tags...)
			return
		}
		platforms = append(platforms, h.pushImage(p.repository, image, "gzip"))
	}
	h.pushIndex(p.repository, platforms, tags...)
}

func (h *History) promote(p *project) {
	repository, name, isPromoted := strings.Cut(p.promotesTo, ":")
	if !isPromoted {
		return
	}
	if source := h.tag(p.repository, p.tags[len(p.tags)-1]).Current(); source != nil {
		compression := pick(h, []string{"", "zstd"})
		h.logf("promote %s to %s (recompressed: %q)", source.Images()[0].Image.Name, p.promotesTo, compression)
		h.pushCopy(repository, source, compression, name)
	}
}

func (h *History) rollBack() {
	t := pick(h, slices.DeleteFunc(slices.Clone(h.Tags), func(t *Tag) bool { return len(t.History) < 2 || t.History[0].IsCache }))
	if t == nil {
		return
	}
	if m := pick(h, t.History[:len(t.History)-1]); m != nil && m.State == Live {
		h.logf("roll %s back to %s", t, m.Images()[0].Image.Name)
		h.pushCopy(t.Repository, m, "", t.Name)
	}
}

func (h *History) deleteTag() {
	if t := pick(h, h.Tags); t.Current() != nil && !t.Current().IsCache {
		h.logf("delete the tag %s", t)
		require.NoError(h.t, imagestest.DeleteTag(h.t.Context(), h.store, t.Repository, t.Name, ""))
		t.set(nil)
	}
}

// deleteManifest usually deletes an untagged manifest, as a cleanup does.
func (h *History) deleteManifest() {
	mayBeTagged := h.random.IntN(4) == 0
	m := h.pickManifest(func(m *Manifest) bool {
		isListed := slices.ContainsFunc(h.Manifests, func(index *Manifest) bool { return index.State == Live && slices.Contains(index.Platforms, m) })
		isTagged := slices.ContainsFunc(h.Tags, func(t *Tag) bool { return t.Current() == m })
		return m.State == Live && !isListed && (mayBeTagged || !isTagged)
	})
	if m != nil {
		h.logf("delete %s@%s with %s", m.Repository, m.Digest, m.Images()[0].Image.Name)
		require.NoError(h.t, imagestest.DeleteManifest(h.t.Context(), h.store, m.Repository, m.Digest, ""))
		h.observe()
	}
}

func (h *History) restore() {
	m := h.pickManifest(func(m *Manifest) bool { return m.State == Restorable })
	if m == nil {
		return
	}
	h.logf("restore %s@%s", m.Repository, m.Digest)
	if _, err := h.store.Undelete(h.t.Context(), images.Undelete{Repository: m.Repository, Digest: m.Digest}); !errors.Is(err, images.ErrTooLate) {
		require.NoError(h.t, err)
	}
	h.observe()
}

func (h *History) wait(d time.Duration) {
	h.logf("wait %v, and collect garbage", d)
	h.opt.Advance(d)
	imagestest.RunGC(h.t, h.store, gc.RunOptions{})
	h.observe()
}

// observe records which manifests and tags the registry has deleted, restored, or erased.
func (h *History) observe() {
	for _, m := range h.Manifests {
		rec, err := h.store.Records().Read(h.t.Context(), db.ManifestKey(m.Repository, m.Digest))
		require.NoError(h.t, err)
		switch {
		case db.Visible(rec):
			m.State = Live
		case db.Restorable(rec):
			m.State = Restorable
		default:
			m.State = Erased
		}
	}
	for _, t := range h.Tags {
		stored, err := h.store.ReadTags(h.t.Context(), t.Repository, []string{t.Name})
		require.NoError(h.t, err)
		t.set(h.Manifest(t.Repository, stored[0].Digest))
	}
}
