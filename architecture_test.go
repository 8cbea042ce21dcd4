// Package architecture holds no code: its test keeps the direction of the
// imports that docs/design.md describes.
package architecture

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const module = "github.com/elliptics-registry/elliptics-registry/"

// rooms has all packages of this module, by folder, and says which others each may know.
// A package that is not here fails the test.
var rooms = map[string][]string{
	"cmd/elliptics-registry":              {"elliptics", "elliptics/node", "elliptics/wire", "internal/server/access", "internal/server/access/tokens", "internal/config", "internal/admin/containerd", "internal/distribution/upgrade", "internal/images", "internal/images/gc", "internal/images/db", "internal/backend/cluster", "internal/images/mirror", "internal/backend/cluster/peers", "internal/config/policy", "internal/server/procs", "internal/store", "internal/admin/importv1", "internal/server", "internal/admin/fsck", "internal/server/systemd", "internal/backend", "internal/config/suggest", "internal/admin/backup", "v1", "internal/store/check"},
	"internal/server":                     {"elliptics", "elliptics/wire", "internal/server/api", "internal/config", "internal/distribution/upgrade", "internal/formats/credentials", "internal/distribution/distlog", "internal/images", "internal/images/gc", "internal/backend/cluster", "internal/store", "internal/store/check", "internal/store/format", "internal/store/replica", "internal/server/metrics", "internal/images/mirror", "internal/server/otlp", "internal/config/policy", "internal/server/systemd", "internal/backend", "internal/formats/signature", "internal/server/web", "internal/server/access", "internal/server/access/oidc", "internal/server/access/signin", "internal/server/access/tokens"},
	"internal/distribution/upgrade":       {"internal/distribution/distpath", "internal/images", "internal/store", "internal/store/format", "internal/store/replica"},
	"internal/server/web":                 {"internal/images", "internal/images/gc", "internal/formats/sbom", "internal/formats/signature"},
	"internal/formats/signature":          {"internal/formats/credentials"},
	"internal/formats/sbom":               {},
	"internal/server/metrics":             {"elliptics", "elliptics/node", "internal/images", "internal/images/gc", "internal/store", "internal/images/mirror"},
	"internal/images/mirror":              {"internal/images", "internal/images/gc"},
	"internal/admin/fsck":                 {"internal/distribution/distpath", "internal/distribution/driverfs", "internal/images", "internal/images/integrity", "internal/store", "internal/store/check", "internal/store/format", "internal/store/replica", "internal/backend"},
	"internal/backend":                    {"elliptics", "elliptics/node", "internal/backend/groups", "internal/config", "internal/backend/local", "internal/backend/cluster", "internal/store", "internal/store/format", "internal/store/replica"},
	"driver":                              {"elliptics", "internal/backend/groups", "internal/config", "internal/distribution/distlog", "internal/distribution/distpath", "internal/distribution/driverfs", "internal/store", "internal/store/check", "internal/store/format"},
	"internal/server/api":                 {"internal/images"},
	"internal/images":                     {"internal/images/db", "internal/config/policy", "internal/store", "internal/store/format", "internal/store/replica", "internal/store/timescale"},
	"internal/images/db":                  {"internal/config/policy", "internal/store", "internal/store/format", "internal/store/replica", "internal/store/timescale"},
	"internal/images/gc":                  {"internal/images", "internal/images/db", "internal/config/policy", "internal/store", "internal/store/format", "internal/store/replica", "internal/store/timescale"},
	"internal/images/integrity":           {"internal/images", "internal/images/gc", "internal/images/db", "internal/store", "internal/store/check", "internal/store/format", "internal/store/replica"},
	"internal/backend/groups":             {"elliptics", "elliptics/wire", "internal/store/format", "internal/store/replica"},
	"internal/backend/local":              {"elliptics", "elliptics/node", "elliptics/wire", "internal/store/format", "internal/store/replica"},
	"internal/backend/cluster/replicated": {"elliptics", "elliptics/node", "elliptics/wire", "internal/backend/cluster/consensus", "internal/backend/local", "internal/engine/nodelink", "internal/store/format", "internal/store/replica", "internal/store/timescale"},
	"internal/backend/cluster":            {"elliptics/node", "elliptics/wire", "internal/backend/cluster/consensus", "internal/backend/local", "internal/backend/cluster/peers", "internal/backend/cluster/replicated", "internal/store/format"},
	"internal/engine/nodelink":            {"elliptics/wire"},
	"internal/distribution/driverfs":      {"internal/store", "internal/store/check", "internal/store/format", "internal/store/replica"},
	"internal/store":                      {"elliptics/wire", "internal/store/format", "internal/store/replica", "internal/store/timescale"},
	"internal/store/check":                {"elliptics/wire", "internal/store", "internal/store/format", "internal/store/replica"},
	"internal/store/replica":              {"elliptics/wire", "internal/store/format"},
	"internal/store/format":               {"internal/store/timescale"},
	"internal/config":                     {"elliptics", "elliptics/wire", "internal/backend/groups", "internal/formats/credentials", "internal/formats/signature", "internal/store/replica", "internal/store/timescale", "internal/config/policy", "internal/config/suggest"},
	"internal/server/access":              {"internal/config/policy", "internal/server/api", "internal/formats/credentials"},
	"internal/server/access/oidc":         {"internal/server/access", "internal/formats/credentials", "internal/config/policy"},
	"internal/server/access/oidctest":     {}, // for tests
	"internal/server/access/signin":       {"internal/server/access", "internal/server/access/oidc", "internal/server/access/tokens", "internal/server/api", "internal/config/policy"},
	"internal/server/access/tokens":       {"internal/server/access", "internal/config/policy", "internal/store", "internal/store/format", "internal/store/replica"},
	"internal/backend/cluster/consensus":  {},
	"internal/admin/containerd":           {},
	"internal/formats/credentials":        {},
	"internal/server/otlp":                {"internal/formats/credentials"},
	"internal/store/timescale":            {},
	"internal/backend/cluster/peers":      {"internal/backend/cluster/consensus", "internal/formats/credentials"},
	"internal/config/policy":              {},
	"internal/distribution/distlog":       {},
	"internal/distribution/distpath":      {},
	"internal/server/procs":               {},
	"internal/server/systemd":             {},
	"internal/config/suggest":             {},
	"internal/admin/importv1":             {"internal/images", "internal/admin/backup", "v1"},
	"internal/admin/backup":               {"internal/distribution/distfs", "internal/images", "internal/formats/ocilayout"},
	"internal/formats/ocilayout":          {},
	"internal/distribution/distfs":        {"internal/distribution/distpath"},
	"internal/admin/importv1/v1test":      {"v1"},
	"internal/backend/groups/ioservtest":  {},
	"internal/config/stabletest":          {},
	"v1":                                  {"elliptics", "elliptics/wire"},
	"elliptics":                           {"elliptics/internal/unixsock", "elliptics/wire"},
	"elliptics/wire":                      {},
	"elliptics/node":                      {"elliptics/internal/unixsock", "internal/engine", "elliptics/wire", "internal/engine/nodelink"},
	"internal/engine":                     {},
	"elliptics/internal/unixsock":         {},
	"elliptics/internal/vectors":          {"elliptics/wire"},
	"elliptics/ellipticstest":             {"elliptics/node", "elliptics/wire"},
	"examples/distribution":               {"driver"},
	"benchmarks/compare":                  {"driver", "internal/config", "internal/backend"},
	"e2e":                                 {},

	"internal/images/imagestest":         {"elliptics/wire", "internal/images", "internal/images/integrity", "internal/images/gc", "internal/images/db", "internal/config/policy", "internal/store", "internal/store/check", "internal/store/format", "internal/store/replica"}, // for tests
	"internal/store/replica/replicatest": {"internal/store/format", "internal/store/replica", "elliptics/wire"},                                                                                                                                                                 // for tests
}

