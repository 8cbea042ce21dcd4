package sbom

import (
	"cmp"
	"slices"
	"strings"
)

// Package is something that an image has in it.
type Package struct {
	Name    string `json:"name"`
	Version string `json:"version,omitempty"`
	Type    string `json:"type,omitempty"` // as in "deb" or "npm"
	License string `json:"license,omitempty"`
}

// onePackage reads a package of SPDX or a component of CycloneDX.
func (r *reader) onePackage() error {
	if r.nesting++; r.nesting > maxNesting {
		return r.SkipValue()
	}
	defer func() { r.nesting-- }()
	var p Package
	var id, group, kind, url, concluded string
	err := r.members(func(name string) error {
		switch name {
		case "name":
			return r.text(&p.Name)
		case "versionInfo", "version":
			return r.text(&p.Version)
		case "licenseConcluded":
			return r.text(&concluded)
		case "licenseDeclared":
			return r.text(&p.License)
		case "licenses":
			return r.licenses(&p.License)
		case "SPDXID":
			return r.text(&id)
		case "group":
			return r.text(&group)
		case "type", "primaryPackagePurpose":
			return r.text(&kind)
		case "purl":
			return r.text(&url)
		case "externalRefs":
			return r.elements(func() error { return r.externalReference(&url) })
		case "components":
			return r.elements(r.onePackage)
		}
		return r.SkipValue()
	})
	if err != nil {
		return err
	}
	// The image itself is listed, and so may be its files.
	if p.Name == "" || strings.HasPrefix(id, "SPDXRef-DocumentRoot") || slices.Contains([]string{"file", "FILE", "container", "CONTAINER"}, kind) {
		return nil
	}
	if r.doc.More = len(r.doc.Packages) >= MaxPackages; r.doc.More {
		return nil
	}
	if group != "" {
		p.Name = group + "/" + p.Name
	}
	if rest, ok := strings.CutPrefix(url, "pkg:"); ok {
		p.Type, _, _ = strings.Cut(rest, "/")
	}
	if known(concluded) != "" {
		p.License = concluded
	}
	p.License = known(p.License)
	r.doc.Packages = append(r.doc.Packages, p)
	return nil
}

// known returns a license, or "" for the ways of SPDX to name none.
func known(license string) string {
	if license == "NOASSERTION" || license == "NONE" {
		return ""
	}
	return license
}

// externalReference reads the package URL of a package, if the reference is one.
func (r *reader) externalReference(url *string) error {
	var kind, locator string
	err := r.members(func(name string) error {
		switch name {
		case "referenceType":
			return r.text(&kind)
		case "referenceLocator":
			return r.text(&locator)
		}
		return r.SkipValue()
	})
	if kind == "purl" && *url == "" {
		*url = locator
	}
	return err
}

// licenses reads the licenses of a component, joined by commas.
func (r *reader) licenses(all *string) error {
	var list []string
	one := func() error {
		var license string
		name := func(name string) error {
			if name == "id" || name == "name" {
				return r.text(&license)
			}
			return r.SkipValue()
		}
		err := r.members(func(kind string) error {
			switch kind {
			case "expression":
				return r.text(&license)
			case "license":
				return r.members(name)
			}
			return r.SkipValue()
		})
		if license != "" && len(list) < 10 {
			list = append(list, license)
		}
		return err
	}
	err := r.elements(one)
	if *all == "" {
		*all = strings.Join(list, ", ")
	}
	return err
}

// finish sorts the packages by name, each once.
func (d *Document) finish() {
	slices.SortFunc(d.Packages, func(a, b Package) int {
		return cmp.Or(strings.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name)), strings.Compare(a.Name, b.Name),
			strings.Compare(a.Version, b.Version), strings.Compare(a.Type, b.Type), strings.Compare(a.License, b.License))
	})
	d.Packages = slices.CompactFunc(d.Packages, func(a, b Package) bool {
		return a.Name == b.Name && a.Version == b.Version && a.Type == b.Type
	})
	if d.Source == "" {
		d.Source = d.source
	}
	if d.Commit == "" {
		d.Commit = cmp.Or(d.commit, d.dependency)
	}
}
