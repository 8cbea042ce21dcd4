//go:build full

package repotest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// errorName matches the usual names of errors, such as err, rerr, lastErr, and r.err.
var errorName = regexp.MustCompile(`(^|\.)[a-z]?err$|Err$`)

// joinedErrorChecks returns the checks "err != nil" that share a branch with another condition,
// although that branch mentions the error. In such a branch, "return err" can also mean success.
func joinedErrorChecks(root ast.Node) (found []ast.Expr) {
	for n := range ast.Preorder(root) {
		var conditions []ast.Expr
		var branch ast.Node
		switch n := n.(type) {
		case *ast.IfStmt:
			conditions = alternatives(n.Cond)
			branch = n.Body
		case *ast.CaseClause:
			conditions = alternatives(n.List...)
			branch = &ast.BlockStmt{List: n.Body}
		}
		for _, condition := range conditions {
			name, isCheck := strings.CutSuffix(types.ExprString(condition), " != nil")
			if isCheck && errorName.MatchString(name) && mentions(branch, name) {
				found = append(found, condition)
			}
		}
	}
	return found
}

// alternatives returns the operands of each || in the conditions. Several conditions, as in the
// list of a case, are alternatives themselves.
func alternatives(conditions ...ast.Expr) (found []ast.Expr) {
	if len(conditions) > 1 {
		found = slices.Clone(conditions)
	}
	for _, condition := range conditions {
		for n := range ast.Preorder(condition) {
			if or, ok := n.(*ast.BinaryExpr); ok && or.Op == token.LOR {
				found = append(found, ast.Unparen(or.X), ast.Unparen(or.Y))
			}
		}
	}
	return found
}

func mentions(root ast.Node, name string) bool {
	for n := range ast.Preorder(root) {
		if e, ok := n.(ast.Expr); ok && types.ExprString(e) == name {
			return true
		}
	}
	return false
}

func TestJoinedErrorChecksAreFound(t *testing.T) {
	for source, want := range map[string]int{
		"if err != nil || done { return err }":                   1,
		"if a || b || r.err != nil { log(r.err) }":               1,
		"if (lastErr != nil || done) && ok { return lastErr }":   1,
		"switch { case err != nil || done: return err }":         1,
		"switch { case err != nil, done: return err }":           1,
		"if err != nil || n < 0 { return errInvalid }":           0,
		"if owner != nil || done { return owner }":               0,
		"if err != nil { return err } else if done { return 0 }": 0,
	} {
		function, err := parser.ParseExpr("func() { " + source + " }")
		require.NoError(t, err)
		require.Len(t, joinedErrorChecks(function), want, source)
	}
}

func TestErrorsAreCheckedAlone(t *testing.T) {
	set := token.NewFileSet()
	eachGoFile(t, set, func(path string, file *ast.File) {
		if strings.HasSuffix(path, "_test.go") {
			return
		}
		for _, check := range joinedErrorChecks(file) {
			t.Errorf("%s: check %q alone, and give the other condition its own branch", set.Position(check.Pos()), types.ExprString(check))
		}
	})
}
