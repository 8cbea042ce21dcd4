package teamfile

import (
	"bytes"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	textunicode "golang.org/x/text/encoding/unicode"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

const sample = `teams:
  payments:
    lead: [priya]
    developer:
      - 007
      - robot:ci@payments
    reader: ["group:company:Équipe A, B"]
  new: {}
`

func TestFileAsPeopleSaveIt(t *testing.T) {
	want := []Team{{Name: "payments", Line: 2, Members: []Member{
		{"priya", policy.Lead, 3}, {"007", policy.Developer, 5}, {"robot:ci@payments", policy.Developer, 6}, {"group:company:Équipe A, B", policy.Reader, 7},
	}}, {Name: "new", Line: 8}}
	crlf := strings.ReplaceAll(sample, "\n", "\r\n")
	powerShell, err := textunicode.UTF16(textunicode.LittleEndian, textunicode.UseBOM).NewEncoder().String(crlf)
	require.NoError(t, err)
	for _, text := range []string{sample, crlf, "\ufeff" + crlf, powerShell, strings.TrimSpace(sample)} {
		teams, err := Parse([]byte(text))
		require.NoError(t, err)
		require.Equal(t, want, teams)
	}
}

func TestMistakesThatWouldRemoveAMemberAreRefused(t *testing.T) {
	const shop = "teams:\n  shop:\n    lead: [ann]\n"
	for text, want := range map[string]string{
		"":                            "line 1: the file is empty",
		"# teams:\n":                  "line 1: the file is empty",
		"teams:\n":                    "line 1: expected the teams",
		"team: {}":                    `line 1: unknown key "team"`,
		"teams:\n  Shop: {}":          `line 2: "Shop" cannot be used`,
		shop + "  bank:\n":            "line 4: expected the roles",
		shop + "  shop: {}":           "line 4: key",
		shop + "---\nteams: {}":       "line 5: a second YAML document",
		shop + "    lead: [bob]":      "line 4: key",
		shop + "    readers: [bob]":   `line 4: unknown key "readers"`,
		shop + "reader: [bob]":        `line 4: unknown key "reader"`,
		shop + "  reader: [bob]":      "line 4: expected the roles",
		shop + "    reader:":          "line 4: expected a list",
		shop + "    reader: a:b, a:c": "line 4: expected a list",

		shop + "    reader: [a: b]":                "line 4: expected one name",
		shop + "    reader:\n    -\n":              "line 5: expected one name",
		shop + "    reader: [a:b a:c]":             "line 4: \"a:b a:c\" looks like several",
		shop + "    reader: [a:b;a:c]":             "looks like several",
		shop + "    reader:\n    - a:b,a:c":        "looks like several",
		shop + "    reader:\n    - a:b\n      - c": "looks like several",
		shop + "    reader: [a:J\xfcrgen]":         "line 4: the line is not valid UTF-8",
	} {
		_, err := Parse([]byte(text))
		require.ErrorContains(t, err, want, text)
	}
}

func FuzzWrittenNamesAreReadBack(f *testing.F) {
	for _, name := range []string{"bob", "null", "true", "1.10", "0x1f", "2026-01-01", "~", "<<", "-", "a: b", "#a", `a"b\c`, "group:x:cn=a, dc=b", "😀", sample} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		_, _ = Parse([]byte(name)) // It must not panic.
		isPrintable := utf8.ValidString(name) && !strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) })
		if !isPrintable || name != strings.TrimSpace(name) {
			return // No team has such a member.
		}
		var text bytes.Buffer
		require.NoError(t, Write(&text, []ops.Team{{Name: "null", Members: []ops.TeamMember{{Name: name, Role: policy.Lead}}}, {Name: "1.10"}}))
		teams, err := Parse(text.Bytes())
		require.NoError(t, err)
		require.Equal(t, []Team{{Name: "null", Line: 2, Members: []Member{{name, policy.Lead, 4}}}, {Name: "1.10", Line: 5}}, teams)
	})
}
