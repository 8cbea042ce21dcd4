package server

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/stabletest"
)

// internal/server/api checks the paths of the registry API.
func TestPathsAreStable(t *testing.T) {
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	files = append(files, "observe/paths.go")
	path := regexp.MustCompile(`^/([a-z]+(/[a-z]+)*/?)?$`)
	var lines []string
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		ast.Inspect(file, func(n ast.Node) bool {
			if l, ok := n.(*ast.BasicLit); ok && l.Kind == token.STRING {
				if s, err := strconv.Unquote(l.Value); err == nil && path.MatchString(s) {
					lines = append(lines, s)
				}
			}
			return true
		})
	}
	require.Contains(t, lines, observe.PathReady)
	for _, f := range stabletest.Fields(reflect.TypeFor[ready.Condition]()) {
		lines = append(lines, observe.PathReady+" "+f)
	}
	stabletest.Check(t, "paths", lines)
}
