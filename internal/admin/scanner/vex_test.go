package scanner

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func document(statements ...string) string {
	return `{"@context": "https://openvex.dev/ns/v0.2.0", "timestamp": "2026-03-01T00:00:00Z", "statements": [` + strings.Join(statements, ",") + "]}"
}

// says returns a statement from a month of 2026.
func says(month int, name, purl, status string) string {
	const format = `{"timestamp": "2026-%02d-01T00:00:00Z", "vulnerability": {"name": %q}, "products": [{"@id": %q}], "status": %q}`
	return fmt.Sprintf(format, month, name, purl, status)
}

func writeDocuments(t *testing.T, documents ...string) (paths []string) {
	dir := t.TempDir()
	for i, content := range documents {
		paths = append(paths, filepath.Join(dir, fmt.Sprintf("ours-%d.json", i)))
		require.NoError(t, os.WriteFile(paths[i], []byte(content), 0o600))
	}
	return paths
}

func TestNewestStatementsDecide(t *testing.T) {
	const curl = "pkg:rpm/amzn/curl"
	first, second := says(2, "CVE-1", curl, "fixed"), says(2, "CVE-2", curl+"@7%2B1?arch=x86_64", "not_affected")
	const legacy = `{"vulnerability": "CVE-2", "products": ["pkg:rpm/amzn/curl"], "status": "fixed"`
	edited := func(status string) string {
		return strings.Replace(says(1, "CVE-2", curl, status), "{", `{"last_updated": "2026-06-01T00:00:00Z", `, 1)
	}
	for name, c := range map[string]struct {
		statements []string
		suppressed bool
	}{
		"one of two CVEs":       {[]string{first}, false},
		"both CVEs":             {[]string{first, second}, true},
		"the advisory":          {[]string{says(1, "ALAS-1", curl, "fixed")}, true},
		"the advisory as alias": {[]string{strings.Replace(first, `"name"`, `"aliases": ["ALAS-1"], "name"`, 1)}, false},
		"retracted":             {[]string{says(6, "CVE-2", curl, "affected"), first, second}, false},
		"advisory retracted":    {[]string{first, second, says(6, "ALAS-1", curl, "affected")}, false},
		"retracted by an edit":  {[]string{edited("affected"), first, second}, false},
		"edited but retracted":  {[]string{edited("fixed"), first, says(2, "CVE-2", curl, "affected")}, false},
		"retracted at once":     {[]string{first, second, says(2, "CVE-2", curl, "affected")}, false},
		"retracted elsewhere":   {[]string{first, second, says(6, "CVE-2", curl+"@8", "affected")}, true},
		"investigated before":   {[]string{first, second, says(1, "CVE-2", curl, "under_investigation")}, true},
		"another qualifier":     {[]string{says(1, "ALAS-1", curl+"?arch=arm64", "fixed")}, false},
		"another package":       {[]string{says(1, "ALAS-1", "pkg:rpm/amzn/wget", "fixed")}, false},
		"the document's time":   {[]string{first, legacy + "}", says(2, "CVE-2", curl, "affected")}, true},
		"only a subcomponent":   {[]string{first, legacy + `, "subcomponents": ["pkg:rpm/zlib"]}`}, false},
	} {
		var separate []string
		for _, s := range c.statements {
			separate = append(separate, "\ufeff"+document(s))
		}
		for _, documents := range [][]string{separate, {document(c.statements...)}} {
			vex, err := ReadVEX(writeDocuments(t, documents...))
			require.NoError(t, err, name)
			finding := newFinding("ALAS-1", []string{"CVE-1", "CVE-2"}, "high")
			require.Equal(t, c.suppressed, vex.history().suppresses(finding, curl+"@7+1?arch=x86_64&distro=amzn-2"), name)

			// Trivy reports each CVE separately, and looks it up without its aliases.
			encoded, err := vex.history().encode(advisories{"ALAS-1": {"CVE-1", "CVE-2"}})
			require.NoError(t, err)
			require.NotContains(t, string(encoded), "aliases")
			forTrivy, err := parseOpenVEX(encoded)
			require.NoError(t, err)
			finding.Aliases = cvesIn(finding.Aliases)
			require.Equal(t, c.suppressed, history(forTrivy).suppresses(finding, curl+"@7+1?arch=x86_64"), name)
		}
	}
}

func TestMistakesNameTheFile(t *testing.T) {
	const lodash = "pkg:npm/lodash"
	for content, want := range map[string]string{
		"{\n\"statements\": [],\n}":                                   "is not valid JSON: line 3: invalid character '}'",
		document(says(13, "CVE-1", lodash, "fixed")):                  `is not valid OpenVEX: parsing time "2026-13-01`,
		document(says(1, "CVE-1", lodash, "not affected")):            `has statements with the unknown status "not affected"`,
		document(says(1, "CVE-1", "lodash", "fixed")):                 "has statements whose product has no package URL",
		document(`{"products": ["pkg:a/b"], "subcomponents": ["c"]}`): "has statements about subcomponents",
		`{"bomFormat": "CycloneDX"}`:                                  "is not OpenVEX",
	} {
		paths := writeDocuments(t, content)
		vex, err := ReadVEX(paths)
		require.Contains(t, fmt.Sprint(err, vex.warnings(new(Tool))), paths[0]+" "+want)
	}
}

func FuzzOpenVEX(f *testing.F) {
	f.Add(document(says(1, "CVE-1", "pkg:npm/a@1?b=c", "fixed"), `{"vulnerability": "CVE-1", "products": ["a", null]}`))
	f.Fuzz(func(t *testing.T, content string) {
		statements, err := parseOpenVEX([]byte(content))
		if err != nil {
			return
		}
		encoded, err := history(statements).encode(nil)
		require.NoError(t, err)
		again, err := parseOpenVEX(encoded)
		require.NoError(t, err)
		const purl = "pkg:npm/a@1?b=c"
		finding := newFinding("CVE-1", nil, "high")
		require.Equal(t, history(statements).suppresses(finding, purl), history(again).suppresses(finding, purl))
	})
}