// libraries are the modules of others that a package may import. A package that
// is not here may import the standard library alone.
var libraries = map[string][]string{
	"cmd/elliptics-registry":              {"github.com/distribution/reference", "github.com/dustin/go-humanize", "github.com/opencontainers/go-digest", "github.com/sirupsen/logrus", "github.com/spf13/cobra", "github.com/spf13/pflag", "github.com/vbauerster/mpb/v8", "golang.org/x/crypto/x509roots/fallback", "golang.org/x/term"},
	"internal/server":                     {"github.com/distribution/distribution/v3", "github.com/docker/docker-credential-helpers", "github.com/dustin/go-humanize", "github.com/go-jose/go-jose/v4", "github.com/google/uuid", "github.com/sirupsen/logrus", "go.opentelemetry.io/contrib", "go.opentelemetry.io/otel", "golang.org/x/crypto"},
	"internal/distribution/upgrade":       {"github.com/opencontainers/go-digest", "golang.org/x/sync"},
	"internal/server/access":              {"github.com/go-jose/go-jose/v4", "github.com/opencontainers/go-digest", "golang.org/x/crypto"},
	"internal/server/web":                 {"github.com/dustin/go-humanize", "github.com/opencontainers/go-digest", "github.com/opencontainers/image-spec", "golang.org/x/sync"},
	"internal/formats/signature":          {"github.com/bmatcuk/doublestar/v4", "github.com/notaryproject/tspclient-go", "github.com/opencontainers/go-digest", "github.com/veraison/go-cose"},
	"internal/formats/sbom":               {"github.com/go-json-experiment/json"},
	"internal/server/metrics":             {"github.com/prometheus/client_golang"},
	"internal/backend/cluster/consensus":  {"go.etcd.io/raft/v3", "google.golang.org/protobuf"},
	"internal/backend/cluster/replicated": {"golang.org/x/sync"},
	"internal/backend/cluster":            {"go.etcd.io/raft/v3", "golang.org/x/sys"},
	"internal/admin/containerd":           {"github.com/BurntSushi/toml", "github.com/distribution/reference", "oras.land/oras-go/v2"},
	"internal/images/mirror":              {"github.com/opencontainers/go-digest", "github.com/opencontainers/image-spec", "golang.org/x/sync", "oras.land/oras-go/v2"},
	"internal/admin/fsck":                 {"golang.org/x/sync", "golang.org/x/time"},
	"driver":                              {"github.com/distribution/distribution/v3", "github.com/sirupsen/logrus", "golang.org/x/sync"},
	"internal/server/access/oidc":         {"github.com/coreos/go-oidc/v3", "github.com/go-jose/go-jose/v4", "golang.org/x/oauth2"},
	"internal/server/access/oidctest":     {"github.com/coreos/go-oidc/v3", "github.com/stretchr/testify"},
	"internal/server/access/tokens":       {"golang.org/x/sync"},
	"internal/server/api":                 {"github.com/opencontainers/go-digest", "github.com/opencontainers/image-spec", "golang.org/x/sync"},
	"internal/images":                     {"github.com/opencontainers/go-digest", "github.com/opencontainers/image-spec", "golang.org/x/sync"},
	"internal/images/db":                  {"github.com/go-json-experiment/json", "github.com/opencontainers/go-digest", "github.com/opencontainers/image-spec", "golang.org/x/sync"},
	"internal/images/gc":                  {"github.com/opencontainers/go-digest", "golang.org/x/sync", "golang.org/x/time"},
	"internal/images/integrity":           {"github.com/opencontainers/go-digest", "golang.org/x/sync"},
	"internal/images/imagestest":          {"github.com/opencontainers/go-digest", "github.com/opencontainers/image-spec", "github.com/stretchr/testify"},
	"internal/backend/groups":             {"golang.org/x/sync", "golang.org/x/sys"},
	"internal/distribution/driverfs":      {"golang.org/x/sync"},
	"internal/store":                      {"github.com/tidwall/btree", "golang.org/x/sync"},
	"internal/store/check":                {"golang.org/x/sync"},
	"internal/store/replica":              {"golang.org/x/sync"},
	"internal/config":                     {"github.com/dustin/go-humanize", "go.yaml.in/yaml"},
	"internal/distribution/distlog":       {"github.com/sirupsen/logrus"},
	"internal/server/otlp":                {"github.com/cenkalti/backoff/v5", "go.opentelemetry.io/otel", "go.opentelemetry.io/proto/otlp", "google.golang.org/protobuf"},
	"internal/backend/cluster/peers":      {"go.etcd.io/raft/v3", "google.golang.org/protobuf"},
	"internal/config/policy":              {"github.com/bmatcuk/doublestar/v4"},
	"internal/server/systemd":             {"github.com/coreos/go-systemd/v22"},
	"internal/config/suggest":             {"github.com/agnivade/levenshtein"},
	"internal/admin/importv1":             {"github.com/distribution/reference", "github.com/klauspost/compress", "github.com/opencontainers/go-digest", "github.com/opencontainers/image-spec", "github.com/ulikunitz/xz", "golang.org/x/sync", "golang.org/x/time"},
	"internal/admin/backup":               {"github.com/cenkalti/backoff/v5", "github.com/opencontainers/go-digest", "github.com/opencontainers/image-spec", "golang.org/x/sync", "golang.org/x/sys", "golang.org/x/time"},
	"internal/formats/ocilayout":          {"github.com/distribution/reference", "github.com/opencontainers/go-digest", "github.com/opencontainers/image-spec"},
	"internal/distribution/distfs":        {"github.com/opencontainers/go-digest"},
	"internal/config/stabletest":          {"github.com/stretchr/testify"},
	"internal/admin/importv1/v1test":      {"github.com/stretchr/testify", "github.com/ulikunitz/xz"},
	"v1":                                  {"golang.org/x/sync"},
	"elliptics":                           {"github.com/cenkalti/backoff/v5", "golang.org/x/sync"},
	"elliptics/node":                      {"golang.org/x/sync", "golang.org/x/sys", "golang.org/x/time"},
	"internal/engine":                     {"github.com/cockroachdb/pebble/v2", "golang.org/x/sync", "golang.org/x/sys", "golang.org/x/time"},
	"elliptics/internal/vectors":          {"github.com/stretchr/testify"},
	"examples/distribution":               {"github.com/distribution/distribution/v3"},
	"benchmarks/compare":                  {"github.com/distribution/distribution/v3", "golang.org/x/sync"},

	"internal/store/replica/replicatest": {"github.com/anishathalye/porcupine", "github.com/stretchr/testify"}, // for tests
}

