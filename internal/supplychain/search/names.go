package search

import (
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// nameSeparators normalizes the separators in all package names. A Maven package is named
// group:artifact by Trivy, but group/artifact when it is read from a CycloneDX document. Cargo
// and Python treat underscores as hyphens.
var nameSeparators = strings.NewReplacer(":", "/", "_", "-")

// matchesPackage reports whether any query matches a package, or the source package from which it
// was built. The names in the queries must have passed through nameSeparators.
func matchesPackage(queries []packageQuery, p scan.Package) bool {
	name := nameSeparators.Replace(strings.ToLower(p.Name))
	source := nameSeparators.Replace(strings.ToLower(p.SourcePackage))
	return slices.ContainsFunc(queries, func(q packageQuery) bool {
		if source != "" && contains(source, q.name) {
			// Try both versions, because SBOMs often omit the epoch from the source's version.
			return q.versions.includes(p.Version) || p.SourceVersion != "" && q.versions.includes(p.SourceVersion)
		}
		return q.matchesName(name, p.Type) && q.versions.includes(p.Version)
	})
}

// matchesName compares names by the rules of the package's ecosystem, which kind identifies. kind
// is the type of the package's URL, or "" if that is unknown.
func (q *packageQuery) matchesName(name, kind string) bool {
	switch {
	case contains(name, q.name), name == q.artifact:
		return true
	case kind == "pypi", q.isPython:
		return contains(pythonName(name), pythonName(q.name))
	case kind == "golang" && name == "stdlib":
		root, _, _ := strings.Cut(q.name, "/")
		return slices.Contains(goStandardRoots, root)
	case kind == "golang":
		// Go's advisories name packages, but a binary records only the modules that contain them.
		return strings.HasPrefix(q.name, name+"/")
	}
	return false
}

// goStandardRoots are the first path elements of the packages in Go's standard library and
// toolchain, which scanners record as the module stdlib.
var goStandardRoots = strings.Fields(`archive bufio bytes cmd cmp compress container context crypto database debug
	embed encoding errors expvar flag fmt go hash html image index internal io iter log maps math mime net os path
	plugin reflect regexp runtime slices sort stdlib strconv strings structs sync syscall testing text time
	toolchain unicode unique unsafe weak`)

// pythonName normalizes a name like PEP 503, in which any run of separators is equal to a hyphen.
func pythonName(name string) string {
	return strings.Join(strings.FieldsFunc(name, func(c rune) bool { return c == '-' || c == '.' }), "-")
}
