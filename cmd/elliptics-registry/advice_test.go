package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// eachMessage calls f for each string in the program's source code. Concatenated strings count as
// one.
func eachMessage(t *testing.T, f func(position, text string)) {
	t.Helper()
	files := token.NewFileSet()
	for _, dir := range []string{"cmd", "internal", "elliptics", "driver"} {
		require.NoError(t, filepath.WalkDir(filepath.Join("../..", dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			ast.Inspect(file, func(n ast.Node) bool {
				text, constant := stringOf(n)
				if constant {
					f(files.Position(n.Pos()).String(), text)
				}
				return !constant
			})
			return nil
		}))
	}
}

func stringOf(n ast.Node) (text string, constant bool) {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(n.Value)
		return text, err == nil
	case *ast.BinaryExpr:
		left, leftConstant := stringOf(n.X)
		right, rightConstant := stringOf(n.Y)
		return left + right, leftConstant && rightConstant
	}
	return "", false
}

// runbooks are the pages that operators follow when something has failed.
var runbooks = []string{
	"guide/06-back-up-and-watch.md", "recipes/cluster-changes.md", "guide/09-cluster.md",
	"runbooks/lost-quorum.md", "runbooks/lost-disk.md", "runbooks/failures.md", "runbooks/two-registries.md",
}

// eachAdvice calls f for each command that a message or a runbook names.
func eachAdvice(t *testing.T, f func(position string, a clitest.Advice)) {
	t.Helper()
	root := rootcmd.New()
	root.InitDefaultHelpCmd()
	visit := func(position, text string) {
		for _, a := range clitest.AdviceIn(root, text) {
			f(position, a)
		}
	}
	eachMessage(t, visit)
	for _, page := range runbooks {
		for i, line := range strings.Split(filetest.Read(t, filepath.Join("../../docs", page)), "\n") {
			visit(fmt.Sprintf("docs/%s:%d", page, i+1), strings.Replace(line, "$ elliptics-registry ", "run elliptics-registry ", 1))
		}
	}
}

// Every command and flag that a message or a runbook names exists. With -v, the test lists them.
func TestAdvisedCommandsExist(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	n := 0
	eachAdvice(t, func(position string, a clitest.Advice) {
		n++
		if a.Err != nil {
			t.Errorf("%s: %v", position, a.Err)
		} else if testing.Verbose() {
			t.Logf("%s: %s", position, a)
		}
	})
	require.Greater(t, n, 150, "advice was found")
}

func TestWrongAdviceIsFound(t *testing.T) {
	t.Parallel()
	for text, wrong := range map[string]bool{
		`run "cluster rejoin --export DIRECTORY" to add it again`: false,
		"Run fsck --digests --repair, then push the image":        false,
		"run fsck --digest":                           true,
		"run cluster repair on that machine":          true,
		`run "gc --now"`:                              true,
		"see elliptics-registry state":                true,
		"delete images, then `garbage-collect --all`": true,
		`use "cluster rejoin --export DIR --force"`:   true,
	} {
		list := clitest.AdviceIn(rootcmd.New(), text)
		require.Len(t, list, 1, text)
		require.Equal(t, wrong, list[0].Err != nil, text)
	}
}
