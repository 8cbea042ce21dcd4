package sbom

import (
	"cmp"
	"strings"
)

// maxLicenseLinks limits the total number of license expressions and license relationships that are
// read from an SPDX 3 graph.
const maxLicenseLinks = 4 * MaxPackages

// spdxGraph holds the parts of an SPDX 3 graph that connect packages to licenses. Packages,
// licenses, and their relationships are separate elements of the graph, and may come in any order.
type spdxGraph struct {
	packages map[string]int // from element ID to index in Document.Packages
	licenses map[string]string
	links    []licenseLink
}

type licenseLink struct {
	from, to  string
	concluded bool
}

// spdxContext reads the JSON-LD context. If it is the context of SPDX 3, spdxContext stores the
// name and version of that format in *format.
func (d *decoder) spdxContext(format *string) error {
	return d.each(func() error {
		var context string
		err := d.text(&context)
		if _, rest, ok := strings.Cut(context, "spdx.org/rdf/"); ok && strings.HasPrefix(rest, "3") {
			version, _, _ := strings.Cut(rest, "/")
			*format = spdxFormat(version)
		}
		return err
	})
}

// spdxElement reads an element of an SPDX 3 graph.
func (d *decoder) spdxElement() error {
	if d.PeekKind() != '{' { // The value is only the ID of an element that is defined elsewhere.
		return d.SkipValue()
	}
	var e entry
	var kind, expression, relationship string
	var link licenseLink
	err := d.nested(func(name string) error {
		switch name {
		case "type", "@type":
			return d.text(&kind)
		case "spdxId", "@id":
			return d.text(&e.id)
		case "name":
			return d.text(&e.name)
		case "software_packageVersion":
			return d.text(&e.version)
		case "software_primaryPurpose":
			return d.text(&e.purpose)
		case "software_packageUrl":
			return d.text(&e.purl)
		case "externalIdentifier":
			return d.packageURL(&e.purl, "externalIdentifierType", "packageUrl", "identifier")
		case "simplelicensing_licenseExpression":
			return d.text(&expression)
		case "relationshipType":
			return d.text(&relationship)
		case "from":
			return d.text(&link.from)
		case "to":
			return d.each(func() error { return d.text(&link.to) })
		case "element", "rootElement":
			return d.each(d.spdxElement)
		}
		return d.SkipValue()
	})
	g := &d.graph
	if g.packages == nil {
		g.packages, g.licenses = make(map[string]int), make(map[string]string)
	}
	link.concluded = relationship == "hasConcludedLicense"
	isLink := link.concluded || relationship == "hasDeclaredLicense"
	switch {
	case strings.HasSuffix(kind, "Package"): // software_Package and its subclasses
		if d.add(&e) {
			g.packages[e.id] = len(d.doc.Packages) - 1
		}
	case !isLink && expression == "":
	case len(g.links)+len(g.licenses) >= maxLicenseLinks:
		d.incomplete("only the first %d license entries were read", maxLicenseLinks)
	case isLink:
		g.links = append(g.links, link)
	default:
		g.licenses[e.id] = expression
	}
	return err
}

// resolveLicenses sets the licenses of the packages. A concluded license takes precedence over a
// declared license.
func (g *spdxGraph) resolveLicenses(packages []Package) {
	for _, link := range g.links {
		var listed string
		if _, id, ok := strings.Cut(link.to, "://spdx.org/licenses/"); ok {
			listed = id
		}
		license := asserted(cmp.Or(g.licenses[link.to], listed))
		if i, ok := g.packages[link.from]; ok && license != "" && (link.concluded || packages[i].License == "") {
			packages[i].License = license
		}
	}
}
