package web

import (
	"bytes"
	"context"
	"flag"
	"net"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
)

var show = flag.String("show", "", "serve example pages on this `address` until the test is stopped, as in 127.0.0.1:8080")

// TestShow serves the pages of a sample registry, for working on their design:
//
//	go test ./internal/server/web -run TestShow -timeout 0 -show 127.0.0.1:8080
func TestShow(t *testing.T) {
	if *show == "" {
		t.Skip("it is for people: see -show")
	}
	signer := signaturetest.NewSigner(t)
	rules := withRules(t, signer, policy.PullRule{
		Name: "production", Repositories: policy.Patterns{"shop/**"}, Signers: []string{"release"}, Severity: scan.Critical, Enforce: true,
		Exceptions: []policy.Exception{{ID: lodash.ID, Until: exceptionsEnd}},
	}, policy.PullRule{Name: "platform", Repositories: policy.Patterns{"platform/**"}, Severity: scan.Critical, Grace: 7 * 24 * time.Hour, Enforce: true})
	s := newOldSite(t, rules, func(o *Options) {
		o.Status = func(context.Context) problem.Status { return problem.NewStatus(nil, make([]problem.Machine, 3)) }
		o.RecentStatus = o.Status
		o.Cluster = func(context.Context) Cluster {
			return Cluster{
				Status: "ok", Needed: 2,
				Replicas: []Replica{{1, "up"}, {2, "up"}, {3, "up"}},
				Nodes:    []Node{{Address: "10.0.0.1:1025", Up: true, Groups: []uint32{1}}, {Address: "10.0.0.2:1025", Up: true, Groups: []uint32{2}}, {Address: "10.0.0.3:1025", Up: true, Groups: []uint32{3}}},
				Disks:    []Disk{{Group: 1, Used: 412e9, Free: 1.6e12, Size: 2e12}},
				Checks:   []Check{{Command: "fsck", Ended: time.Now().Add(-30 * time.Hour)}, {Command: "scrub", Ended: time.Now().Add(-4 * 24 * time.Hour), Repaired: 3}},
			}
		}
		o.Collector = expiring{o.Collector}
	})
	s.signer = signer
	s.people.viewer.Users = true
	s.describe = func(repository string) string {
		service, _, _ := strings.Cut(path.Base(repository), "-")
		return descriptions[service]
	}
	s.fill(200, 280_000)
	s.scanAndRun()
	for build := range byte(5) {
		s.image("ci/nightly", "ci-shop", amd64, []string{"COPY . /app"}, [][]byte{bytes.Repeat([]byte{build}, 3<<20)}, "latest")
	}
	mux := http.NewServeMux()
	mux.Handle("/ui/", s.handler)
	mux.Handle("/{$}", http.RedirectHandler("/ui/", http.StatusFound))
	l, err := net.Listen("tcp", *show)
	require.NoError(t, err)
	t.Logf("http://%s/", l.Addr())
	require.NoError(t, (&http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}).Serve(l))
}

var descriptions = map[string]string{
	"checkout": "Takes orders from the cart", "frontend": "The storefront", "search": "Product search", "payments": "Charges and refunds",
	"invoices": "Renders invoices as PDF", "stock": "Tracks the warehouses", "mail": "Sends order confirmations",
	"nightly": "Builds of the main branch", "login": "Customer accounts", "gateway": "The public API", "ingest": "Loads supplier catalogs", "scheduler": "Runs periodic jobs",
}

// scanAndRun scans the images of the sample registry, and reports some as running.
func (s *site) scanAndRun() {
	ctx := s.t.Context()
	names, _, err := s.images.Repositories(ctx, "", 1000)
	require.NoError(s.t, err)
	findings := [][]scan.Finding{nil, {axios}, nil, {lodash, axios, unfixed}, nil, {unfixed}, {log4shell, axios}}
	environments := make(map[string][]string)
	for i, name := range names {
		tags, err := s.images.TagList(ctx, name)
		require.NoError(s.t, err)
		for _, tag := range tags {
			m, err := s.images.Tagged(ctx, name, tag.Name)
			require.NoError(s.t, err)
			for _, entry := range m.Document().Manifests {
				if entry.Platform.OS == "linux" {
					s.storeFindings(name, entry.Digest, findings[i%len(findings)]...)
				}
			}
			if tag.Name == "latest" && i%3 != 2 {
				s.images.Pulled(name, m.Digest)
				environment := []string{"production", "staging"}[i%3]
				environments[environment] = append(environments[environment], name+":latest")
			}
		}
	}
	for name, references := range environments {
		s.run(name, references...)
	}
}

// expiring is a fake collector with a retention rule.
type expiring struct{ reports.Collector }

func (expiring) ApplyRetention(_ context.Context, _ bool, found func(gc.Expired)) error {
	found(gc.Expired{Repository: "shop/checkout", Tag: "1.0.1", Rule: "releases", Why: "not among the newest 20, pushed 94 days ago"})
	return nil
}

func (expiring) Budgets(context.Context) ([]gc.Budget, error) {
	return []gc.Budget{{Rule: "CI builds", Limit: 2 << 30, Bytes: 1900 << 20, OldestUse: time.Now().Add(-12 * 24 * time.Hour)}}, nil
}
