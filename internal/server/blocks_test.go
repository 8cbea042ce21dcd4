package server_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/buildtest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// requireServed checks every way to get each live manifest of a history.
func requireServed(t *testing.T, c registrytest.Client, h *buildtest.History, covered []*buildtest.Manifest) {
	t.Helper()
	isCovered := func(m *buildtest.Manifest) bool { return slices.Contains(covered, m) }
	isServed := func(m *buildtest.Manifest) bool { return !isCovered(m) }
	statusIf := map[bool]int{true: http.StatusOK, false: http.StatusForbidden}
	for _, m := range h.Manifests {
		if m.State != buildtest.Live {
			continue
		}
		name := images.Name(m.Repository, "", m.Digest)
		want := statusIf[slices.ContainsFunc(m.Images(), isServed)]
		references := []string{string(m.Digest)}
		for _, tag := range h.Tags {
			if tag.Current() == m {
				references = append(references, tag.Name)
			}
		}
		for _, reference := range references {
			require.Equal(t, want, c.Status("GET", "/v2/"+m.Repository+"/manifests/"+reference, "Accept", "*/*"), "%s as %s", name, reference)
		}
		if m.Image != nil {
			require.Equal(t, want, c.Status("GET", "/ui/download/"+name), "the download of %s", name)
		}
		isWhole := !slices.ContainsFunc(m.Images(), isCovered)
		c.PostJSON(map[bool]int{true: http.StatusOK, false: http.StatusConflict}[isWhole], "/ui/copy", fmt.Sprintf(`{"source": %q, "destination": "copy:1", "dry_run": %v}`, name, isWhole))
	}
}

func TestBlockOfGeneratedHistory(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	blockedDescendants := 0
	seedtest.Run(t, "seed", 1, 8, func(t *testing.T, seed uint64) {
		r := configFile{}.start(t)
		c := registrytest.New(t, r.url)
		h := buildtest.New(t, seed, buildtest.Options{Store: servertest.Images(t, r.Storage()), Advance: func(time.Duration) {}})
		h.Play(20)
		h.Use(0)
		random := rand.New(rand.NewPCG(seed, 0))
		// The first manifests are the bases.
		for _, candidates := range [][]*buildtest.Manifest{h.Manifests[:8], h.Manifests} {
			m := candidates[random.IntN(len(candidates))]
			copies, descendants := h.Uses(m)
			covered := slices.Concat(copies, descendants)
			blockedDescendants += len(descendants)
			request := fmt.Sprintf(`{"image": %q, "built_on": true`, m.Digest)
			plan := registrytest.Decode[blockadmin.Plan](t, c.PostJSON(http.StatusOK, "/ui/block/add", request+`, "reason": "a worm", "yes": true}`).Content)
			require.Empty(t, plan.Problems)
			require.Len(t, plan.Images, len(covered))
			var environments []string
			for _, m := range covered {
				environments = append(environments, h.EnvironmentsOf(m)...)
				if m.State == buildtest.Restorable {
					c.PostJSON(http.StatusConflict, "/ui/commands/undelete", fmt.Sprintf(`{"image": "%s@%s"}`, m.Repository, m.Digest))
				}
			}
			slices.Sort(environments)
			require.Equal(t, slices.Compact(environments), plan.Environments)
			requireServed(t, c, h, covered)
			c.PostJSON(http.StatusOK, "/ui/block/rm", request+"}")
		}
		requireServed(t, c, h, nil)
	})
	require.Positive(t, blockedDescendants)
}

