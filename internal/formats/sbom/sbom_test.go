package sbom

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"

	"github.com/stretchr/testify/require"
)

const spdx = `{"spdxVersion":"SPDX-2.3","name":"app","files":[{"fileName":"/a"}],"packages":[
	{"name":"zlib","SPDXID":"SPDXRef-1","versionInfo":"1.3","licenseConcluded":"NOASSERTION","licenseDeclared":"Zlib","externalRefs":[
		{"referenceCategory":"SECURITY","referenceType":"cpe23Type","referenceLocator":"cpe:2.3:a:zlib"},
		{"referenceCategory":"PACKAGE-MANAGER","referenceType":"purl","referenceLocator":"pkg:deb/debian/zlib@1.3"}]},
	{"name":"app","SPDXID":"SPDXRef-DocumentRoot-Directory-app"},
	{"name":"Abc","versionInfo":"2","licenseDeclared":"NONE"},
	{"name":"Abc","versionInfo":"2"}]}`

const cycloneDX = `{"specVersion":"1.6","bomFormat":"CycloneDX","metadata":{"component":{"name":"app"}},"components":[
	{"type":"library","group":"@babel","name":"core","version":"7.1.0","purl":"pkg:npm/%40babel/core@7.1.0","licenses":[{"license":{"id":"MIT"}},{"license":{"name":"own"}}],
		"components":[{"type":"library","name":"inner","version":"1","licenses":[{"expression":"MIT OR Apache-2.0"}]}]},
	{"type":"file","name":"/etc/passwd"}]}`

func statement(predicate string) string {
	return fmt.Sprintf(`{"_type":"https://in-toto.io/Statement/v1","subject":[{"name":"_"}],"predicate":%s,"predicateType":"x"}`, predicate)
}

func envelope(content string) string {
	return fmt.Sprintf(`{"payloadType":"application/vnd.in-toto+json","payload":%q,"signatures":[{"sig":"MEUC"}]}`, base64.StdEncoding.EncodeToString([]byte(content)))
}

const tagValue = "# A comment\r\nSPDXVersion: SPDX-2.3\r\n" + `
PackageName: zlib
PackageVersion: 1.3
PackageComment: <text>Lines of a text
PackageName: are not tags</text>
PackageLicenseConcluded: NOASSERTION
PackageLicenseDeclared: Zlib
ExternalRef: PACKAGE-MANAGER purl pkg:deb/debian/zlib@1.3
FileName: /a
SPDXID: SPDXRef-DocumentRoot-of-the-file
PackageName: Abc
PackageVersion: 2`

const spdx3 = `{"@context":"https://spdx.org/rdf/3.0.1/spdx-context.jsonld","@graph":[
	{"type":"Relationship","relationshipType":"hasConcludedLicense","from":"z","to":["l"]},
	{"type":"Relationship","relationshipType":"hasDeclaredLicense","from":"z","to":["https://spdx.org/licenses/MIT"]},
	{"type":"software_Package","spdxId":"z","name":"zlib","software_packageVersion":"1.3",
		"externalIdentifier":[{"externalIdentifierType":"packageUrl","identifier":"pkg:deb/debian/zlib@1.3"}]},
	{"type":"simplelicensing_LicenseExpression","spdxId":"l","simplelicensing_licenseExpression":"Zlib"},
	{"type":"software_File","name":"/a"},{"type":"Person","name":"Alice"},
	{"type":"software_Sbom","element":["z",{"type":"ai_AIPackage","name":"Abc","software_packageVersion":"2"}]}]}`

const syft = `{"artifacts":[{"name":"zlib","version":"1.3","type":"deb","purl":"pkg:deb/debian/zlib@1.3","licenses":[{"value":"Zlib"}],"metadata":{"name":"x"}},
	{"name":"Abc","version":"2","licenses":[]}],"descriptor":{"name":"syft","version":"1.20.0"}}`

func quote(text string) string {
	quoted, _ := json.Marshal(text)
	return string(quoted)
}

func utf16Text(order binary.AppendByteOrder) func(string) string {
	return func(text string) string {
		var encoded []byte
		for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
			encoded = order.AppendUint16(encoded, unit)
		}
		return string(encoded)
	}
}

