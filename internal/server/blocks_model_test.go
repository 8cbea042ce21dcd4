package server_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// incident is a block in a world.
type incident struct {
	*world
	target    *thing
	isImageID bool // the block names the target's configuration
	builtOn   bool
}

// roots returns the recipes of the blocked images that the registry can read.
func (in *incident) roots() (roots []recipe) {
	for _, x := range in.target.images() {
		if x.recipe != nil && !x.isUncached {
			roots = append(roots, *x.recipe)
		}
	}
	return roots
}

// covers says whether the manual promises that a pull is refused.
func (in *incident) covers(x *thing) bool {
	switch {
	case x.Digest == in.target.Digest, slices.Contains(in.target.platforms, x):
		return true
	case x.platforms != nil:
		return !slices.ContainsFunc(x.platforms, func(p *thing) bool { return !in.covers(p) })
	case x.recipe == nil, x.isUncached:
		return false
	}
	return slices.ContainsFunc(in.roots(), func(root recipe) bool { return *x.recipe == root || (in.builtOn && x.recipe.extends(root)) })
}

func (in *incident) variants() (variants []*thing) {
	for _, x := range in.things {
		if x.recipe != nil && !x.isUncached && slices.ContainsFunc(in.roots(), x.recipe.isVariantOf) {
			variants = append(variants, x)
		}
	}
	return variants
}

// block adds the block, and checks its preview.
func (in *incident) block() {
	t, named := in.t, in.target.Digest
	if in.isImageID {
		named = in.target.Blobs[0].Digest
	}
	var plan blockadmin.Plan
	in.c.GetJSON(fmt.Sprintf("/ui/block?image=%s&built_on=%v", named, in.builtOn), &plan)
	var want, previewed []string
	needsConsent := false
	for _, x := range in.things {
		isListed := x.platforms == nil || x.Digest == in.target.Digest
		if in.covers(x) && isListed && !x.isUncached {
			want = append(want, x.name())
		}
		needsConsent = needsConsent || (x.isRunning && slices.ContainsFunc(x.images(), in.covers))
	}
	for _, image := range plan.Images {
		previewed = append(previewed, images.Name(image.Repository, "", image.Digest))
	}
	require.ElementsMatch(t, want, previewed, "the preview is wrong")
	concerns, problems := fmt.Sprint(plan.Concerns), fmt.Sprint(plan.Problems)
	require.Equal(t, needsConsent, strings.Contains(concerns, "environments run"), "the preview is wrong about running images")
	require.Equal(t, in.covers(in.delayed), strings.Contains(concerns, "without a delay"), "the preview is wrong about the delay")
	for _, x := range in.variants() {
		require.Contains(t, concerns, x.Digest, "the preview omits a variant")
	}
	require.Equal(t, in.builtOn && in.variants() != nil, strings.Contains(problems, "later builds"), "the preview is wrong about later builds")
	isUntraced := slices.ContainsFunc(in.target.platforms, func(p *thing) bool { return p.isUncached })
	require.Equal(t, isUntraced, strings.Contains(fmt.Sprint(plan.Warnings, problems), `not traced`), "the preview is wrong about a missing platform")
	require.Equal(t, isUntraced && in.builtOn, strings.Contains(problems, `run "mirror pull vendor.test/`), "the preview is wrong about a missing platform")

	request := fmt.Sprintf(`{"image": %q, "built_on": %v, "reason": "a worm"`, named, in.builtOn)
	if len(plan.Concerns) > 0 {
		in.c.PostJSON(http.StatusConflict, "/ui/block/add", request+"}")
		request += `, "yes": true`
	}
	in.c.PostJSON(http.StatusOK, "/ui/block/add", request+"}")
}

// isRefused pulls a live thing.
func (in *incident) isRefused(x *thing) bool {
	status := in.c.Status("GET", "/v2/"+x.repository+"/manifests/"+string(x.Digest), "Accept", "*/*")
	require.Contains(in.t, []int{http.StatusOK, http.StatusForbidden}, status)
	return status == http.StatusForbidden
}

