package web

import (
	"context"
	"regexp"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestDescriptionsStayTextAndOnlyWebAddressesAreLinks(t *testing.T) {
	s := newSite(t)
	for source, isLink := range map[string]bool{
		"https://git.example.com/app": true, "javascript:alert(1)": false, "//example.com": false, "mailto:a@example.com": false,
	} {
		chart := registrytest.ManifestOf(s.blob("chart", []byte("{}"), "application/vnd.cncf.helm.config.v1+json"))
		chart.Annotations = map[string]string{v1.AnnotationDescription: "<b>Shop</b>", v1.AnnotationSource: source}
		s.put("chart", chart, "ci", "1")
		_, html := s.get("/ui/repository/chart")
		require.Contains(t, html, source)
		require.Equal(t, isLink, strings.Contains(html, "Source: <a "), source)
	}
	for _, path := range []string{"/ui/", "/ui/repository/chart"} {
		_, html := s.get(path)
		require.Contains(t, html, "&lt;b&gt;Shop&lt;/b&gt;", path)
		require.Contains(t, html, ">Helm chart<", path)
	}
}

func TestPagesShowWhoHasAccess(t *testing.T) {
	s := newSite(t, func(o *Options) {
		withTokens(o)
		o.Users = func() ([]string, error) { return []string{"carol", "dave"}, nil }
	})
	s.images.SetRules(&policy.Rules{Access: &policy.Access{
		Groups: map[string][]string{"leads": {"carol"}},
		Rules:  []policy.AccessRule{{Name: "base-images", Repositories: policy.Patterns{"base"}, Pull: []string{"anonymous"}, Admin: []string{"group:leads"}}},
	}})
	s.people.viewer.Users = true
	for name, mark := range map[string]string{"base": ">public<", "app": ">private<"} {
		s.overwrite(name, 0)
		_, html := s.get("/ui/repository/" + name)
		require.Contains(t, html, mark)
	}
	var v Access
	s.view("/ui/access", &v)
	require.Equal(t, []LocalUser{{"carol", true}, {"dave", false}}, v.Directory.Users)
	for _, isAdmin := range []bool{true, false} {
		s.people.viewer.Admin = isAdmin
		for _, format := range []string{"text/html", "application/json"} {
			_, body := s.get("/ui/access?view=rules", "Accept", format)
			_, people := s.get("/ui/people", "Accept", format)
			body += people
			for _, text := range []string{"dave", "leads", "base-images"} {
				require.Equal(t, isAdmin, strings.Contains(body, text), "%s in %s", text, format)
			}
		}
		_, html := s.get("/ui/access?view=audit")
		require.Equal(t, isAdmin, strings.Contains(html, "Audit log"))
	}
}

func TestStatusOfASingleServerNamesNoGroup(t *testing.T) {
	s := newSite(t, func(o *Options) {
		o.Status = func(context.Context) problem.Status {
			return problem.NewStatus([]problem.Problem{{Code: "quota-full", Severity: problem.Critical}}, nil)
		}
		o.Cluster = func(context.Context) Cluster {
			return Cluster{Status: "ok", Replicas: []Replica{{1, "up"}}, Nodes: []Node{{Address: "node.sock"}}, Disks: []Disk{{Group: 1, Free: 5 << 30}}}
		}
	})
	for _, path := range []string{"/ui/cluster", "/ui/status"} {
		_, html := s.get(path)
		require.Contains(t, html, "5.0 GiB")
		require.NotRegexp(t, regexp.MustCompile(`Group|Cluster|node\.sock`), html)
	}
	_, html := s.get("/ui/status")
	require.Contains(t, html, `href="/ui/space">Open Space`)
}

func TestScannedPackagesAreComparedWithoutSBOMs(t *testing.T) {
	s := newSite(t)
	for _, tag := range []string{"1", "2"} {
		s.storeFindings("app", s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte(tag)}, tag).Digest)
	}
	_, html := s.get("/ui/compare?from=app:1&to=app:2")
	require.Contains(t, html, "the same packages, according to their scans")
}
