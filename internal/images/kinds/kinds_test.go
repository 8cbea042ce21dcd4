package kinds

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// This test finds the names in the source code, so it also covers features that no test combines
// with the backup. TestRestoredRegistryIsTheSame in the main package checks a running registry.
func TestTableHasEveryDeclaredKey(t *testing.T) {
	declaresKey, keyPrefix := regexp.MustCompile(`(Key|List|Record)$`), regexp.MustCompile(`^"([a-z][a-z-]*:[a-z-]*)"$`)
	found := 0
	check := func(file string, name *ast.Ident, definition ast.Node) {
		if !declaresKey.MatchString(name.Name) {
			return
		}
		for n := range ast.Preorder(definition) {
			if literal, ok := n.(*ast.BasicLit); ok && keyPrefix.MatchString(literal.Value) {
				found++
				if strings.HasSuffix(name.Name, "List") && schema.Of(strings.Trim(literal.Value, `"`)) == schema.Undeclared {
					t.Errorf("%s: add %s of %s to internal/store/schema/table.go", file, literal.Value, name)
				}
				if Of(strings.Trim(literal.Value, `"`)) == nil {
					t.Errorf("%s: add %s of %s to internal/images/kinds/table.go; the package comment explains how", file, literal.Value, name)
				}
			}
		}
	}
	for _, dir := range []string{"../../images", "../../supplychain", "../../replication", "../../bucket", "../../server", "../../admin"} {
		require.NoError(t, filepath.WalkDir(dir, func(file string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
				return err
			}
			parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
			require.NoError(t, err)
			for n := range ast.Preorder(parsed) {
				switch n := n.(type) {
				case *ast.FuncDecl:
					check(file, n.Name, n)
				case *ast.ValueSpec:
					check(file, n.Names[0], n)
				}
			}
			return nil
		}))
	}
	require.Greater(t, found, 30)
}

func TestTableIsConsistent(t *testing.T) {
	for _, k := range table {
		for _, key := range k.Keys {
			require.Same(t, k, Of(key), "%s is in two kinds", key)
		}
		require.NotZero(t, k.Treatment, k.Keys)
		require.Equal(t, k.Treatment == AsFacts, k.Name != "" && (k.Save != nil) != (k.PerRepository != nil) && k.Load != nil, k.Keys)
	}
	require.Len(t, slices.Compact(slices.Sorted(slices.Values(Names()))), len(Facts()))
}

// Otherwise, any writer of the bucket could add a token to a restore without --tokens.
func TestLinesCannotWriteOtherKinds(t *testing.T) {
	to := Target{Loader: imagestest.NewStore(t, kvtest.NewMem(1), db.Options{}).NewLoader()}
	forged := &statefile.Line{Record: &statefile.Record{Name: "token:1"}, Entry: &statefile.Entry{List: "tokens:"}}
	for _, k := range Facts() {
		require.ErrorIs(t, k.Load(t.Context(), k, to, forged), ErrInvalid, k.Name)
	}
}

func TestHugeReportFitsIntoALine(t *testing.T) {
	escaped := strings.Repeat("<", 500)
	saved := &scans.Saved{Findings: slices.Repeat([]scan.Finding{{ID: "CVE-1", Severity: scan.High, Package: escaped, Version: escaped, Fix: escaped}}, 5000)}
	limitFindings(saved)
	line, err := statefile.Line{Scan: saved}.Encode()
	require.NoError(t, err)
	require.Less(t, len(line), 32<<20)
	require.NotEmpty(t, saved.Findings)
}