// checkLive compares a pull of each live thing with the truth, and then the reports with the pull.
func (in *incident) checkLive() {
	t := in.t
	var due search.DueImages
	in.c.GetJSON("/ui/scans", &due)
	var used web.UsedPage
	in.c.GetJSON("/ui/used/"+in.target.name(), &used)
	var status problem.Status
	in.c.GetJSON("/ui/status", &status)
	for _, x := range in.things {
		if x.isDeleted || x.isUncached {
			continue
		}
		isRefused := in.isRefused(x)
		require.Equal(t, in.covers(x), isRefused, "the pull of %s is wrong", x.name())
		var access ops.AccessCheck
		in.c.GetJSON("/ui/commands/check-access?user=anonymous&repository="+x.repository+"&reference="+string(x.Digest), &access)
		require.Equal(t, isRefused, access.Verdict.Blocked, "check-access is wrong about %s", x.name())
		if x.recipe != nil {
			require.Equal(t, !isRefused, slices.Contains(due.Images, search.DueImage{Repository: x.repository, Digest: x.Digest}), "the due scans are wrong about %s", x.name())
		}
		if x.isRunning {
			cannotStart := isRefused || slices.ContainsFunc(x.platforms, in.isRefused)
			require.Equal(t, cannotStart, strings.Contains(fmt.Sprint(status.Problems), x.repository+":1 (in site"), "the status is wrong about %s", x.name())
		}
		if x.tag != "" {
			in.checkMarks(x, isRefused)
		}
		in.checkRow(x, isRefused, &used)
	}
}

func (in *incident) checkMarks(x *thing, isRefused bool) {
	var list imageadmin.ListPage
	in.c.GetJSON("/ui/commands/ls?within="+x.repository, &list)
	require.Equal(in.t, isRefused, list.Tags[0].Blocked, "ls is wrong about %s", x.name())
	var page struct {
		Images []struct{ Block *web.BlockNotice }
	}
	in.c.GetJSON("/ui/repository/"+x.repository, &page)
	notice := page.Images[0].Block
	require.Equal(in.t, isRefused, notice != nil && !notice.Partial, "the repository's page is wrong about %s", x.name())
}

// checkRow checks what "Where it is used" says about a thing.
func (in *incident) checkRow(x *thing, isRefused bool, used *web.UsedPage) {
	rows := slices.Concat(used.Copies, used.Descendants, used.Variants)
	i := slices.IndexFunc(rows, func(row search.UsedImage) bool { return row.Repository == x.repository && row.Digest == x.Digest })
	withDescendants := incident{world: in.world, target: in.target, builtOn: true}
	isRelated := (withDescendants.covers(x) && x.platforms == nil) || x.Digest == in.target.Digest || slices.Contains(in.variants(), x)
	require.Equal(in.t, isRelated, i >= 0, "the uses are wrong about %s", x.name())
	require.Equal(in.t, isRelated && isRefused, i >= 0 && rows[i].Blocked, "the uses mark %s wrongly", x.name())
}

func (in *incident) checkDelay() {
	want := in.delayed.Digest
	if in.covers(in.delayed) {
		want = in.fix.Digest
	}
	require.Eventually(in.t, func() bool { return in.servedAsStable() == want }, 20*time.Second, 10*time.Millisecond, "the delayed tag is wrong")
}

func (in *incident) checkDeleted() {
	listed := in.c.Expect(http.StatusOK, "GET", "/ui/commands/deleted", nil, "Accept", "application/json").Text()
	for _, x := range in.things {
		if !x.isDeleted || x.tag == "" {
			continue
		}
		status := in.c.Do("POST", "/ui/commands/undelete", fmt.Appendf(nil, `{"image": %q}`, x.name()), "Content-Type", "application/json").StatusCode
		// A live platform needs no restore, and the index's other platforms stay served.
		needsBlocked := slices.ContainsFunc(x.platforms, func(p *thing) bool { return p.isDeleted && in.covers(p) })
		require.Equal(in.t, in.covers(x) || needsBlocked, status == http.StatusConflict, "the undelete of %s is wrong: %d", x.name(), status)
		require.Equal(in.t, status == http.StatusOK, strings.Contains(listed, `"`+x.repository+`"`), "ls --deleted is wrong about %s", x.name())
	}
}

