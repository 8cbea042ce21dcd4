//go:build full

package repotest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// bareConjunctions returns the operands of || that use && without parentheses.
func bareConjunctions(root ast.Node) (found []ast.Expr) {
	for n := range ast.Preorder(root) {
		or, ok := n.(*ast.BinaryExpr)
		if !ok || or.Op != token.LOR {
			continue
		}
		for _, operand := range []ast.Expr{or.X, or.Y} {
			if and, ok := operand.(*ast.BinaryExpr); ok && and.Op == token.LAND {
				found = append(found, and)
			}
		}
	}
	return found
}

func TestBareConjunctionsAreFound(t *testing.T) {
	for source, want := range map[string]int{"a || b && c": 1, "f(a && b || c && d)": 2, "a || (b && c)": 0, "(a || b) && c": 0} {
		condition, err := parser.ParseExpr(source)
		require.NoError(t, err)
		require.Len(t, bareConjunctions(condition), want, source)
	}
}

// The conditions in testdata/mixed-conditions.txt are older than this rule. Never add to that file.
func TestConditionsDoNotRelyOnPrecedence(t *testing.T) {
	text, err := fs.ReadFile(repository, "testdata/mixed-conditions.txt")
	require.NoError(t, err)
	tolerated := strings.Split(string(text), "\n")
	set := token.NewFileSet()
	eachGoFile(t, set, func(path string, file *ast.File) {
		for _, and := range bareConjunctions(file) {
			source := types.ExprString(and)
			if !slices.Contains(tolerated, filepath.ToSlash(filepath.Dir(path))+": "+source) {
				t.Errorf("%s: name this part of the condition, or put it in parentheses: %s", set.Position(and.Pos()), source)
			}
		}
	})
}

func eachGoFile(t *testing.T, set *token.FileSet, visit func(path string, file *ast.File)) {
	require.NoError(t, fs.WalkDir(repository, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == ".git" || d.Name() == "node_modules"):
			return filepath.SkipDir
		case d.IsDir() || filepath.Ext(path) != ".go":
			return nil
		}
		file, err := parseFile(set, path)
		if err != nil {
			return err
		}
		visit(path, file)
		return nil
	}))
}