func TestEveryFormatInEveryWrapper(t *testing.T) {
	packages := []Package{{Name: "Abc", Version: "2"}, {Name: "zlib", Version: "1.3", Type: "deb", License: "Zlib"}}
	formats := map[string]Document{
		spdx: {Format: "SPDX 2.3", Packages: packages}, tagValue: {Format: "SPDX 2.3", Packages: packages},
		spdx3: {Format: "SPDX 3.0.1", Packages: packages}, syft: {Format: "Syft JSON", Packages: packages},
		cycloneDX: {Format: "CycloneDX 1.6", Packages: []Package{{Name: "@babel/core", Version: "7.1.0", Type: "npm", License: "MIT, own"}, {Name: "inner", Version: "1", License: "MIT OR Apache-2.0"}}},
	}
	asJSON := func(s string) string {
		if s == tagValue {
			return quote(s)
		}
		return s
	}
	attested := func(s string) string { return envelope(statement(asJSON(s))) }
	for name, wrap := range map[string]func(string) string{
		"alone":            func(s string) string { return s },
		"byte-order mark":  func(s string) string { return "\ufeff" + s },
		"CR line endings":  func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
		"UTF-16LE":         utf16Text(binary.LittleEndian),
		"UTF-16BE":         utf16Text(binary.BigEndian),
		"statement":        func(s string) string { return statement(asJSON(s)) },
		"string predicate": func(s string) string { return envelope(statement(quote(s))) },
		"cosign 1":         func(s string) string { return statement(`{"Data":` + asJSON(s) + `,"Timestamp":""}`) },
		"GitHub's export":  func(s string) string { return `{"sbom":` + asJSON(s) + `}` },
		"envelope":         attested,
		"bundle":           func(s string) string { return `{"verificationMaterial":{},"dsseEnvelope":` + attested(s) + `}` },
		"JSON Lines":       func(s string) string { return attested("{}") + "\n" + attested(s) + "\n" },
		"array":            func(s string) string { return "[" + attested(s) + "]" },
	} {
		for text, want := range formats {
			got, err := Read(strings.NewReader(wrap(text)))
			require.NoError(t, err, name)
			require.Equal(t, &want, got, name)
		}
	}
}

func TestProvenance(t *testing.T) {
	const address, commit, run = "https://git.example.com/shop/app.git#refs/tags/v1", "4b220de5058abfd01ff619c9d2ff6b09a049bea0", "https://ci.example.com/runs/7"
	for name, predicate := range map[string]string{
		"SLSA 0.2": `{"builder":{"id":"` + run + `"},"buildType":"https://mobyproject.org/buildkit@v1","materials":[{"uri":"pkg:docker/alpine@3"}],
			"invocation":{"configSource":{"uri":"` + address + `","digest":{"sha1":"` + commit + `"},"entryPoint":"Dockerfile"},"parameters":{"frontend":"dockerfile.v0"}}}`,
		"SLSA 0.2, a directory": `{"builder":{"id":"` + run + `"},"invocation":{"configSource":{"entryPoint":"Dockerfile"}},
			"metadata":{"https://mobyproject.org/buildkit@v1#metadata":{"vcs":{"localdir:context":".","revision":"` + commit + `","source":"` + address + `"}}}}`,
		"SLSA 1": `{"buildDefinition":{"externalParameters":{"configSource":{"uri":"` + address + `","digest":{"sha1":"` + commit + `"},"path":"Dockerfile"},"request":{}}},
			"runDetails":{"builder":{"id":"` + run + `"}}}`,
		"SLSA 1, a directory": `{"buildDefinition":{"externalParameters":{"configSource":{"path":"Dockerfile"}},"resolvedDependencies":[{"uri":"pkg:docker/alpine@3","digest":{"sha256":"00"}}]},
			"runDetails":{"builder":{"id":"` + run + `"},"metadata":{"buildkit_metadata":{"vcs":{"source":"` + address + `","revision":"` + commit + `"}}}}}`,
		"SLSA 1, a workflow": `{"buildDefinition":{"externalParameters":{"workflow":{"ref":"refs/heads/main","repository":"` + address + `"}},
			"resolvedDependencies":[{"uri":"git+x","digest":{"gitCommit":"` + commit + `"}}]},"runDetails":{"builder":{"id":"` + run + `"}}}`,
	} {
		got, err := Read(strings.NewReader(statement(predicate)))
		require.NoError(t, err, name)
		require.Empty(t, got.Packages)
		require.Equal(t, []string{address, commit, run}, []string{got.Source, got.Commit, got.Builder}, name)
	}
}

func TestUnknownJSONHasNoFormat(t *testing.T) {
	for _, text := range []string{`{}`, `[]`, `{"packages":[{"name":"a"}]}`, `{"other":` + spdx + `}`, `{"spdxVersion":[1],"payload":7,"builder":[[{"id":"x"}]],"runDetails":1}`} {
		got, err := Read(strings.NewReader(text))
		require.NoError(t, err, text)
		require.Equal(t, &Document{}, got, text)
	}
}