// without are packages of the standard library that a package does without.
var without = map[string]struct {
	packages []string
	why      string
}{
	"internal/server/access/tokens":  {[]string{"net"}, "it knows a store.Store, no network"},
	"internal/images":                {[]string{"net"}, "it keeps what a registry keeps; protocols are above, servers below"},
	"internal/config/policy":         {[]string{"net", "os", "context"}, "it decides from its arguments alone"},
	"internal/distribution/driverfs": {[]string{"net"}, "it knows a store.Store, no network"},
	"internal/store":                 {[]string{"net"}, "it knows a replica.Store, no network"},
	"internal/store/check":           {[]string{"net"}, "it knows a store.Store, no network"},
	"internal/store/replica":         {[]string{"net"}, "it knows a Store, no network"},
	"internal/store/format":          {[]string{"net", "os", "context"}, "it is bytes and timestamps"},
	"elliptics/wire":                 {[]string{"net", "os", "sync"}, "it does no I/O and keeps no state"},
	"internal/engine":                {[]string{"net"}, "it knows files only"},
}

// sources calls f for each file of this module that is no test, with its folder.
func sources(t *testing.T, mode parser.Mode, f func(dir, file string, set *token.FileSet, parsed *ast.File)) {
	t.Helper()
	n := 0
	require.NoError(t, filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch name := d.Name(); {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (strings.HasPrefix(name, ".") || name == "testdata" || name == "tools"):
			return filepath.SkipDir
		case d.IsDir() && path != "." && isModule(path):
			return filepath.SkipDir
		case d.IsDir() || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		set := token.NewFileSet()
		parsed, err := parser.ParseFile(set, path, nil, mode)
		if err != nil {
			return err
		}
		n++
		f(filepath.ToSlash(filepath.Dir(path)), path, set, parsed)
		return nil
	}))
	require.Greater(t, n, 100, "files were found")
}

