//go:build full

package damage

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

const password = secrettest.Marker

const configuration = `version: 0.1
http: {addr: "127.0.0.1:0"}
log: {accesslog: {disabled: true}}
storage: {delete: {enabled: true}, elliptics: {embedded: %q}}
auth: {htpasswd: {realm: registry, path: %q}, accounts: {groups: []}}
mirror: {registries: [{name: docker.io, url: %q}]}
policy:
  access: [{name: all, repositories: ["**"], push: [ci], delete: [ci], admin: [ci]}]
  immutable: [{name: releases, repositories: [shop/app], tags: ["v*"]}]
  quotas: [{name: shop, prefix: shop, bytes: 1GiB}]
`

// site is a single server, with a client and the operator's commands.
type site struct {
	t        *testing.T
	dir      string // the data directory
	settings *config.Settings
	objects  s3.Client // nil without a bucket
	registry *servertest.Registry
	ci       registrytest.Client
}

func newSite(t *testing.T, hasBucket bool) *site {
	home := t.TempDir()
	s := &site{t: t, dir: filepath.Join(home, "data")}
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	users := filepath.Join(home, "users")
	filetest.Write(t, users, "ci:"+string(hash))
	upstream := httptest.NewServer(http.NotFoundHandler()) // A lifted block must not look like an outage.
	t.Cleanup(upstream.Close)
	text := fmt.Sprintf(configuration, s.dir, users, upstream.URL)
	if hasBucket {
		fake := s3test.NewServer(t)
		s.objects = fake.Client(t)
		text += servertest.BucketSection(fake.Options)
	}
	file := filepath.Join(home, "config.yml")
	filetest.Write(t, file, text)
	s.settings = servertest.Load(t, file)
	return s
}

// clone copies a stopped site and its bucket.
func (s *site) clone(t *testing.T) *site {
	c := newSite(t, s.objects != nil)
	require.NoError(t, os.CopyFS(c.dir, os.DirFS(s.dir)))
	if s.objects == nil {
		return c
	}
	require.NoError(t, s.objects.List(t.Context(), "", func(o s3.Object) error {
		body, _, err := s.objects.Get(t.Context(), o.Key, 0, -1)
		require.NoError(t, err)
		defer body.Close()
		content, err := io.ReadAll(body)
		require.NoError(t, err)
		return c.objects.Put(t.Context(), o.Key, content)
	}))
	return c
}

func (s *site) start() error {
	log := slog.New(slog.NewTextHandler(s.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	opened, err := server.New(context.Background(), s.settings, log)
	if err != nil {
		return err
	}
	s.registry = servertest.Run(s.t, opened)
	s.ci = registrytest.New(s.t, s.registry.URL()).As("ci", password)
	return nil
}

func (s *site) imageOptions() images.Options {
	opt, err := options.Images(s.settings, slog.New(slog.DiscardHandler))
	require.NoError(s.t, err)
	return opt
}

func (s *site) images() *images.Store {
	opened, err := images.New(s.registry.Storage().Store(), s.imageOptions())
	require.NoError(s.t, err)
	return opened
}

// problems returns the problems that depend neither on the machine's disk nor on its speed.
func (s *site) problems() []problem.Problem {
	var status problem.Status
	s.ci.GetJSON("/ui/status", &status)
	return slices.DeleteFunc(status.Problems, func(p problem.Problem) bool { return p.Code == "storage-nearly-full" || p.Code == "errors-logged" })
}

// collect runs "garbage-collect --now".
func (s *site) collect() error {
	_, err := gc.New(s.images(), gc.Options{}).Collect(s.t.Context(), gc.CollectOptions{
		RunOptions: gc.RunOptions{Now: true}, Compact: s.registry.Storage().Compact,
		Stage: func(gc.Stage) {}, Expired: func(gc.Expired) {},
	})
	return err
}

// sync runs "bucket sync" if there is a bucket.
func (s *site) sync() {
	if s.objects == nil {
		return
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	_, err := bucket.Sync(ctx, s.images(), func(bucket.Status) {})
	if err != nil && strings.Contains(err.Error(), "bucket claim --take-over") {
		// The backup's own record is lost, so the operator must confirm whose bucket it is.
		s.claim()
		_, err = bucket.Sync(ctx, s.images(), func(bucket.Status) {})
	}
	require.NoError(s.t, err, "the backup has stopped")
}

// claim runs "bucket claim --take-over".
func (s *site) claim() {
	_, err := bucket.New(s.images(), layout.New(s.objects), bucket.Options{}).Claim(s.t.Context(), true)
	require.NoError(s.t, err, "the advised claim has failed")
}

// repair runs "repair".
func (s *site) repair(opt fsck.Options) *fsck.Report { return s.runTool(fsck.Repair, opt) }

// runTool shares no caches with the registry, like a command.
func (s *site) runTool(run tool, opt fsck.Options) *fsck.Report {
	storage, closeStorage := servertest.OpenStorage(s.t, s.settings.Storage)
	defer closeStorage()
	opt.Images = s.imageOptions()
	opt.Found = func(f check.Finding) { s.t.Log(f) }
	if s.objects != nil {
		opt.Bucket = func(i *images.Store) (fsck.Bucket, error) { return evict.Inspect(i, layout.New(s.objects)), nil }
	}
	report, err := run(s.t.Context(), storage, opt)
	require.NoError(s.t, err, "the command has failed")
	s.t.Logf("%s (consent %d): %d repaired, %d left, images %v", report.Command, opt.Consent, report.Repaired, report.Left, report.Images)
	return report
}

// importAt runs "import --at".
func (s *site) importAt(lost fsck.Image) error {
	ctx := s.t.Context()
	source, err := restore.Open(ctx, layout.New(s.objects), restore.SourceOptions{Choice: restore.Choice{At: lost.SavedAt}, Repositories: []string{lost.Repository}})
	require.NoError(s.t, err)
	defer source.Close()
	require.NoError(s.t, source.PrepareImport(ctx))
	_, err = importer.NewForBucket(source, source.Skipped, s.images(), importer.Options{Repositories: []string{lost.Repository}, Overwrite: lost.Reverted}).Run(ctx)
	return err
}
