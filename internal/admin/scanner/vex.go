package scanner

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// maxVEXBytes limits the size of one VEX document, which the scanner keeps in memory.
const maxVEXBytes = 32 << 20

// VEX holds the contents of the operator's VEX documents, which say that vulnerabilities do not
// affect certain packages. The tool gets copies of them, so that a report always matches its
// fingerprint, even if a file is edited during the scan.
type VEX []vexDocument

type vexDocument struct {
	path       string
	content    []byte
	isOpenVEX  bool
	statements []statement
}

// ReadVEX reads VEX documents. If one is not OpenVEX, it checks only that it is JSON.
func ReadVEX(paths []string) (documents VEX, err error) {
	for _, path := range paths {
		content, err := readDocument(path)
		if err != nil {
			return nil, err
		}
		d, err := parseDocument(path, content)
		if err != nil {
			return nil, err
		}
		documents = append(documents, d)
	}
	return documents, nil
}

func parseDocument(path string, content []byte) (d vexDocument, err error) {
	var header struct {
		Context string `json:"@context"`
	}
	var syntax *json.SyntaxError
	if errors.As(json.Unmarshal(content, &header), &syntax) {
		line := 1 + bytes.Count(content[:syntax.Offset], []byte("\n"))
		return d, fmt.Errorf("%s is not valid JSON: line %d: %w", path, line, syntax)
	}
	d = vexDocument{path: path, content: content, isOpenVEX: header.Context != ""}
	if !d.isOpenVEX {
		return d, nil
	}
	d.statements, err = parseOpenVEX(content)
	if err != nil {
		return d, fmt.Errorf("%s is not valid OpenVEX: %w", path, err)
	}
	return d, nil
}

func readDocument(path string) ([]byte, error) {
	// A pipe would be empty when it is read again, and opening it could block.
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file; name each VEX document", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, maxVEXBytes+1))
	switch {
	case err != nil:
		return nil, err
	case len(content) > maxVEXBytes:
		return nil, fmt.Errorf("%s is larger than %d MiB; split it into several VEX documents", path, maxVEXBytes>>20)
	}
	return credentials.ToUTF8(content), nil
}

// imageProduct matches the package URL of a container image.
var imageProduct = regexp.MustCompile(`"pkg:(oci|docker)/`)

// warnings describes the parts of the documents that a tool cannot honor.
func (v VEX) warnings(tool *Tool) (list []string) {
	for _, d := range v {
		warn := func(applies bool, text string) {
			if applies && !slices.Contains(list, d.path+" "+text) {
				list = append(list, d.path+" "+text)
			}
		}
		const remedy = "name the package as the product, such as pkg:npm/lodash@4.17.4"
		// The tools do not know the name of an image in a directory.
		warn(imageProduct.Match(d.content), "has statements whose product is an image, which have no effect; "+remedy)
		warn(!d.isOpenVEX, "is not OpenVEX, so a newer statement may not override an older one; remove the statements that no longer hold")
		for _, s := range d.statements {
			if !suppresses(s.Status) && s.Status != "affected" && s.Status != "under_investigation" {
				warn(true, fmt.Sprintf("has statements with the unknown status %.40q, which suppress nothing; write not_affected or fixed", s.Status))
			}
			warn(len(s.Products) == 0, "has statements without products, which have no effect; "+remedy)
			for _, p := range s.Products {
				hasURL := strings.HasPrefix(p.ID, "pkg:") || p.Identifiers["purl"] != ""
				warn(!hasURL, "has statements whose product has no package URL, which have no effect; "+remedy)
				warn(len(p.Subcomponents) > 0 && !tool.knowsSubcomponents, "has statements about subcomponents, which only Trivy applies; use Trivy, or "+remedy)
			}
		}
	}
	return list
}

// history merges the OpenVEX documents. Of statements with equal timestamps, the last is the
// newest.
func (v VEX) history() (h history) {
	for _, d := range v {
		h = append(h, d.statements...)
	}
	slices.SortStableFunc(h, func(a, b statement) int { return a.Timestamp.Compare(b.Timestamp) })
	return h
}

// vexRevision changes whenever the same documents get another effect, so that images are rescanned.
const vexRevision = "3"

// fingerprint identifies the contents of the documents. It is "" if there are none.
func (v VEX) fingerprint() string {
	if len(v) == 0 {
		return ""
	}
	hash := sha256.New()
	hash.Write([]byte(vexRevision))
	for _, d := range v {
		hash.Write(d.content) // JSON documents need no separator.
	}
	return hex.EncodeToString(hash.Sum(nil)[:16])
}

// writeOtherFormats copies the documents that are not OpenVEX to a directory, and returns the
// arguments that pass them to a tool.
func (v VEX) writeOtherFormats(dir string) (args []string, err error) {
	for i, d := range v {
		if d.isOpenVEX {
			continue
		}
		path := filepath.Join(dir, fmt.Sprintf("vex-%d.json", i+1))
		if err := os.WriteFile(path, d.content, 0o600); err != nil {
			return nil, err
		}
		args = append(args, "--vex", path)
	}
	return args, nil
}

// countSuppressed returns how many findings a normalized report lacks because of VEX statements.
// Tools list a suppressed finding once for each file and advisory, so it merges them as a report
// does.
func countSuppressed(report *scan.Report, suppressed []scan.Finding) (int, error) {
	all := scan.Report{Scanner: report.Scanner, Findings: append(suppressed, report.Findings...)}
	err := all.Normalize()
	return len(all.Findings) - len(report.Findings), err
}