func (in *incident) checkLaterPushes() {
	push := func(x *thing, isRefused bool, what string) {
		err := in.c.TryPush("later", x.Manifest)
		require.Equal(in.t, isRefused, err != nil && strings.Contains(err.Error(), "a worm"), "the push of %s is wrong: %v", what, err)
		require.Equal(in.t, isRefused, err != nil)
	}
	push(artifactWith(v1.MediaTypeImageConfig, "corrected"), false, "another artifact")
	for _, root := range in.roots() {
		push(root.build("later", "zstd"), true, "a copy")
		push(recipe{root.architecture, root.steps, "later"}.build("", ""), false, "a variant")
		push(recipe{root.architecture, root.steps + "z", "app"}.build("", ""), in.builtOn && in.variants() == nil, "a later build")
		push(recipe{root.architecture, root.steps[:len(root.steps)-1] + "z", "app"}.build("", ""), false, "the fix")
	}
}

// TestModelOfBlocks compares everything that reports or enforces a block with a real pull, and the
// pull with the way in which each image was built.
func TestModelOfBlocks(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	upstream := configFile{}.start(t)
	seedtest.Run(t, "seed", 1, 10, func(t *testing.T, seed uint64) {
		w := newWorld(t, seed, upstream.url)
		in := &incident{world: w, builtOn: w.random.IntN(2) == 0}
		in.target = oneOf(w.random, slices.DeleteFunc(slices.Clone(w.things), func(x *thing) bool { return x.isUncached })...)
		in.isImageID = in.target.recipe != nil && w.random.IntN(4) == 0
		in.block()
		in.checkLive()
		in.checkDelay()
		in.checkDeleted()
		in.checkLaterPushes()
	})
}

// Without -planted, the test checks only that the edits apply.
func TestModelOfBlocksFindsPlantedBugs(t *testing.T) {
	const (
		subject = "../supplychain/search/subject.go"
		plan    = "../admin/blockadmin/plan.go"
		judge   = "../images/denylist/judge.go"
		arrived = "the pull of .* is wrong; covered"
	)
	bugs := []struct{ name, file, old, new, symptom string }{
		{"a shared configuration identifies an artifact", subject, "case len(l.layers) > 0:", "case len(l.layers) > 0 || BUG:", "the preview is wrong"},
		{"a converted copy is not found", subject, "slices.ContainsFunc(s.bases, l.isCopyOf)", "OLD && !BUG", "the preview is wrong"},
		{"an image ID is not resolved", subject, "isImageID := len(roots) == 0", "OLD && !BUG", "the preview is wrong"},
		{"a missing platform is not named", subject, "len(stored) == before", "OLD && !BUG", "about a missing platform"},
		{"a variant is a copy", "../images/build.go", `return fmt.Sprintf("%q %q %q %q %q"`, `if BUG { return "" }; OLD`, "the preview is wrong|the push of a variant"},
		{"a later build is accepted", plan, "ofBases = append(ofBases, build.BaseFingerprint())", "if !BUG { OLD }", "the push of a later build"},
		{"a later copy is accepted", plan, "ofCopies = append(ofCopies, build.CopyFingerprint())", "if !BUG { OLD }", "the push of a copy"},
		{"a build on the clean original is refused", plan, "ofBases = nil", "if !BUG { OLD }", "the push of a later build"},
		{"a delayed tag stays on a blocked index", "../replication/mirror/blocks.go", "return denylist.Check(e)", "if BUG { e = l.OfName(m.placeOf(repository, tag), d) }; OLD", "the delayed tag"},
		{"reports ignore the platforms", judge, "isDecided {\n\t\treturn e, nil\n\t}\n\tm, err :=", "BUG || OLD", "about the delay|ls is wrong"},
		{"a blocked image is offered for a restore", "../images/usage/deleted.go", "if isBlocked {", "if isBlocked && !BUG {", "ls --deleted is wrong"},
		{"the uses have no marks", "../supplychain/search/uses.go", "image.Blocked = block != nil", "OLD && !BUG", "the uses mark"},
		{"the status ignores blocks", "status/blocked.go", "len(blocked) == 0", "OLD || BUG", "the status is wrong"},
		{"a pull compares only digests", "registry/blocks.go", "if block == nil {", "if BUG { block = l.OfName(place, p.Manifest.Digest) }; OLD", arrived},
		{"the cache fetches no configuration", "registry/blocks.go", "if !place.IsCached ||", "OLD BUG ||", arrived},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			model := []string{"-test.run=TestModelOfBlocks$", "-seeds=100"}
			if bug.symptom == arrived {
				model = []string{"-test.run=TestModelOfArrivals$"}
			}
			require.Regexp(t, bug.symptom, program.Run(t, bug.name, model...))
		})
	}
}
