// Package repotest contains the tests of the repository as a whole: the direction of imports, the
// public API, the cost of the build, and the links in the manual.
package repotest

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
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const module = "github.com/elliptics-registry/elliptics-registry/"

// root is the repository's top directory.
const root = "../.."

var repository = os.DirFS(root)

// layers lists the folders of this module from the top down. A package may import the packages of
// its own layer and of lower layers. It belongs to the longest folder that contains it, and a
// package in none of these folders fails the test.
var layers = [][]string{
	{"cmd", "examples", "benchmarks", "e2e"},
	{"internal/cli"},
	{"internal/server"},
	{"internal/admin", "driver"},
	{"internal/bucket"},
	{"internal/distribution"},
	{"internal/replication"},
	{"internal/supplychain"},
	{"internal/images"},
	{"internal/backend"},
	{"internal/config"},
	{"internal/store"},
	{"v1"},
	{"elliptics"},
	{"internal/engine", "internal/formats", "internal/s3"},
	{"elliptics/wire", "internal/base", "internal/testing"},
}

// layerOf returns the index in layers of the package in dir, or -1 if it has no layer.
func layerOf(dir string) int {
	layer, longest := -1, 0
	for i, folders := range layers {
		for _, folder := range folders {
			if (dir == folder || strings.HasPrefix(dir, folder+"/")) && len(folder) > longest {
				layer, longest = i, len(folder)
			}
		}
	}
	return layer
}

// publicLibraries lists the third-party modules that each public package may import, because every
// program that uses the package has to link them.
var publicLibraries = map[string][]string{
	"driver":                  {"github.com/distribution/distribution/v3", "github.com/prometheus/client_golang", "github.com/sirupsen/logrus", "golang.org/x/sync"},
	"elliptics":               {"github.com/cenkalti/backoff/v5", "golang.org/x/sync"},
	"elliptics/ellipticstest": nil,
	"elliptics/node":          {"golang.org/x/sync", "golang.org/x/sys", "golang.org/x/time"},
	"elliptics/wire":          nil,
	"v1":                      {"golang.org/x/sync"},
}

// without lists the standard library packages that a package must not import.
var without = map[string]struct {
	packages []string
	why      string
}{
	"internal/server/access/tokens":  {[]string{"net"}, "it knows a store.Records, no network"},
	"internal/images":                {[]string{"net"}, "it holds the registry's data model; network code belongs in other layers"},
	"internal/config/policy":         {[]string{"net", "os", "context"}, "it decides from its arguments alone"},
	"internal/distribution/driverfs": {[]string{"net"}, "it knows a store.Records, no network"},
	"internal/store":                 {[]string{"net"}, "it knows a kv.Store, no network"},
	"internal/store/check":           {[]string{"net"}, "it knows a store.Records, no network"},
	"internal/store/quorum":          {[]string{"net"}, "it knows a kv.Store, no network"},
	"internal/store/kv":              {[]string{"net"}, "it defines interfaces, and has no network"},
	"internal/store/format":          {[]string{"net", "os", "context"}, "it is bytes and timestamps"},
	"elliptics/wire":                 {[]string{"net", "os", "sync"}, "it does no I/O and keeps no state"},
	"internal/engine":                {[]string{"net"}, "it knows files only"},
}

// sources calls f for each non-test file of this module, with its directory.
func sources(t *testing.T, f func(dir, file string, set *token.FileSet, parsed *ast.File)) {
	t.Helper()
	files, err := parseSources()
	require.NoError(t, err)
	require.Greater(t, len(files), 100, "files were found")
	for _, parsed := range files {
		path := sourceSet.File(parsed.Pos()).Name()
		f(filepath.ToSlash(filepath.Dir(path)), path, sourceSet, parsed)
	}
}

// sourceSet holds the positions in the files that parseSources returns.
var sourceSet = token.NewFileSet()

