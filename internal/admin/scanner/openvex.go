package scanner

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/package-url/packageurl-go"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// openVEX is the part of an OpenVEX document that decides which findings are suppressed.
type openVEX struct {
	Context    string      `json:"@context"`
	Timestamp  time.Time   `json:"timestamp"`
	Statements []statement `json:"statements"`
}

type statement struct {
	Vulnerability vulnerability `json:"vulnerability"`
	Products      []product     `json:"products"`
	Subcomponents []product     `json:"subcomponents,omitempty"` // only in OpenVEX 0.0.1
	Status        string        `json:"status"`
	Timestamp     time.Time     `json:"timestamp"`
	LastUpdated   time.Time     `json:"last_updated,omitzero"`
}

type vulnerability struct {
	ID      string   `json:"@id,omitempty"`
	Name    string   `json:"name"`
	Aliases []string `json:"aliases,omitempty"`
}

func (v *vulnerability) names() []string {
	return slices.DeleteFunc(append([]string{v.ID, v.Name}, v.Aliases...), func(name string) bool { return name == "" })
}

type product struct {
	ID            string            `json:"@id,omitempty"`
	Identifiers   map[string]string `json:"identifiers,omitempty"`
	Subcomponents []product         `json:"subcomponents,omitempty"`
}

// UnmarshalJSON also accepts the plain name of OpenVEX 0.0.1.
func (v *vulnerability) UnmarshalJSON(text []byte) error {
	if text[0] == '"' {
		return json.Unmarshal(text, &v.Name)
	}
	type object vulnerability
	return json.Unmarshal(text, (*object)(v))
}

// UnmarshalJSON also accepts the plain package URL of OpenVEX 0.0.1.
func (p *product) UnmarshalJSON(text []byte) error {
	if text[0] == '"' {
		return json.Unmarshal(text, &p.ID)
	}
	type object product
	return json.Unmarshal(text, (*object)(p))
}

// parseOpenVEX returns the statements of a document, each with a timestamp.
func parseOpenVEX(content []byte) ([]statement, error) {
	var document openVEX
	if err := json.Unmarshal(content, &document); err != nil {
		return nil, err
	}
	for i := range document.Statements {
		s := &document.Statements[i]
		if s.Timestamp.IsZero() {
			s.Timestamp = document.Timestamp
		}
		// An edit may have changed only the wording, so it never renews a suppression.
		if !suppresses(s.Status) && s.LastUpdated.After(s.Timestamp) {
			s.Timestamp = s.LastUpdated
		}
		for j, p := range s.Products {
			if len(p.Subcomponents) == 0 {
				s.Products[j].Subcomponents = s.Subcomponents
			}
		}
	}
	return document.Statements, nil
}

// suppresses reports whether a VEX status declares a finding harmless.
func suppresses(status string) bool { return status == "not_affected" || status == "fixed" }

// history holds the statements of all OpenVEX documents, oldest first.
type history []statement

// advisories maps the name of an advisory to its CVEs.
type advisories map[string][]string

// add records the names of one vulnerability.
func (a advisories) add(names []string) {
	for _, name := range names {
		for _, cve := range cvesIn(names) {
			if !isCVE(name) && !slices.Contains(a[name], cve) {
				a[name] = append(a[name], cve)
			}
		}
	}
}

// encode returns the history as one document for Trivy, which looks up only one name of a finding,
// and orders statements by name before time. Each statement is therefore repeated under every name
// that it covers. The timestamps are numbered, so that ties are resolved as in the history.
func (h history) encode(known advisories) ([]byte, error) {
	document := openVEX{Context: "https://openvex.dev/ns/v0.2.0"}
	for i, s := range h {
		names := s.Vulnerability.names()
		if !slices.ContainsFunc(names, isCVE) {
			for _, advisory := range s.Vulnerability.names() {
				names = append(names, known[advisory]...)
			}
		}
		s.Timestamp = time.Unix(int64(i), 0).UTC()
		s.LastUpdated = time.Time{}
		for _, name := range names {
			s.Vulnerability = vulnerability{Name: name}
			document.Statements = append(document.Statements, s)
		}
	}
	return json.Marshal(document)
}

// suppresses reports whether the newest statements declare a finding in a package harmless. An
// advisory can cover several CVEs, and all of them must be harmless.
func (h history) suppresses(f scan.Finding, purl string) bool {
	cves := cvesIn(f.Aliases)
	if len(cves) == 0 {
		cves = []string{f.ID}
	}
	isOpen := func(cve string) bool {
		for _, s := range slices.Backward(h) {
			if s.Vulnerability.covers(cve, f.Aliases) && includes(s.Products, purl) {
				return !suppresses(s.Status)
			}
		}
		return true
	}
	return !slices.ContainsFunc(cves, isOpen)
}

// covers reports whether v is about one CVE of a finding with the given names. A statement that
// names the advisory but no CVE is about all of its CVEs.
func (v *vulnerability) covers(cve string, names []string) bool {
	hasName := func(name string) bool { return v.ID == name || v.Name == name || slices.Contains(v.Aliases, name) }
	namesCVE := isCVE(v.ID) || isCVE(v.Name) || slices.ContainsFunc(v.Aliases, isCVE)
	return hasName(cve) || !namesCVE && slices.ContainsFunc(names, hasName)
}

func isCVE(name string) bool { return strings.HasPrefix(name, "CVE-") }

func cvesIn(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !isCVE(name) })
}

// includes reports whether one of the products is the package itself.
func includes(products []product, purl string) bool {
	return slices.ContainsFunc(products, func(p product) bool {
		isPackage := matchesURL(p.ID, purl) || matchesURL(p.Identifiers["purl"], purl)
		return isPackage && (len(p.Subcomponents) == 0 || includes(p.Subcomponents, purl))
	})
}

// matchesURL compares package URLs. The pattern may omit the version and any qualifier.
func matchesURL(pattern, purl string) bool {
	want, wantErr := packageurl.FromString(pattern)
	got, gotErr := packageurl.FromString(purl)
	if wantErr != nil || gotErr != nil {
		return false
	}
	isMissing := func(q packageurl.Qualifier) bool { return !slices.Contains(got.Qualifiers, q) }
	sameName := want.Type == got.Type && want.Namespace == got.Namespace && want.Name == got.Name
	return sameName && (want.Version == "" || want.Version == got.Version) && !slices.ContainsFunc(want.Qualifiers, isMissing)
}
