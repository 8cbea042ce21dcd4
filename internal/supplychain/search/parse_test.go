package search

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// Trivy, CycloneDX, and Syft's SPDX each spell the name of a Maven package differently.
func TestNotationsOfAdvisories(t *testing.T) {
	for _, name := range []string{"org.apache.logging.log4j:log4j-core", "org.apache.logging.log4j/log4j-core", "log4j-core"} {
		f := newFixture(t, Options{})
		affected := f.push("shop/app", "1").Digest
		f.scan("shop/app", affected, []string{name + "=2.14.1", "@shop/cart=1.0.0", "zlib1g=1:1.2.13+dfsg-1", "typing_extensions=4.0", "tool=latest"},
			scan.Finding{ID: "CVE-2021-44228", Aliases: []string{"GHSA-jfh8-c2jp-5v3q"}, Package: name})
		f.scan("fixed", f.push("fixed").Digest, []string{name + "=2.17.1"})

		for _, text := range []string{
			"CVE-2021-45046 CVE-2021-44228", "CVE-2021-44228,CVE-2021-45046", "CVE-2021-45046 and CVE-2021-44228.", "(CVE-2021-44228)",
			"CVE\u20112021\u201144228\u200b", "CVE 2021-44228", "CVE-2021-*", "https://github.com/advisories/GHSA-jfh8-c2jp-5v3q",
			"https://www.cve.org/CVERecord?id=CVE-2021-44228",
			"org.apache.logging.log4j:log4j-core:2.14.1", "org.apache.logging.log4j:log4j-core:jar:2.14.1:compile",
			"org.apache.logging.log4j:log4j-core >= 2.0-beta9, < 2.15.0", "org.apache.logging.log4j:log4j-core@[2.0,2.15)",
			"pkg:maven/org.apache.logging.log4j/log4j-core@2.14.1?type=jar", "pkg:maven/org.apache.logging.log4j/log4j-core <2.15",
			"pkg:npm/%40shop/cart@1.0.0", "pkg:npm/@shop/cart", "pkg:deb/debian/zlib1g@1%3A1.2.13%2Bdfsg-1?arch=amd64", "pkg:pypi/typing-extensions@4.0.0",
			"log4j-core==2.14.1", "log4j-core = 2.14.1", "log4j-core=2.14.1", "log4j-core<2.15", "log4j-core ≤ 2.14", "log4j-core<2.15,>=2.0", "log4j-core@<2.15",
			"log4j-core 2.14.x", "log4j-core 2.14.*", "log4j-core 2.*4.1", "log4j-core 2.13.0, 2.14.1", "log4j-core <2.3.1 || >=2.13 <2.15",
			"log4j-core 2.0 through 2.14.1", "log4j-core before 2.15", "log4j-core version 2.14.1", "log4j* 2.14", "l*-core@2.14",
			"log4j-core:2.14.1", "log4j-core-2.14.1.jar", "chalk@5.6.1, log4j-core@2.14.1", "tool latest",
			"registry.example.com/shop/app:1", "localhost:5000/shop/app:1", "shop/*:1",
		} {
			if hits := f.search(text).Hits; assert.Len(t, hits, 1, "%s with %s", text, name) {
				assert.Equal(t, affected, hits[0].Digest, text)
			}
		}
		for _, text := range []string{"CVE-2021-45046 CVE-2020-*", "log4j-core <2.14.1", "log4j-core >2.14.1 <2.17", "log4j-core 2.1.x", "org.example:other:2.14.1"} {
			assert.Empty(t, f.find(text), text)
		}
		assert.Len(t, f.search("log4j-core <2.15 >=2.15").Hits, 2, "bounds that exclude each other are alternatives")
		for _, text := range []string{
			"", " , ", strings.Repeat("a", 501), "shop/app CVE-2021-44228", "Log4Shell (CVE-2021-44228)",
			"log4j-core ^2.14", "log4j-core ~2.14", "log4j-core~=2.14", "log4j-core !=2.17", "log4j-core 2.14+", "log4j-core 2.0-2.14.1", "log4j-core <2.*.1",
			"log4j-core 2.14 and earlier", "<2.15", ">=2.0 <2.15", "log4?", "log4j|zlib", "cpe:2.3:a:apache:log4j:2.14.1", "https://example.com/advisory", "pkg:oci/app",
		} {
			q, err := ParseQuery(text)
			if err == nil {
				_, err = f.Search(t.Context(), q, everything, 0, 10)
			}
			assert.ErrorIs(t, err, ErrQuery, text)
		}
	}
}

