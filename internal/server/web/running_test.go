package web

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

func TestEnvironmentPage(t *testing.T) {
	s := newSite(t)
	const path = "/ui/running?environment=eu%2fproduction"
	for _, repositories := range [][]string{{"shop/app", "secret/app"}, {"shop/app"}} {
		report := running.Report{Environment: "eu/production", Reporter: "robot:k8s"}
		for _, name := range repositories {
			report.Images = append(report.Images, running.Image{Repository: name, Reference: "1"})
		}
		require.NoError(t, running.Replace(t.Context(), s.images, report))
	}
	s.run("staging", "shop/app:2")
	states := func() map[string]string {
		var v EnvironmentList
		s.view(path, &v)
		require.Len(t, v.Environments, 1)
		all := make(map[string]string)
		for _, i := range v.Images {
			all[i.Image] = i.State
		}
		return all
	}
	require.Equal(t, map[string]string{"shop/app:1": "running", "secret/app:1": "unconfirmed"}, states())

	s.people.viewer = access.Viewer{Name: "robot:k8s", May: func(_, repository string) bool { return repository == "shop/app" }}
	require.Equal(t, map[string]string{"shop/app:1": "running"}, states())
	_, html := s.get(path)
	require.Contains(t, html, "The list omits 1 reference")
	s.expect(http.StatusNotFound, "/ui/running?environment=staging")

	s.people.viewer = everything("alice")
	_, html = s.get("/ui/running")
	require.Contains(t, html, ">Environments</a>")
	require.Contains(t, html, `href="`+path+`"`)
	_, html = s.get(path)
	for _, want := range []string{"last report by robot:k8s", `href="/ui/image/shop/app:1"`, `action="/ui/running/confirm"`, `action="/ui/running/remove"`, "not in this registry"} {
		require.Contains(t, html, want)
	}
	form := url.Values{"environment": {"eu/production"}}
	require.Contains(t, s.submit("/ui/running/confirm", form), "eu/production keeps 1 reference for seven more days.")
	require.Equal(t, "departed", states()["secret/app:1"])
	require.Contains(t, s.submit("/ui/running/remove", form), "Removed eu/production, which protected 2 references.")
	s.expect(http.StatusNotFound, path)
}
