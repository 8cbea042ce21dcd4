//go:build full

package calendar

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

func TestMain(m *testing.M) {
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	debug.SetGCPercent(400)
	m.Run()
}

const password = secrettest.Marker

// passwordHash is computed once, because the members of a cluster compare their password files.
var passwordHash = sync.OnceValues(func() ([]byte, error) { return bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost) })

const baseConfig = `version: 0.1
http: {addr: %q}
log: {accesslog: {disabled: true}}
storage: {delete: {enabled: true}, elliptics: {embedded: %q, %s}}
auth: {htpasswd: {realm: registry, path: %q}}
`

// accessRules can be followed by other keys of the section policy.
const accessRules = `
policy:
  access: [{name: all, repositories: ["**"], push: [ci], delete: [ci], scan: [ci], admin: [ci], pull: [node]}]
`

// site is a whole server with its clients.
type site struct {
	t                 *testing.T
	url, config       string
	ci, node, scanner registrytest.Client
	bucket            s3.Client // nil without a backup
	server            *server.Server
	stop              func()
}

func startSite(t *testing.T, sections string) *site {
	s := newSite(t, "", sections)
	s.start()
	return s
}

// newSite configures a site. storage holds further keys of storage.elliptics.
func newSite(t *testing.T, storage, sections string) *site {
	return newSiteIn(t, t.TempDir(), storage, sections)
}

func newSiteIn(t *testing.T, dataDir, storage, sections string) *site {
	hash, err := passwordHash()
	require.NoError(t, err)
	users := writeFile(t, fmt.Sprintf("ci:%s\nnode:%[1]s\n", hash))
	address := porttest.Address(t)
	s := &site{t: t, url: "http://" + address, config: writeFile(t, fmt.Sprintf(baseConfig, address, dataDir, storage, users)+sections)}
	s.ci = registrytest.New(t, s.url).As("ci", password)
	s.node = registrytest.New(t, s.url).As("node", password)
	s.scanner = s.ci.With(scans.Header, "1")
	s.stop = func() {}
	t.Cleanup(func() { s.stop() })
	return s
}

func (s *site) start() {
	log := slog.New(slog.NewTextHandler(s.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	settings := servertest.Load(s.t, s.config)
	settings.Version = "calendar" // Members of a cluster take a missing version for a missing report.
	s.server = servertest.New(s.t, settings, log)
	s.stop = servertest.Run(s.t, s.server).Stop
}

func (s *site) export(dir string) {
	store, err := images.New(s.server.Storage().Store(), images.Options{})
	require.NoError(s.t, err)
	report, err := export.NewExporter(store, export.ExportOptions{Snapshots: true, Keep: 2, NoSync: true}).Run(s.t.Context(), dir)
	require.NoError(s.t, err)
	require.Empty(s.t, report.Problems)
}

// stores reports whether a blob is on the disk, and not yet in the trash.
func (s *site) stores(b registrytest.Blob) bool {
	rec, err := s.server.Storage().Store().Read(s.t.Context(), db.BlobKey(b.Digest))
	require.NoError(s.t, err)
	return db.Visible(rec) || db.Revivable(rec)
}

func (s *site) hasBackedUp(b registrytest.Blob) (found bool) {
	require.NoError(s.t, s.bucket.List(s.t.Context(), "blobs/sha256/"+b.Digest.Encoded(), func(s3.Object) error {
		found = true
		return nil
	}))
	return found
}

func (s *site) requireHealthy(today int) {
	var status problem.Status
	s.ci.GetJSON("/ui/status", &status)
	dependsOnMachine := func(p problem.Problem) bool { return p.Code == "storage-nearly-full" }
	require.Empty(s.t, slices.DeleteFunc(status.Problems, dependsOnMachine), "day %d", today)
}

func writeFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// fromManual returns the first block of YAML on a page of the manual.
func fromManual(t *testing.T, page string) string {
	text, err := os.ReadFile(filepath.Join("../../docs", page))
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(text), "```yaml\n")
	block, _, found := strings.Cut(rest, "```")
	require.True(t, found, page)
	return block
}