// isModule reports whether a folder is a module of its own.
func isModule(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "go.mod"))
	return err == nil
}

func TestImportsGoOneWay(t *testing.T) {
	sources(t, parser.ImportsOnly, func(dir, file string, _ *token.FileSet, parsed *ast.File) {
		known, ok := rooms[dir]
		if !ok {
			t.Errorf("%s is in a package that is not named: say in this test what %s may know", file, dir)
			return
		}
		for _, i := range parsed.Imports {
			name, err := strconv.Unquote(i.Path.Value)
			require.NoError(t, err)
			first, _, _ := strings.Cut(name, "/")
			if inside, ours := strings.CutPrefix(name, module); ours {
				if !slices.Contains(known, inside) {
					t.Errorf("%s imports %s: %s may know %v only", file, inside, dir, known)
				}
			} else if strings.Contains(first, ".") {
				if !slices.ContainsFunc(libraries[dir], func(l string) bool { return name == l || strings.HasPrefix(name, l+"/") }) {
					t.Errorf("%s imports %s: of other modules, %s may import %v only", file, name, dir, libraries[dir])
				}
			} else if slices.Contains(without[dir].packages, name) {
				t.Errorf("%s imports %s: %s", file, name, without[dir].why)
			}
		}
	})
}

// The storage driver is for registries of others: serve links neither it, nor its
// files, nor Distribution's application. Nor does it link gRPC, which would dominate
// the first build.
func TestServeLinksNoDriver(t *testing.T) {
	list, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "./internal/server").Output()
	require.NoError(t, err)
	linked := strings.Fields(string(list))
	require.Contains(t, linked, module+"internal/images")
	for _, p := range linked {
		for _, other := range []string{
			module + "driver", module + "internal/distribution/driverfs", module + "internal/admin/fsck",
			"github.com/distribution/distribution/v3/registry/handlers", "github.com/distribution/distribution/v3/registry/storage",
			"google.golang.org/grpc",
		} {
			if p == other || strings.HasPrefix(p, other+"/") {
				t.Errorf("serve links %s", p)
			}
		}
	}
}

