package main

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/accesscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// check requires that no site serves a refused image without reporting a problem, that no image is
// lost, and that pages, commands, and the server agree.
func (w *world) check() {
	w.noteExpired()
	w.awaitFollower()
	for _, s := range []*clitest.WorldSite{w.hq, w.follower} {
		w.checkRefusals(s)
		if s == w.hq || !w.promoted {
			w.checkContent(s)
			w.checkAgreement(s, w.touched)
		}
		status, _ := s.Do(w.managersToken, "GET", "/ui/cluster", "", nil)
		require.NotEqual(w.t, http.StatusOK, status, "%s: a manager's token has gained admin", s.Name)
		s.Get(w.managersToken, clitest.ProdApp+"tags/list")
	}
	w.checkCache()
}

func (w *world) isSigned(m *modelImage) bool {
	return m.signature != "" && (m.signer == 0 || !w.policy.distrustsSecondKey)
}

// tolerates reports whether an approved exception applies at a site. No other site has those of the
// main site.
func (w *world) tolerates(s *clitest.WorldSite, target string) bool {
	return s == w.hq && !w.policy.hasNoApprovers && slices.ContainsFunc(w.approved, func(e exceptions.Exception) bool { return e.Target == target })
}

func (w *world) isUnchecked(s *clitest.WorldSite, m *modelImage) bool {
	return w.policy.reportOnly || w.policy.excepted == m.Digest || w.tolerates(s, string(m.Digest))
}

func (w *world) isVulnerable(s *clitest.WorldSite, m *modelImage) bool {
	return m.vulnerable && !w.tolerates(s, clitest.WorldVulnerability)
}

// accepts reports whether, according to the model, the main site's pull rule allows an image.
func (w *world) accepts(m *modelImage) bool {
	return w.isUnchecked(w.hq, m) || w.isSigned(m) && m.scanned && !w.isVulnerable(w.hq, m)
}

// awaitFollower waits until the follower has seen the main site's current state. If the follower
// holds back changes until an operator confirms them, awaitFollower confirms them.
func (w *world) awaitFollower() {
	start := time.Now()
	var last follow.Status
	defer func() {
		if w.t.Failed() {
			w.t.Logf("the follower: %+v", last)
		}
	}()
	clitest.Await(w.t, "the follower", func() bool {
		last = registrytest.Decode[web.Cluster](w.t, w.follower.Get("root", "/ui/cluster")).Following[0]
		switch {
		case w.promoted:
			return last.State == follow.StatePromoted
		case last.State == follow.StateHeld:
			w.t.Log("   confirming", last.Details)
			clitest.RunIn(w.t, w.follower.Dir, "follow", "confirm", "hq")
		}
		return last.State == follow.StateInSync && last.Synced.After(start)
	})
}

func (w *world) checkRefusals(s *clitest.WorldSite) {
	problems := registrytest.Decode[problem.Status](w.t, s.Get("root", "/ui/status")).Problems
	reportsUnscanned := slices.ContainsFunc(problems, func(p problem.Problem) bool { return p.Code == "pull-rule-unscanned" })
	for _, m := range w.live() {
		for _, reference := range slices.Compact([]string{m.tag, string(m.Digest), string(m.platform)}) {
			status, body := s.Do("node", "GET", clitest.ProdApp+"manifests/"+reference, "", nil)
			switch {
			case status != http.StatusOK:
				require.False(w.t, s == w.hq && w.accepts(m), "%s refuses the good image %s: %s", s.Name, m.tag, body)
			case w.isUnchecked(s, m) || reference == m.tag && digest.FromBytes(body) != m.Digest: // A promoted follower can have an older image.
			case !w.isSigned(m):
				require.True(w.t, s == w.follower && w.promoted, "%s serves the unsigned image %s, although it is in sync", s.Name, m.tag)
			case w.isVulnerable(s, m) || s == w.hq && !m.scanned:
				require.True(w.t, reportsUnscanned, "%s serves the refused image %s without a reported problem", s.Name, m.tag)
			}
		}
	}
}

