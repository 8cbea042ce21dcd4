package sbom

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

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

func TestPackages(t *testing.T) {
	wantSPDX := Document{Format: "SPDX 2.3", Packages: []Package{{Name: "Abc", Version: "2"}, {"zlib", "1.3", "deb", "Zlib"}}}
	wantCycloneDX := Document{Format: "CycloneDX 1.6", Packages: []Package{{"@babel/core", "7.1.0", "npm", "MIT, own"}, {Name: "inner", Version: "1", License: "MIT OR Apache-2.0"}}}
	for name, content := range map[string]func(string) string{
		"alone":          func(s string) string { return s },
		"in a statement": statement,
		"in an envelope": func(s string) string { return envelope(statement(s)) },
		"in a bundle": func(s string) string {
			return `{"verificationMaterial":{},"dsseEnvelope":` + envelope(statement(s)) + `}`
		},
	} {
		for text, want := range map[string]Document{spdx: wantSPDX, cycloneDX: wantCycloneDX} {
			got, err := Read(strings.NewReader(content(text)))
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

// However large, deep, or wrong a document is, reading it ends soon and takes little
// memory.
func TestHostile(t *testing.T) {
	many := strings.Repeat(`{"name":"a","versionInfo":"1"},`, MaxPackages+1)
	got, err := Read(strings.NewReader(`{"packages":[` + strings.TrimSuffix(many, ",") + `]}`))
	require.NoError(t, err)
	require.True(t, got.More)

	got, err = Read(strings.NewReader(`{"components":[{"name":"` + strings.Repeat("ä", maxText) + `"}]}`))
	require.NoError(t, err)
	require.Len(t, got.Packages[0].Name, maxText)

	_, err = Read(strings.NewReader(`{"x":"` + strings.Repeat("a", MaxBytes) + `"}`))
	require.ErrorIs(t, err, ErrTooLarge)
	_, err = Read(strings.NewReader(`{"payload":"` + strings.Repeat("aaaa", maxPayload/3+1) + `"}`))
	require.ErrorIs(t, err, ErrTooLarge)

	for _, open := range []string{`{"predicate":`, `{"components":[{"components":[`, `{"components":[{"licenses":[{"license":`, `[`} {
		_, err = Read(strings.NewReader(strings.Repeat(open, 1_000_000)))
		require.Error(t, err)
	}
	_, err = Read(strings.NewReader(strings.Repeat(`{"predicate":`, 1000) + "1" + strings.Repeat("}", 1000)))
	require.NoError(t, err)
	nested := statement(spdx)
	for range maxNesting {
		nested = envelope(nested)
	}
	got, err = Read(strings.NewReader(nested))
	require.NoError(t, err)
	require.Empty(t, got.Packages)

	for _, wrong := range []string{`{"packages":{"name":1},"components":"x","spdxVersion":[1],"payload":7}`, `{"packages":[1,null,"a",{"name":{}},{"licenses":3,"externalRefs":{}}]}`, `{"builder":[[{"id":"x"}]],"runDetails":1}`, `{"payload":"%"}`, `null`} {
		got, err = Read(strings.NewReader(wrong))
		require.NoError(t, err, wrong)
		require.Empty(t, got.Packages, wrong)
	}
	for _, broken := range []string{``, `{`, `{"packages":[`, `{"packages":[{"name":`, "\x00", `{"payload":"e30","x`} {
		_, err = Read(strings.NewReader(broken))
		require.Error(t, err, broken)
	}
}

func FuzzRead(f *testing.F) {
	for _, s := range []string{spdx, cycloneDX, statement(spdx), envelope(statement(cycloneDX)), `{"runDetails":{"metadata":{"buildkit_metadata":{"vcs":{"source":"x"}}}}}`} {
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