// What a table names is there: a line that outlived its package allows what it
// should not.
func TestRoomsExist(t *testing.T) {
	exists := func(dir string) {
		files, err := filepath.Glob(dir + "/*.go")
		require.NoError(t, err)
		require.NotEmpty(t, files, "%s is named in this test and has no Go files", dir)
	}
	for dir, known := range rooms {
		exists(dir)
		for _, other := range known {
			require.Contains(t, rooms, other, "what %s may know", dir)
		}
	}
	for dir := range libraries {
		require.Contains(t, rooms, dir)
	}
	for dir := range without {
		require.Contains(t, rooms, dir)
	}
}

// The functions that docs/design.md names are in the files that it names.
func TestDesignNamesFunctions(t *testing.T) {
	design, err := os.ReadFile("docs/design.md")
	require.NoError(t, err)
	steps := regexp.MustCompile("`([a-z/_]+\\.go):([A-Za-z]+)`").FindAllStringSubmatch(string(design), -1)
	require.NotEmpty(t, steps)
	for _, step := range steps {
		source, err := os.ReadFile(step[1])
		require.NoError(t, err)
		require.Regexp(t, `(?m)^func (\([^)]*\) )?`+step[2]+`\(`, string(source), "%s has no such function", step[0])
	}
}

// A logger is given to whatever logs. The one of the process belongs to the
// programs.
func TestLoggersAreGiven(t *testing.T) {
	global := []string{"Default", "SetDefault", "Debug", "Info", "Warn", "Error", "Log", "DebugContext", "InfoContext", "WarnContext", "ErrorContext"}
	sources(t, parser.SkipObjectResolution, func(dir, file string, set *token.FileSet, parsed *ast.File) {
		if strings.HasPrefix(dir, "cmd/") || strings.HasPrefix(dir, "benchmarks/") {
			return
		}
		ast.Inspect(parsed, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok {
				if x, ok := s.X.(*ast.Ident); ok && x.Name == "slog" && slices.Contains(global, s.Sel.Name) {
					t.Errorf("%s: slog.%s is the log of the process: use the logger that this package is given", set.Position(n.Pos()), s.Sel.Name)
				}
			}
			return true
		})
	})
}
