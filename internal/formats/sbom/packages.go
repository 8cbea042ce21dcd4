package sbom

import (
	"cmp"
	"slices"
	"strings"
)

// Package describes a software package.
type Package struct {
	Name    string `json:"name"`
	Version string `json:"version,omitempty"`
	Type    string `json:"type,omitempty"` // the type of its package URL, such as deb
	License string `json:"license,omitempty"`
	// SourcePackage and SourceVersion name the source package of a distribution's binary package,
	// such as xz-utils for liblzma5. They are "" if the SBOM does not give them.
	SourcePackage string `json:"-"`
	SourceVersion string `json:"-"`
}

const (
	// maxDepth bounds the nesting of components within components.
	maxDepth = 64
	// maxLicenses limits the number of licenses of one package. Further licenses are replaced by an
	// ellipsis.
	maxLicenses = 20
)

// entry is a package as it was read from an SBOM in any format.
type entry struct {
	id, group, name, version, purpose, purl string
	declaredLicense, concludedLicense       string
	sourceInfo, sourceName                  string
	sourceVersion, sourceRelease            string
}

// add appends an entry to the packages, unless it describes a file or the image itself. It reports
// whether the entry was appended.
func (b *builder) add(e *entry) bool {
	switch {
	case strings.HasPrefix(e.id, "SPDXRef-DocumentRoot"), strings.EqualFold(e.purpose, "file"), strings.EqualFold(e.purpose, "container"):
		return false
	case e.name == "" && e.purl == "":
		b.incomplete("some entries have no name")
		return false
	case len(b.doc.Packages) >= MaxPackages:
		b.incomplete("only the first %d packages were read", MaxPackages)
		return false
	}
	p := Package{Name: cmp.Or(e.name, e.purl), Version: e.version, License: cmp.Or(asserted(e.concludedLicense), asserted(e.declaredLicense))}
	if e.group != "" {
		p.Name = e.group + "/" + p.Name
	}
	if rest, ok := strings.CutPrefix(e.purl, "pkg:"); ok {
		p.Type, _, _ = strings.Cut(rest, "/")
	}
	p.SourcePackage, p.SourceVersion = e.sourcePackage()
	b.doc.Packages = append(b.doc.Packages, p)
	return true
}

// asserted returns the license unchanged, or "" if the license is one of SPDX's placeholders for an
// unknown or missing value.
func asserted(license string) string {
	if license == "NOASSERTION" || license == "NONE" {
		return ""
	}
	return license
}

// nested reads the JSON object of a package, and calls member for each of its members. Packages can
// contain other packages, so it skips an object that is nested more than maxDepth levels deep.
func (d *decoder) nested(member func(name string) error) error {
	if d.depth >= maxDepth {
		d.incomplete("packages that are nested more than %d levels deep were not read", maxDepth)
		return d.SkipValue()
	}
	d.depth++
	defer func() { d.depth-- }()
	return d.members(member)
}

// onePackage reads an SPDX 2 package, a CycloneDX component, or a Syft artifact. It accepts the
// JSON members of all three formats at once, because a document may declare its format only after
// the package list. The formats have no conflicting member names.
func (d *decoder) onePackage() error {
	if d.PeekKind() == 'n' { // The list of packages itself may be null, which Go writes for a nil slice.
		return d.SkipValue()
	}
	var e entry
	err := d.nested(func(name string) error {
		switch name {
		case "name":
			return d.text(&e.name)
		case "versionInfo", "version":
			return d.text(&e.version)
		case "licenseConcluded":
			return d.text(&e.concludedLicense)
		case "licenseDeclared":
			return d.text(&e.declaredLicense)
		case "licenses":
			return d.licenses(&e.declaredLicense)
		case "SPDXID":
			return d.text(&e.id)
		case "group":
			return d.text(&e.group)
		case "type", "primaryPackagePurpose":
			return d.text(&e.purpose)
		case "purl":
			return d.text(&e.purl)
		case "externalRefs":
			return d.packageURL(&e.purl, "referenceType", "purl", "referenceLocator")
		case "sourceInfo":
			return d.text(&e.sourceInfo)
		case "properties":
			return d.properties(&e)
		case "components":
			return d.each(d.onePackage)
		}
		return d.SkipValue()
	})
	d.add(&e)
	return err
}

// packageURL reads a list of external references, and stores the first package URL (purl) among
// them in *purl, unless *purl is already set. The other arguments describe how the SBOM format
// spells such a reference:
//
//	{typeKey: purlType, valueKey: "pkg:npm/left-pad@1.3.0"}
func (d *decoder) packageURL(purl *string, typeKey, purlType, valueKey string) error {
	return d.each(func() error {
		var kind, value string
		err := d.fields(map[string]*string{typeKey: &kind, valueKey: &value})
		if kind == purlType && *purl == "" {
			*purl = value
		}
		return err
	})
}

// licenses reads the licenses of a CycloneDX component or a Syft artifact, and joins them with
// commas.
func (d *decoder) licenses(joined *string) error {
	var list []string
	err := d.each(func() (err error) {
		var license string
		if d.PeekKind() == '"' {
			err = d.text(&license)
		} else {
			err = d.members(func(name string) error {
				switch name {
				case "expression", "value":
					return d.text(&license)
				case "license":
					return d.fields(map[string]*string{"id": &license, "name": &license})
				}
				return d.SkipValue()
			})
		}
		switch {
		case license == "", len(list) > maxLicenses:
		case len(list) == maxLicenses:
			list = append(list, "…")
		default:
			list = append(list, license)
		}
		return err
	})
	*joined = cmp.Or(*joined, clip(strings.Join(list, ", ")))
	return err
}

// finish returns the collected document.
func (b *builder) finish() *Document {
	doc := b.doc
	b.graph.resolveLicenses(doc.Packages)
	if doc.Format == "" {
		// The document is not an SBOM. Discard what was read as packages, because other JSON files
		// have members named "packages" too.
		doc.Packages, doc.Incomplete = nil, ""
	}
	slices.SortFunc(doc.Packages, func(a, b Package) int {
		return cmp.Or(strings.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name)), strings.Compare(a.Name, b.Name),
			strings.Compare(a.Version, b.Version), strings.Compare(a.Type, b.Type),
			strings.Compare(b.License, a.License)) // Among duplicates, prefer one that has a license.
	})
	doc.Packages = slices.CompactFunc(doc.Packages, func(a, b Package) bool {
		return a.Name == b.Name && a.Version == b.Version && a.Type == b.Type
	})
	doc.Provenance = Provenance{Source: cmp.Or(doc.Source, doc.source), Commit: cmp.Or(doc.Commit, doc.commit, doc.dependency), Builder: doc.Builder}
	return &doc
}