// checkContent requires that a site has exactly the live images, with all their content.
func (w *world) checkContent(s *clitest.WorldSite) {
	var want []string
	for _, m := range w.live() {
		want = append(want, m.tag)
		require.Equal(w.t, m.Digest, digest.FromBytes(s.Get("ci", clitest.ProdApp+"manifests/"+m.tag)), "%s: %s", s.Name, m.tag)
		s.Get("ci", clitest.ProdApp+"manifests/"+string(m.platform))
		layer := digest.FromBytes(m.layer)
		require.Equal(w.t, layer, digest.FromBytes(s.Get("ci", clitest.ProdApp+"blobs/"+string(layer))), "%s: %s", s.Name, m.tag)
		if m.signature != "" {
			s.Get("ci", clitest.ProdApp+"manifests/"+m.signature)
		}
		// Check directly that the revoked signature is gone. checkRefusals would miss it if the
		// image is refused for another reason.
		if m.revoked != "" {
			require.Equal(w.t, http.StatusNotFound, s.Pull("ci", m.revoked), "%s has a revoked signature of %s, although it is in sync", s.Name, m.tag)
		}
	}
	tags := registrytest.Decode[struct{ Tags []string }](w.t, s.Get("ci", clitest.ProdApp+"tags/list")).Tags
	require.ElementsMatch(w.t, want, slices.DeleteFunc(tags, func(tag string) bool { return images.AttachedTo(tag) != "" }), s.Name)
}

// checkAgreement compares a pull of an image with its page and with check-access.
func (w *world) checkAgreement(s *clitest.WorldSite, m *modelImage) {
	if !slices.Contains(w.live(), m) {
		m = w.images[0]
	}
	user := []string{"node", "guest", "root", "scanner"}[w.random.IntN(4)]
	for _, user := range slices.Compact([]string{"node", user}) {
		out := clitest.RunIn(w.t, s.Dir, "check-access", user, "prod/app:"+m.tag, "--json")
		require.Zero(w.t, out.Status, out.ErrOut)
		said := make(map[policy.Action]accesscmd.Permission)
		for _, p := range registrytest.Decode[[]accesscmd.Permission](w.t, []byte(out.Out)) {
			said[p.Action] = p
		}
		served := s.Pull(user, m.tag) == http.StatusOK
		require.Equal(w.t, served, said[policy.Pull].Allowed, "%s: check-access %s %s", s.Name, user, m.tag)
		status, _ := s.Do(user, "GET", "/ui/cluster", "", nil)
		require.Equal(w.t, status == http.StatusOK, said[policy.Admin].Allowed, "%s: check-access %s", s.Name, user)
		if user != "node" {
			continue
		}
		if served && w.isVulnerable(s, m) && !w.isUnchecked(s, m) {
			require.NotEmpty(w.t, said[policy.Pull].Unscanned, "%s: check-access accepts %s without a warning", s.Name, m.tag)
		}
		page := registrytest.Decode[struct{ Violations []pullrules.Violation }](w.t, s.Get(user, "/ui/image/prod/app:"+m.tag))
		require.Equal(w.t, said[policy.Pull].Violations, page.Violations, "%s: the page of %s", s.Name, m.tag)
	}
}

// checkCache requires that the pull-through cache answers each pull with the same status as the
// main site. It skips images that the main site has not yet decided to allow or refuse, because the
// cache may still serve those images.
func (w *world) checkCache() {
	cached := strings.Replace(clitest.ProdApp, "/v2/", "/v2/hq.test/", 1)
	for _, m := range w.images {
		want := w.hq.Pull("node", m.tag)
		if want == http.StatusServiceUnavailable {
			continue
		}
		status, body := w.cache.Do("node", "GET", cached+"manifests/"+m.tag, "", nil)
		if want == http.StatusForbidden {
			byDigest, _ := w.cache.Do("node", "GET", cached+"manifests/"+string(m.Digest), "", nil)
			platform, _ := w.cache.Do("node", "GET", cached+"manifests/"+string(m.platform), "", nil)
			require.NotContains(w.t, []int{status, byDigest, platform}, http.StatusOK, "the cache serves a refused image: %s", m.tag)
		}
		require.Equal(w.t, want, status, "the cache: %s: %s", m.tag, body)
		if want == http.StatusOK {
			require.Equal(w.t, m.Digest, digest.FromBytes(body), "the cache: %s", m.tag)
			w.cache.Get("node", cached+"manifests/"+string(m.platform))
		}
	}
}