// parseSources parses the non-test files of this module, once for all tests.
var parseSources = sync.OnceValues(func() (files []*ast.File, err error) {
	err = fs.WalkDir(repository, ".", func(path string, d fs.DirEntry, err error) error {
		switch name := d.Name(); {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (strings.HasPrefix(name, ".") || name == "testdata" || name == "tools" || name == "clitest"):
			return filepath.SkipDir
		case d.IsDir() && path != "." && isModule(path):
			return filepath.SkipDir
		case d.IsDir() || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		parsed, err := parseFile(sourceSet, path)
		files = append(files, parsed)
		return err
	})
	return files, err
})

// parseFile parses a file of the repository.
func parseFile(set *token.FileSet, path string) (*ast.File, error) {
	source, err := fs.ReadFile(repository, path)
	if err != nil {
		return nil, err
	}
	return parser.ParseFile(set, path, source, parser.SkipObjectResolution)
}

// isModule reports whether a directory is a separate module.
func isModule(dir string) bool {
	_, err := os.Stat(filepath.Join(root, dir, "go.mod"))
	return err == nil
}

func TestImportsGoOneWay(t *testing.T) {
	sources(t, func(dir, file string, _ *token.FileSet, parsed *ast.File) {
		layer := layerOf(dir)
		if layer < 0 {
			t.Errorf("%s belongs to no layer: move it, or add its folder to the layers in this test", file)
			return
		}
		for _, i := range parsed.Imports {
			name, err := strconv.Unquote(i.Path.Value)
			require.NoError(t, err)
			first, _, _ := strings.Cut(name, "/")
			if inside, ours := strings.CutPrefix(name, module); ours {
				if layerOf(inside) < layer {
					t.Errorf("%s imports %s, which is in a higher layer", file, inside)
				}
			} else if strings.Contains(first, ".") {
				allowed, public := publicLibraries[dir]
				if public && !slices.ContainsFunc(allowed, func(l string) bool { return strings.HasPrefix(name+"/", l+"/") }) {
					t.Errorf("%s imports %s, but the public package %s may import only %v", file, name, dir, allowed)
				}
			} else if slices.Contains(without[dir].packages, name) {
				t.Errorf("%s imports %s: %s", file, name, without[dir].why)
			}
		}
	})
}

// The commands of one subject do not depend on those of another. Code that several subjects need
// belongs in a shared package below internal/cli.
func TestOnlyTheRootImportsCommands(t *testing.T) {
	commands := regexp.MustCompile(`/internal/cli/\w+cmd"$`)
	assembled := 0
	sources(t, func(dir, file string, _ *token.FileSet, parsed *ast.File) {
		for _, i := range parsed.Imports {
			isRoot := strings.HasSuffix(i.Path.Value, `/rootcmd"`)
			switch {
			case !commands.MatchString(i.Path.Value):
			case dir == "internal/cli/rootcmd":
				assembled++
			case !isRoot || dir != "cmd/elliptics-registry":
				t.Errorf("%s imports %s; move the code that it needs to a shared package", file, i.Path.Value)
			}
		}
	})
	require.NotZero(t, assembled, "this test no longer recognizes the packages of commands")
}

// The storage driver exists for other registries, so the server links neither the driver nor
// Distribution's application. It also avoids gRPC, which would dominate the first build.
func TestServeLinksNoDriver(t *testing.T) {
	longtest.Skip(t)
	list, err := exec.CommandContext(t.Context(), "go", "list", "-deps", module+"internal/server").Output()
	require.NoError(t, err)
	linked := strings.Fields(string(list))
	require.Contains(t, linked, module+"internal/images")
	for _, p := range linked {
		for _, other := range []string{
			module + "driver", module + "internal/admin/fsck",
			"github.com/distribution/distribution/v3/registry/handlers", "github.com/distribution/distribution/v3/registry/storage",
			"google.golang.org/grpc",
		} {
			if p == other || strings.HasPrefix(p, other+"/") {
				t.Errorf("serve links %s", p)
			}
		}
	}
}

func TestProgramLinksNoTestHelpers(t *testing.T) {
	longtest.Skip(t)
	linked := goList(t, "-deps", "./cmd/elliptics-registry")
	require.Contains(t, linked, module+"internal/server")
	for _, p := range linked {
		if strings.HasPrefix(p, module+"internal/testing/") {
			t.Errorf("the program links %s, which is only for tests", p)
		}
	}
}

// Users link the storage driver into their own build of Distribution, so it must not bring along
// the libraries of features that only this registry has.
func TestDriverLinksOnlyStorage(t *testing.T) {
	longtest.Skip(t)
	list, err := exec.CommandContext(t.Context(), "go", "list", "-deps", module+"driver").Output()
	require.NoError(t, err)
	linked := strings.Fields(string(list))
	require.Contains(t, linked, module+"internal/store")
	for _, p := range linked {
		for _, other := range []string{"internal/formats/signature", "internal/s3", "internal/engine", "internal/images", "internal/server"} {
			if p == module+other || strings.HasPrefix(p, module+other+"/") {
				t.Errorf("the driver links %s", p)
			}
		}
	}
}

// The functions that docs/design.md cites exist in the files that it names.
func TestDesignNamesFunctions(t *testing.T) {
	design, err := fs.ReadFile(repository, "docs/design.md")
	require.NoError(t, err)
	steps := regexp.MustCompile("`([a-z/_]+\\.go):([A-Za-z]+)`").FindAllStringSubmatch(string(design), -1)
	require.NotEmpty(t, steps)
	for _, step := range steps {
		source, err := fs.ReadFile(repository, step[1])
		require.NoError(t, err)
		require.Regexp(t, `(?m)^func (\([^)]*\) )?`+step[2]+`[(\[]`, string(source), "%s has no such function", step[0])
	}
}

// Functions such as fsync.SkipInTests turn off a safeguard for the whole process. A program that
// skipped syncs, for example, would lose acknowledged writes in a power failure.
func TestOnlyTestsTurnOffSafeguards(t *testing.T) {
	sources(t, func(_, _ string, set *token.FileSet, parsed *ast.File) {
		ast.Inspect(parsed, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok && strings.HasSuffix(s.Sel.Name, "InTests") {
				t.Errorf("%s: only TestMain may call %s", set.Position(n.Pos()), s.Sel.Name)
			}
			return true
		})
	})
}

