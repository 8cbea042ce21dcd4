package web

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/buildtest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// TestModelOfUses compares "Where it is used" and "Pulled by" with the record of a generated
// history.
func TestModelOfUses(t *testing.T) {
	longtest.Skip(t)
	seen := make(map[string]bool)
	seedtest.Run(t, "seed", 1, 4, func(t *testing.T, seed uint64) {
		const age = 1000 * 24 * time.Hour
		s := newSiteOfAge(t, age, withTokens, func(o *Options) { o.Now = o.Exceptions.Now })
		s.ago.Store(int64(age))
		*s.trail() = fakeTrail{raw: make(map[string][]byte)}
		h := buildtest.New(t, seed, buildtest.Options{Store: s.images, Advance: func(d time.Duration) { s.ago.Add(-int64(d)) }})
		for range 5 {
			h.Play(10)
			for _, p := range h.Use(40) {
				s.recordPull(p)
			}
		}
		mayPull, maintains := h.Viewer(), h.Viewer()
		limited := func(_, repository string) bool { return mayPull(repository) }
		for _, viewer := range []access.Viewer{
			{Name: "auditor", Auditor: true, May: func(string, string) bool { return true }},
			{Name: "limited auditor", Auditor: true, May: limited},
			{Name: "lead", May: limited, Maintains: func(repository string) bool { return mayPull(repository) && maintains(repository) }},
			{May: limited},
		} {
			viewer.Users = true
			s.people.viewer = viewer
			c := &usesComparison{t: t, site: s, History: h, viewer: &viewer, seen: seen}
			for _, m := range h.Manifests {
				if m.State != buildtest.Erased && !h.IsPastRestoring(m) {
					c.check(m)
				}
			}
		}
	})
	if seedtest.IsDefault() && !t.Failed() {
		require.Equal(t, map[string]bool{"index only": true, "refused": true, "too old": true, "hidden": true, "running": true}, seen)
	}
}

func (s *site) recordPull(p buildtest.Pull) {
	add := func(kind trail.Kind, r access.Record) {
		name := fmt.Sprintf("%s/%s-000000-0123456789abcdef-command", p.Time.UTC().Format(time.DateOnly), kind)
		s.trail().raw[name] = append(s.trail().raw[name], trail.Line(r)...)
	}
	r := access.Record{Time: p.Time, Action: access.Pull, User: p.User, Repository: p.Requested.Repository, Digest: p.Requested.Digest, Tags: strings.Fields(p.Tag)}
	add(trail.Pulls, r)
	if p.Platform == nil {
		return
	}
	r.Tags = nil
	r.Digest = p.Platform.Digest
	r.Denied = p.IsRefused
	if p.IsRefused {
		add(trail.Changes, r)
	} else {
		add(trail.Pulls, r)
	}
}

// usesComparison checks the pages for one viewer.
type usesComparison struct {
	*buildtest.History
	t      *testing.T
	site   *site
	viewer *access.Viewer
	seen   map[string]bool
}

func (c *usesComparison) check(m *buildtest.Manifest) {
	reference := m.Repository + "@" + string(m.Digest)
	if !c.viewer.MayPull(m.Repository) {
		c.site.expect(http.StatusNotFound, "/ui/used/"+reference)
		return
	}
	var v UsedPage
	c.site.view("/ui/used/"+reference, &v)
	require.Empty(c.t, v.Unsearched)
	copies, descendants := c.Uses(m)
	// The configuration of an image may be gone once its restore period has ended.
	descendants = slices.DeleteFunc(descendants, func(d *buildtest.Manifest) bool {
		isIt := func(image search.UsedImage) bool { return image.Repository == d.Repository && image.Digest == d.Digest }
		return c.IsPastRestoring(d) && !slices.ContainsFunc(v.Descendants, isIt)
	})
	environments := slices.Concat(c.checkImages(copies, v.Copies), c.checkImages(descendants, v.Descendants))
	require.ElementsMatch(c.t, slices.Compact(slices.Sorted(slices.Values(environments))), v.Environments)
	c.checkPullers(slices.Concat(copies, descendants), v.Pullers)
	if c.viewer.MaySeePullers(m.Repository) {
		var pulled PulledBy
		c.site.view("/ui/pulled/"+reference, &pulled)
		c.checkPullers(copies, pulled.Pullers)
	}
	if c.viewer.MayAudit() {
		return
	}
	html := c.site.expect(http.StatusOK, "/ui/used/"+reference)
	for _, hidden := range slices.Concat(copies, descendants) {
		if !c.viewer.MayPull(hidden.Repository) {
			require.NotContains(c.t, html, hidden.Repository+"@")
			c.seen["hidden"] = true
		}
	}
}