func TestSearchSaysHowItReadTheText(t *testing.T) {
	f := newFixture(t, Options{})
	for text, want := range map[string]string{
		"log4j":                `repositories, tags, and packages whose names contain "log4j"`,
		"CVE-1-2, sha256:3f9a": `digests that begin with 3f9a; the vulnerability "CVE-1-2"`,
		"pkg:maven/g/a@1.x":    `packages whose names contain "g:a" or are "a", with a version that begins with 1`,
		"a <1, >=2 <3":         `packages whose names contain "a", with a version < 1, or >= 2 and < 3 (or one that cannot be compared by its numbers)`,
	} {
		assert.Equal(t, want, f.search(text).Interpretation)
	}
}

// A range is exact for plain numbers. Whether a format orders a suffix before or after the plain
// version, the range includes every version that satisfies it.
func TestRangesMissNoVersion(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	version := func(suffixes int) (text string, position []int) {
		position = []int{random.IntN(3), 9 + random.IntN(3), random.IntN(2), 0}
		suffix := random.IntN(suffixes)
		position[3] = []int{0, -1, 1}[suffix]
		return fmt.Sprintf("%d.%d.%d%s", position[0], position[1], position[2], []string{"", "-rc1", "-r2"}[suffix]), position
	}
	for i := range 5000 {
		suffixes := 1 + 2*(i%2)
		have, havePosition := version(suffixes)
		limit, limitPosition := version(suffixes)
		order := slices.Compare(havePosition, limitPosition)
		for operator, want := range map[string]bool{"<": order < 0, "<=": order <= 0, ">": order > 0, ">=": order >= 0} {
			set, err := parseVersions([]string{operator + limit})
			require.NoError(t, err)
			if want || suffixes == 1 {
				require.Equal(t, want, set.includes(have), "%s %s %s", have, operator, limit)
			}
			require.True(t, set.includes("unknown"))
		}
	}
}

func TestSeveralWordsFindNames(t *testing.T) {
	f := newFixture(t, Options{})
	f.push("shop/checkout", "1.4")
	f.push("shop/checkout", "1.5-RC")
	f.push("shop/cart", "1.5")
	f.scan("bank", f.push("bank", "2").Digest, []string{"checkout=1.5.1"})
	for text, want := range map[string][]string{
		"shop checkout":     {"shop/checkout"},
		"Checkout shop":     {"shop/checkout"},
		"checkout 1.5":      {"bank:2", "shop/checkout:1.5-RC"},
		"rc shop check*out": {"shop/checkout:1.5-RC"},
		"shop 1.5":          {"shop/cart:1.5", "shop/checkout:1.5-RC"},
		"checkout >=1.5":    {"bank:2"},
		"checkout 1.6":      {},
		"shop nothing":      {},
		"shop checkout:1.5": {"shop/checkout:1.5-RC"},
	} {
		results := f.search(text)
		found := results.Repositories
		for _, hit := range results.Hits {
			found = append(found, hit.Repository+":"+hit.Tags[0])
		}
		assert.Equal(t, want, found, text)
	}

	q, err := ParseQuery("shop checkout")
	require.NoError(t, err)
	results, err := f.Search(t.Context(), q, func(repository string) bool { return repository == "bank" }, 0, 10)
	require.NoError(t, err)
	require.Zero(t, results.HitCount+results.RepositoryCount, "a hidden repository looks like a missing one")
}
