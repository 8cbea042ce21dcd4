package sbom

import (
	"net/url"
	"regexp"
	"strings"
)

// sourceRPM matches the file name of a source RPM, NAME-VERSION-RELEASE.src.rpm.
var sourceRPM = regexp.MustCompile(`^(.+)-([^-]+-[^-]+)\.(?:no)?src\.rpm$`)

// sourcePackage returns the package from which a distribution has built the entry. Either result is
// "" if the SBOM does not give it.
func (e *entry) sourcePackage() (name, version string) {
	// Syft and Grype write the qualifier "upstream" into the package URL.
	_, qualifiers, _ := strings.Cut(e.purl, "?")
	qualifiers, _, _ = strings.Cut(qualifiers, "#")
	for qualifier := range strings.SplitSeq(qualifiers, "&") {
		escaped, isUpstream := strings.CutPrefix(qualifier, "upstream=")
		upstream, err := url.PathUnescape(escaped)
		if !isUpstream || err != nil {
			continue
		}
		if m := sourceRPM.FindStringSubmatch(upstream); m != nil {
			return m[1], m[2]
		}
		name, version, _ = strings.Cut(upstream, "@")
		return name, version
	}
	// Trivy writes a sentence in SPDX, and properties in CycloneDX.
	if source, ok := strings.CutPrefix(e.sourceInfo, "built package from: "); ok {
		name, version, _ = strings.Cut(source, " ")
		return name, version
	}
	if e.sourceVersion != "" && e.sourceRelease != "" {
		return e.sourceName, e.sourceVersion + "-" + e.sourceRelease
	}
	return e.sourceName, e.sourceVersion
}

// properties reads the properties of a CycloneDX component.
func (d *decoder) properties(e *entry) error {
	return d.each(func() error {
		var name, value string
		err := d.fields(map[string]*string{"name": &name, "value": &value})
		switch name {
		case "aquasecurity:trivy:SrcName":
			e.sourceName = value
		case "aquasecurity:trivy:SrcVersion":
			e.sourceVersion = value
		case "aquasecurity:trivy:SrcRelease":
			e.sourceRelease = value
		}
		return err
	})
}
