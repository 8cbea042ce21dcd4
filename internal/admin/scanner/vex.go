package scanner

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// maxVEXBytes limits the size of one VEX document, which the scanner keeps in memory.
const maxVEXBytes = 32 << 20

// VEX holds the contents of the operator's VEX documents, which say that vulnerabilities do not
// affect certain packages. The tool gets copies of them, so that a report always matches its
// fingerprint, even if a file is edited during the scan.
type VEX []vexDocument

type vexDocument struct {
	path    string
	content []byte
}

// ReadVEX reads VEX documents. It checks only that they are JSON, and leaves the rest to the tool.
func ReadVEX(paths []string) (documents VEX, err error) {
	for _, path := range paths {
		content, err := readDocument(path)
		if err != nil {
			return nil, err
		}
		documents = append(documents, vexDocument{path, content})
	}
	return documents, nil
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
	case !json.Valid(content):
		return nil, fmt.Errorf("%s is not valid JSON; expected a VEX document, such as OpenVEX", path)
	}
	return content, nil
}

// imageProduct matches the package URL of a container image.
var imageProduct = regexp.MustCompile(`"pkg:(oci|docker)/`)

// Warnings describes the documents that have statements about images, which never match, because
// the tools do not know the name of an image in a directory.
func (v VEX) Warnings() (list []string) {
	for _, d := range v {
		if imageProduct.Match(d.content) {
			list = append(list, d.path+" has statements whose product is an image, which have no effect; name the package as the product, such as pkg:npm/lodash@4.17.4")
		}
	}
	return list
}

// fingerprint identifies the contents of the documents. It is "" if there are none.
func (v VEX) fingerprint() string {
	if len(v) == 0 {
		return ""
	}
	hash := sha256.New()
	for _, d := range v {
		hash.Write(d.content) // JSON documents need no separator.
	}
	return hex.EncodeToString(hash.Sum(nil)[:16])
}

// write copies the documents to a directory, and returns the arguments that pass them to a tool.
func (v VEX) write(dir string) (args []string, err error) {
	for i, d := range v {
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