// Package images and the packages below it own the records of images. Other packages would depend
// on the layout of those records, and could change them without following the protocol.
func TestOnlyImagesUseTheDatabase(t *testing.T) {
	allowed := 0
	sources(t, func(dir, _ string, set *token.FileSet, parsed *ast.File) {
		for n := range ast.Preorder(parsed) {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				continue
			}
			if s, ok := call.Fun.(*ast.SelectorExpr); !ok || s.Sel.Name != "DB" {
				continue
			}
			if strings.HasPrefix(dir+"/", "internal/images/") {
				allowed++
			} else {
				t.Errorf("%s: only packages below internal/images may call Store.DB; give images.Store a method for this", set.Position(n.Pos()))
			}
		}
	})
	require.NotZero(t, allowed, "this test no longer recognizes the calls")
}

// Windows has no SIGHUP, so each text that names it needs an alternative.
func TestAdviceSuitsWindows(t *testing.T) {
	sources(t, func(_, _ string, set *token.FileSet, parsed *ast.File) {
		ast.Inspect(parsed, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CallExpr:
				function, ok := n.Fun.(*ast.SelectorExpr)
				return !ok || function.Sel.Name != "IfReloadable"
			case *ast.BasicLit:
				if strings.Contains(n.Value, "SIGHUP") {
					t.Errorf("%s: pass this text to problem.IfReloadable", set.Position(n.Pos()))
				}
			}
			return true
		})
	})
}

// Libraries receive a logger as a parameter. Only commands use the global logger.
func TestLoggersAreGiven(t *testing.T) {
	global := []string{"Default", "SetDefault", "Debug", "Info", "Warn", "Error", "Log", "DebugContext", "InfoContext", "WarnContext", "ErrorContext"}
	sources(t, func(dir, file string, set *token.FileSet, parsed *ast.File) {
		if strings.HasPrefix(dir, "internal/cli/") || strings.HasPrefix(dir, "benchmarks/") {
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

// The operations of commands are declared in package ops. Their handlers get a typed request,
// so that the name of a parameter is spelled only in its declaration.
func TestOperationsReadNoRawFields(t *testing.T) {
	raw := []string{"PostForm", "PostFormValue", "Form", "FormValue", "IsSet", "Words", "ParseBody", "ReadBody"}
	declared := regexp.MustCompile(`^"(POST )?/ui/(tokens|accounts|teams?|invitation|commands|mirror|running|exceptions|untagged|dismiss|plan)\b`)
	handlers := 0
	sources(t, func(dir, _ string, set *token.FileSet, parsed *ast.File) {
		if !strings.HasPrefix(dir, "internal/server/") || dir == "internal/server/web/route" {
			return
		}
		usesOps := slices.ContainsFunc(parsed.Imports, func(i *ast.ImportSpec) bool {
			return i.Path.Value == strconv.Quote(module+"internal/admin/ops")
		})
		if usesOps {
			handlers++
		}
		for n := range ast.Preorder(parsed) {
			if s, ok := n.(*ast.SelectorExpr); ok && usesOps && slices.Contains(raw, s.Sel.Name) {
				t.Errorf("%s: add a field to the operation's request instead of using %s", set.Position(n.Pos()), s.Sel.Name)
			}
			if declared.MatchString(pathOfAction(n)) {
				t.Errorf("%s: declare this operation in package ops, and register it with route.Handle", set.Position(n.Pos()))
			}
		}
	})
	require.NotZero(t, handlers, "this test no longer recognizes the handlers")
}

// pathOfAction returns the quoted path if n calls Router.Action or Router.Upload, and otherwise "".
func pathOfAction(n ast.Node) string {
	call, ok := n.(*ast.CallExpr)
	if !ok || len(call.Args) == 0 {
		return ""
	}
	method, isMethod := call.Fun.(*ast.SelectorExpr)
	path, isLiteral := call.Args[0].(*ast.BasicLit)
	if !isMethod || !isLiteral || !slices.Contains([]string{"Action", "Upload"}, method.Sel.Name) {
		return ""
	}
	return path.Value
}
