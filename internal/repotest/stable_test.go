package repotest

import (
	"go/ast"
	"go/token"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/stabletest"
)

// Variables that override a configuration key are derived from the keys.
func TestVariablesAreStable(t *testing.T) {
	variable := regexp.MustCompile(`^[A-Z][A-Z0-9]*(_[A-Z0-9]+)*$`)
	text := func(e ast.Expr) string {
		if l, ok := e.(*ast.BasicLit); ok && l.Kind == token.STRING {
			s, _ := strconv.Unquote(l.Value)
			return s
		}
		return ""
	}
	constants := make(map[string]string) // by package and name
	sources(t, func(dir, _ string, _ *token.FileSet, parsed *ast.File) {
		ast.Inspect(parsed, func(n ast.Node) bool {
			if v, ok := n.(*ast.ValueSpec); ok && len(v.Values) == len(v.Names) {
				for i, name := range v.Names {
					constants[dir+"."+name.Name] = text(v.Values[i])
				}
			}
			return true
		})
	})
	lines := []string{"GOMAXPROCS"} // read by the Go runtime
	sources(t, func(dir, _ string, _ *token.FileSet, parsed *ast.File) {
		if strings.HasPrefix(dir, "benchmarks/") || strings.HasSuffix(dir, "test") {
			return
		}
		ast.Inspect(parsed, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok || len(call.Args) == 0 || !readsVariable(call.Fun) {
				return true
			}
			name := text(call.Args[0])
			if c, ok := call.Args[0].(*ast.Ident); ok {
				name = constants[dir+"."+c.Name]
			}
			if variable.MatchString(name) {
				lines = append(lines, name)
			}
			return true
		})
	})
	stabletest.Check(t, "environment", lines)
}

// readsVariable reports whether a function's name marks it as reading an environment variable:
// os.Getenv, os.LookupEnv, or a replaceable equivalent.
func readsVariable(function ast.Expr) bool {
	name := ""
	switch f := function.(type) {
	case *ast.SelectorExpr:
		name = f.Sel.Name
	case *ast.Ident:
		name = f.Name
	}
	return strings.HasSuffix(strings.ToLower(name), "env")
}
