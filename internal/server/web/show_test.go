package web

import (
	"bytes"
	"context"
	"flag"
	"math/rand/v2"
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
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/pullcounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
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
	production := policy.PullRule{
		Name: "production", Repositories: policy.Patterns{"shop/**"}, Signers: []string{"release"}, Severity: scan.Critical, Enforce: true,
		Exceptions: []policy.Exception{{ID: lodash.ID, Until: exceptionsEnd}},
	}
	rules := withRules(t, signer, production, policy.PullRule{Name: "platform", Repositories: policy.Patterns{"platform/**"}, Severity: scan.Critical, Grace: 7 * 24 * time.Hour, Enforce: true})
	s := newOldSite(t, rules, func(o *Options) {
		o.Status = func(context.Context) problem.Status { return problem.NewStatus(nil, nil) }
		o.RecentStatus = o.Status
		o.Cluster = func(context.Context) Cluster {
			return Cluster{
				Status: "ok", Needed: 1, Replicas: []Replica{{1, "up"}},
				Disks:  []Disk{{Group: 1, Used: 256 << 20, Free: 214 << 20, Size: 512 << 20}},
				Checks: []Check{{Command: "fsck", Ended: time.Now().Add(-30 * time.Hour)}, {Command: "scrub", Ended: time.Now().Add(-4 * 24 * time.Hour), Repaired: 3}},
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
	s.describeAndPull("shop/checkout")
	s.chart("charts/shop", "2.4.0", map[string]string{"README.md": sampleReadme})
	s.blob("ci/nightly", imagestest.Random(18<<20, 1), "")
	for build := range byte(5) {
		s.image("ci/nightly", "ci-shop", amd64, []string{"COPY . /app"}, [][]byte{bytes.Repeat([]byte{build}, 3<<20)}, "latest")
	}
	s.showTeam(production)
	s.showFiles()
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

const sampleReadme = "# Checkout\n\nTakes orders from the cart, and hands them to `payments`. " +
	"The [runbook](https://wiki.example.com/checkout) explains its alerts.\n\n" +
	"## Run it\n\n```sh\ndocker run -p 8080:8080 registry.example.com/shop/checkout\n```\n\n" +
	"## Settings\n\n| Variable | Default | Meaning |\n| --- | --- | --- |\n" +
	"| `CURRENCY` | `EUR` | The currency of all prices |\n| `CART_TTL` | `30m` | How long a cart reserves its items |\n"

// describeAndPull gives a repository a README, and pulls that grow and pause on weekends.
func (s *site) describeAndPull(repository string) {
	m, err := s.images.Tagged(s.t.Context(), repository, "latest")
	require.NoError(s.t, err)
	s.attachFile(repository, imagestest.PointTo(m), m.Pushed.Format(time.RFC3339), "README.md", sampleReadme)
	random := rand.New(rand.NewPCG(1, 2))
	for day := range pullcounts.Days {
		s.ago.Store(int64(day) * int64(24*time.Hour))
		pulls := 120 - day + random.IntN(60)
		if day%7 >= 5 {
			pulls /= 6
		}
		for range pulls {
			s.handler.opt.PullCounts.Add(repository)
		}
	}
	s.ago.Store(0)
}

// showFiles pushes two versions of an image with files, and then a new version of their base.
func (s *site) showFiles() {
	content := func(kib int) string { return string(imagestest.Random(kib<<10, uint64(kib))) }
	debian := func(openssl int) []byte {
		return registrytest.Tar("usr/bin/bash", content(1235), "usr/lib/libc.so.6", content(1877), "usr/lib/libssl.so.3", content(openssl), "etc/os-release", "ID=debian")
	}
	commands := []string{"ADD rootfs.tar /", "RUN pip install -r requirements.txt", "COPY . /app", "RUN rm -r /root/.cache"}
	packages := registrytest.Tar("opt/venv/lib/numpy/_core.so", content(6900), "root/.cache/pip/numpy.whl", content(2400))
	cleanup := registrytest.Tar("root/.wh..cache", "")
	s.layered("base/debian", "12", commands, debian(672))
	s.layered("data/forecast", "1.4", commands, debian(672), packages, registrytest.Tar(
		"app/main.py", content(14), "app/model.onnx", content(3100), "app/legacy.py", content(22), "app/settings.yml", "days: 14"), cleanup)
	s.layered("data/forecast", "1.5", commands, debian(672), packages, registrytest.Tar(
		"app/main.py", content(15), "app/model.onnx", content(4300), "app/tests/orders.csv", content(31000), "app/settings.yml", "days: 28"), cleanup)
	s.layered("base/debian", "12", commands, debian(675))
}

// showTeam gives the namespace shop to a team that the viewer leads.
func (s *site) showTeam(production policy.PullRule) {
	rules := s.withTeams("alice", "bob")
	rules.Pull = []policy.PullRule{production}
	shop := policy.Patterns{"shop/**"}
	rules.Immutable = []policy.Immutable{{Name: "releases", Repositories: shop, Tags: policy.Patterns{"1.*"}}}
	rules.Retention = []policy.Retention{{Name: "CI builds", Repositories: shop, Tags: policy.Patterns{"pr-*"}, Newest: 10, Pulled: 30 * 24 * time.Hour}}
	rules.Quotas = []policy.Quota{{Name: "shop", Prefix: "shop", Bytes: 100 << 20}}
	s.createTeam("shop", map[string]policy.Role{
		"alice": policy.Lead, "bob": policy.Developer, "group:company:support": policy.Reader, "robot:ci@shop": policy.Developer,
	})
	s.trail().add(access.Record{Action: access.ActionTeamAdd, User: "alice", Team: "shop", For: "bob", Role: policy.Developer})
	s.trail().add(access.Record{Action: access.Push, User: "robot:ci@shop", Repository: "shop/checkout", Tags: []string{"latest"}})
	s.people.viewer.ByPassword = true
	s.people.viewer.User = policy.User{Name: "alice", TeamSource: s.handler.opt.Teams.Lookup(s.t.Context())}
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

func (expiring) ForecastRetention(_ context.Context, _ []gc.Expired, found func(gc.Upcoming)) (int64, error) {
	found(gc.Upcoming{Repository: "shop/checkout", Tag: "1.0.2", Rule: "releases", From: time.Now().AddDate(0, 0, 9), Bytes: 12 << 20})
	return 0, nil
}

func (expiring) Budgets(context.Context) ([]gc.Budget, error) {
	return []gc.Budget{{Rule: "CI builds", Limit: 2 << 30, Bytes: 1900 << 20, OldestUse: time.Now().Add(-12 * 24 * time.Hour)}}, nil
}