func TestBlockRefusesPushesAndLetsTheFixIn(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := registrytest.New(t, configFile{}.start(t).url)
	bad, good := registrytest.Image("bad"), registrytest.Image("good")
	c.Push("app", bad, "1")
	c.Push("app", good, "0")
	c.PostJSON(http.StatusOK, "/ui/block/add", `{"image": "app:1", "reason": "a worm"}`)

	require.Contains(t, c.Expect(http.StatusForbidden, "GET", "/v2/app/manifests/1", nil).Text(), "is blocked in this registry: a worm")
	c.Expect(http.StatusForbidden, "HEAD", "/v2/app/manifests/"+string(bad.Digest), nil)
	c.Expect(http.StatusNotFound, "HEAD", "/v2/app/manifests/1", nil)
	c.Expect(http.StatusOK, "GET", "/v2/app/blobs/"+string(bad.Blobs[0].Digest), nil)
	c.Expect(http.StatusForbidden, "PUT", "/v2/app/manifests/2", bad.Content, "Content-Type", bad.MediaType)
	// Other bytes with the same configuration are a copy, as after a recompression.
	c.Expect(http.StatusForbidden, "PUT", "/v2/app/manifests/2", append(slices.Clone(bad.Content), '\n'), "Content-Type", bad.MediaType)
	for _, page := range []string{"image/app:1", "files/app:1", "derived/app@" + string(bad.Digest), "compare?from=app:0&to=app:1"} {
		require.Contains(t, c.Do("GET", "/ui/"+page, nil, "Accept", "text/html").Text(), "This image is blocked: “a worm”", page)
	}
	require.NotContains(t, c.Do("GET", "/ui/image/app:0", nil, "Accept", "text/html").Text(), "is blocked")

	c.PostJSON(http.StatusOK, "/ui/commands/repository-rm", `{"repository": "app"}`)
	restored := c.PostJSON(http.StatusOK, "/ui/commands/undelete", `{"image": "app"}`).Content
	require.Equal(t, []digest.Digest{bad.Digest}, registrytest.Decode[struct{ Blocked []digest.Digest }](t, restored).Blocked)
	c.Pull("app", "0", good)
	c.Pull("app", "1", c.Push("app", registrytest.Image("fix"), "1"))
}

func TestFullListOfBlocksCostsNoReads(t *testing.T) {
	longtest.Skip(t)
	calls := &storageCalls{bySample: make(map[string][]storageCall)}
	r := startTraced(t, []string{"embedded: " + t.TempDir()}, calls.trace)
	c := clientAs(t, r.url, "alice")
	block := denylist.Entry{Image: denylist.ImageName(c.Push("shop/bad", registrytest.Image("bad"), "1").Digest)}
	for i := range 9999 {
		block.Parts = append(block.Parts, digest.FromString(fmt.Sprint(i)))
	}
	store := servertest.Images(t, r.Storage())
	require.NoError(t, store.Block(t.Context(), block))
	require.ErrorIs(t, store.Block(t.Context(), denylist.Entry{Image: denylist.ImageName(block.Parts[0])}), images.ErrTooManyBlocks)
	requireSoon(t, func() bool { return c.Status("GET", "/v2/shop/bad/manifests/1") == http.StatusForbidden }, "the block is not enforced")
	for name, got := range measureCosts(t, r, calls) {
		require.Equal(t, everydayCosts["single"][name].reads, got.reads, name)
	}
}

// The runbook's command lists a token's pushes, and nothing else that the token has done.
func TestRunbookListsThePushesOfAToken(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, program := range []string{"sh", "curl", "jq"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not installed", program)
		}
	}
	r := configFile{more: loginsOf(t, "root") + `policy: {access: [{name: operators, admin: [root]}, {name: shop, repositories: ["shop/**"], push: [root, "robot:ci"]}]}`}.start(t)
	root := clientAs(t, r.url, "root")
	token := registrytest.Decode[ops.NewToken](t, root.PostJSON(http.StatusCreated, "/ui/tokens/create", `{"robot": "ci"}`).Content)
	job := registrytest.New(t, r.url).As("robot", token.Secret)
	good, bad := job.Push("shop/base", registrytest.Image("good"), "17"), job.Push("shop/base", registrytest.Image("bad"), "17")
	job.Pull("shop/base", "17", bad)
	require.Error(t, job.TryPush("other/base", good, "17"))
	root.Push("shop/app", registrytest.Image("app"), "1")

	line := regexp.MustCompile(`\$ (curl .*)`).FindStringSubmatch(filetest.Read(t, "../../docs/runbooks/leaked-token.md"))[1]
	line = strings.NewReplacer("https://registry.example.com", r.url, "TOKEN_ID", token.ID, "-u root", "-u root:"+secrettest.Password("root")).Replace(line)
	out, err := exec.CommandContext(t.Context(), "sh", "-c", line).CombinedOutput()
	require.NoError(t, err, "%s", out)
	const row = `\S+Z\t127.0.0.1\tshop/base@%s\t17\n`
	require.Regexp(t, fmt.Sprintf("^"+row+row+"$", bad.Digest, good.Digest), string(out))
}
