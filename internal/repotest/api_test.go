package repotest

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/build"
	"go/doc"
	"go/format"
	"go/token"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
)

// public lists the packages that other modules may import.
var public = []string{"driver", "elliptics", "elliptics/ellipticstest", "elliptics/node", "elliptics/wire", "v1"}

// The exported API of the public packages is recorded in testdata/api, so that every change to it
// is deliberate.
func TestPublicAPI(t *testing.T) {
	for _, dir := range public {
		t.Run(dir, func(t *testing.T) {
			set, files := parsePublic(t, dir)
			golden := filepath.Join(root, "testdata", "api", strings.ReplaceAll(dir, "/", "-")+".txt")
			goldentest.Check(t, golden, string(exported(t, set, dir, files)))
		})
	}
}

// Other modules cannot import internal packages, so no internal type may appear in the public API.
func TestPublicAPIHasNoInternalTypes(t *testing.T) {
	for _, dir := range public {
		set, files := parsePublic(t, dir)
		for _, f := range files {
			internal := make(map[string]string) // internal packages, by their import name in f
			for _, i := range f.Imports {
				path, err := strconv.Unquote(i.Path.Value)
				require.NoError(t, err)
				if strings.HasPrefix(path, module) && strings.Contains(path, "/internal/") {
					name := path[strings.LastIndex(path, "/")+1:]
					if i.Name != nil {
						name = i.Name.Name
					}
					internal[name] = path
				}
			}
			for _, d := range f.Decls {
				for _, n := range signatures(d) {
					ast.Inspect(n, func(n ast.Node) bool {
						if s, ok := n.(*ast.SelectorExpr); ok {
							if x, ok := s.X.(*ast.Ident); ok && internal[x.Name] != "" {
								t.Errorf("%s: %s.%s is internal, but an exported declaration uses it", set.Position(n.Pos()), x.Name, s.Sel.Name)
							}
						}
						return true
					})
				}
			}
		}
	}
}

// signatures returns the types that a declaration exports.
func signatures(d ast.Decl) (types []ast.Node) {
	switch d := d.(type) {
	case *ast.FuncDecl:
		if d.Name.IsExported() && (d.Recv == nil || ast.IsExported(receiver(d))) {
			types = append(types, d.Type)
		}
	case *ast.GenDecl:
		for _, spec := range d.Specs {
			switch spec := spec.(type) {
			case *ast.TypeSpec:
				if !spec.Name.IsExported() {
					continue
				}
				if s, ok := spec.Type.(*ast.StructType); ok {
					for _, f := range s.Fields.List {
						if len(f.Names) == 0 || slices.ContainsFunc(f.Names, (*ast.Ident).IsExported) {
							types = append(types, f.Type)
						}
					}
					continue
				}
				types = append(types, spec.Type)
			case *ast.ValueSpec:
				if spec.Type != nil && slices.ContainsFunc(spec.Names, (*ast.Ident).IsExported) {
					types = append(types, spec.Type)
				}
			}
		}
	}
	return types
}

// receiver returns the name of a method's receiver type.
func receiver(d *ast.FuncDecl) string {
	t := d.Recv.List[0].Type
	for {
		switch x := t.(type) {
		case *ast.StarExpr:
			t = x.X
		case *ast.IndexExpr:
			t = x.X
		case *ast.Ident:
			return x.Name
		default:
			return ""
		}
	}
}

// parsePublic parses the files of a package that are built on Linux.
func parsePublic(t *testing.T, dir string) (*token.FileSet, []*ast.File) {
	t.Helper()
	ctx := build.Default
	ctx.GOOS, ctx.GOARCH, ctx.CgoEnabled = "linux", "amd64", false
	p, err := ctx.ImportDir(filepath.Join(root, dir), 0)
	require.NoError(t, err)
	set := token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		f, err := parseFile(set, dir+"/"+name)
		require.NoError(t, err)
		files = append(files, f)
	}
	require.NotEmpty(t, files)
	return set, files
}

// exported returns a package's exported declarations, sorted by name, without comments and bodies.
func exported(t *testing.T, set *token.FileSet, dir string, files []*ast.File) []byte {
	t.Helper()
	p, err := doc.NewFromFiles(set, files, module+dir)
	require.NoError(t, err)
	var b bytes.Buffer
	fmt.Fprintf(&b, "package %s // import %q\n", p.Name, module+dir)
	write := func(d ast.Decl) {
		switch d := d.(type) {
		case *ast.FuncDecl:
			d.Body = nil
		case *ast.GenDecl:
			if len(d.Specs) == 0 {
				return
			}
		}
		b.WriteByte('\n')
		require.NoError(t, format.Node(&b, set, d))
		b.WriteByte('\n')
	}
	values := func(list []*doc.Value) {
		for _, v := range list {
			write(v.Decl)
		}
	}
	funcs := func(list []*doc.Func) {
		for _, f := range list {
			write(f.Decl)
		}
	}
	values(p.Consts)
	values(p.Vars)
	funcs(p.Funcs)
	for _, typ := range p.Types {
		write(typ.Decl)
		values(typ.Consts)
		values(typ.Vars)
		funcs(typ.Funcs)
		funcs(typ.Methods)
	}
	return b.Bytes()
}