func (c *usesComparison) checkImages(all []*buildtest.Manifest, listed []search.UsedImage) (environments []string) {
	var want, got []string
	for _, m := range all {
		if !c.viewer.MayPull(m.Repository) {
			continue
		}
		var runsIn []string
		if c.viewer.Name != "" {
			runsIn = c.EnvironmentsOf(m)
		}
		environments = append(environments, runsIn...)
		want = append(want, fmt.Sprint(m.Repository, m.Digest, m.State == buildtest.Restorable, c.TagsOf(m), runsIn))
	}
	for _, m := range listed {
		got = append(got, fmt.Sprint(m.Repository, m.Digest, m.Deleted, m.Tags, m.Environments))
	}
	require.ElementsMatch(c.t, want, got, c.viewer.Name)
	if len(environments) > 0 {
		c.seen["running"] = true
	}
	return environments
}

func (c *usesComparison) checkPullers(all []*buildtest.Manifest, listed []auditsearch.Puller) {
	forms := make(map[digest.Digest]bool)
	for _, m := range c.Manifests {
		isUsed := func(m *buildtest.Manifest) bool { return slices.Contains(all, m) }
		isVisible := c.viewer.MayPull(m.Repository) || c.viewer.MayAudit()
		if isVisible && m.State != buildtest.Erased && (isUsed(m) || slices.ContainsFunc(m.Platforms, isUsed)) {
			forms[m.Digest] = true
		}
	}
	type row struct {
		day                 string
		hasImage, isRefused bool
	}
	rows := make(map[string]row)
	since := c.site.images.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -30)
	for _, p := range c.Pulls {
		hasPlatform := p.Platform != nil && forms[p.Platform.Digest]
		isListed := forms[p.Requested.Digest] || (hasPlatform && !p.IsRefused)
		switch {
		case !c.viewer.MaySeePullers(p.Requested.Repository), !isListed && !hasPlatform:
		case p.Time.Before(since):
			c.seen["too old"] = true
		default:
			key := p.User + " " + p.Requested.Repository
			r := rows[key]
			if isListed {
				r.day = p.Time.UTC().Format(time.DateOnly)
			}
			r.hasImage = r.hasImage || p.Requested.Image != nil || (hasPlatform && !p.IsRefused)
			r.isRefused = r.isRefused || (hasPlatform && p.IsRefused)
			rows[key] = r
		}
	}
	var want, got []string
	for key, r := range rows {
		if r.day != "" {
			want = append(want, fmt.Sprint(key, r.day, !r.hasImage, !r.hasImage && r.isRefused))
		}
	}
	for _, p := range listed {
		got = append(got, fmt.Sprint(p.User+" "+p.Repository, p.Day, p.IndexOnly, p.Refused))
		c.seen["index only"] = c.seen["index only"] || p.IndexOnly
		c.seen["refused"] = c.seen["refused"] || p.Refused
	}
	require.ElementsMatch(c.t, want, got, c.viewer.Name)
}

func TestPulledByLeadsToEarlierImagesOfADeletedTag(t *testing.T) {
	s := newSite(t, withTokens)
	old := s.pushVersion("app", "old", "1")
	last := s.pushVersion("app", "new", "1")
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/app:1"), `href="/ui/used/app:1"`)
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/app:1"), `href="/ui/pulled/app:1"`)
	require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "app", "1", ""))
	require.Contains(t, s.expect(http.StatusNotFound, "/ui/image/app:1"), `href="/ui/pulled/app:1"`)
	page := s.expect(http.StatusOK, "/ui/pulled/app:1?wait=1")
	require.Contains(t, page, `href="/ui/pulled/app@`+string(old))
	require.Contains(t, page, `href="/ui/used/app@`+string(last))
	s.expect(http.StatusNotFound, "/ui/used/app:2")
	s.requireNotice("/ui/used/app@"+digest.FromString("unknown").String(), "is not stored")
}

func TestUsesHideDeletedImagesFromThoseWhoMayOnlyPull(t *testing.T) {
	s := newSite(t, withTokens)
	var d digest.Digest
	for _, repository := range []string{"app", "copy"} {
		config := imagestest.PutBlob(t, s.images, repository, []byte(`{"os": "linux"}`))
		layer := imagestest.PutBlob(t, s.images, repository, []byte("secret"))
		d = imagestest.Put(t, s.images, repository, imagestest.Image(t, config, nil, layer), "1").Digest
	}
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s.images, "copy", d, ""))
	copies := func(viewer access.Viewer) (list []string) {
		viewer.Users = true
		s.people.viewer = viewer
		var v UsedPage
		s.view("/ui/used/app:1", &v)
		for _, image := range v.Copies {
			list = append(list, fmt.Sprint(image.Repository, " ", image.Config != ""))
		}
		return list
	}
	onlyPull := func(action, _ string) bool { return action == access.Pull }
	require.Equal(t, []string{"app true"}, copies(access.Viewer{May: onlyPull}))
	require.Equal(t, []string{"app true", "copy false"}, copies(access.Viewer{Name: "auditor", Auditor: true, May: onlyPull}))
	require.Equal(t, []string{"app true", "copy true"}, copies(access.Viewer{Name: "lead", May: func(string, string) bool { return true }}))
}