func TestOmissionsAreReported(t *testing.T) {
	const bom = `{"bomFormat":"CycloneDX","components":`
	nested := func(depth int) string {
		return bom + strings.Repeat(`[{"name":"a","components":`, depth) + "null" + strings.Repeat("}]", depth) + "}"
	}
	many := func(n int) string { return bom + "[" + strings.Repeat(`{"name":"a"},`, n) + `{"type":"file"}]}` }
	for want, texts := range map[string][]string{
		"": {many(MaxPackages), nested(maxDepth)},
		"only the first 50000 packages were read":                         {many(MaxPackages + 1)},
		"packages that are nested more than 64 levels deep were not read": {nested(maxDepth + 1)},
		"some entries have no name":                                       {bom + `["a"]}`, bom + `{"a":{"name":"a"}}}`, bom + `[{"Name":"a"}]}`},
	} {
		for _, text := range texts {
			got, err := Read(strings.NewReader(text))
			require.NoError(t, err)
			require.Equal(t, want, got.Incomplete)
		}
	}
	got, err := Read(strings.NewReader(bom + `[{"name":"` + strings.Repeat("ä", maxText) + `"}]}`))
	require.NoError(t, err)
	require.Equal(t, strings.Repeat("ä", 248)+"…", got.Packages[0].Name)
}

func TestDocumentTooLarge(t *testing.T) {
	if testing.Short() {
		t.Skip("the race detector checks the decoder's whole buffer at each read, which takes minutes")
	}
	_, err := Read(strings.NewReader(`{"x":"` + strings.Repeat("a", MaxBytes) + `"}`))
	require.ErrorIs(t, err, ErrTooLarge)
}

func TestUnreadableDocuments(t *testing.T) {
	wrapped := spdx
	for range maxWrappers {
		wrapped = envelope(wrapped)
	}
	for want, texts := range map[error][]string{
		ErrUnsupported: {`<?xml version="1.0"?><bom/>`, "\x1f\x8b\x08", "{\x00}\x00", "spdxVersion: SPDX-2.3", statement(`"text"`), wrapped, strings.Repeat(`{"predicate":`, 100_000)},
		ErrInvalid: {
			``, `{`, `{"packages":[`, `{"packages":[{"name":`, `{"payload":"e30","x`, `{"payload":"%"}`, spdx + "}", envelope("{"), "SPDXVersion: SPDX-2.3\nA: <text>",
			strings.Repeat(`{"components":[`, 100_000), strings.Repeat(`[`, 100_000),
		},
	} {
		for _, text := range texts {
			_, err := Read(strings.NewReader(text))
			require.ErrorIs(t, err, want, text[:min(len(text), 50)])
		}
	}
}

// If reading from the storage fails, the error must not claim that the document is invalid.
func TestReadErrorIsPassedOn(t *testing.T) {
	failure := errors.New("the storage failed")
	padding := strings.Repeat(" ", 10_000)
	for _, start := range []string{"", `{"packages":[` + padding, spdx + padding, tagValue + padding} {
		_, err := Read(io.MultiReader(strings.NewReader(start), iotest.ErrReader(failure)))
		require.ErrorIs(t, err, failure)
		require.NotErrorIs(t, err, ErrInvalid)
	}
}

func FuzzRead(f *testing.F) {
	for _, s := range []string{spdx, spdx3, syft, tagValue, statement(quote(spdx)), cycloneDX, statement(spdx), envelope(statement(cycloneDX)), `{"runDetails":{"metadata":{"buildkit_metadata":{"vcs":{"source":"x"}}}}}`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		doc, err := Read(strings.NewReader(string(content)))
		if err != nil {
			return
		}
		for _, p := range doc.Packages {
			require.NotEmpty(t, p.Name)
			require.LessOrEqual(t, len(p.Version), maxText)
		}
	})
}

func TestControlCharactersAreReplaced(t *testing.T) {
	for _, text := range []string{
		`{"spdxVersion": "SPDX-2.3", "packages": [{"name": "a\u001bb\u202ec", "versionInfo": "1\u0007"}]}`,
		"SPDXVersion: SPDX-2.3\nPackageName: a\x1bb\u202ec\nPackageVersion: 1\a\n",
	} {
		doc, err := Read(strings.NewReader(text))
		require.NoError(t, err)
		require.Equal(t, []Package{{Name: "a b c", Version: "1"}}, doc.Packages)
	}
}
