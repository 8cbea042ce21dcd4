package cli

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/pflag"
	"golang.org/x/term"
)

// DigestTable prints a table that contains digests. On a narrow terminal, it abbreviates the
// digests. Commands accept these abbreviations as arguments.
type DigestTable struct {
	whole bool
}

// AddFlags defines --no-trunc.
func (t *DigestTable) AddFlags(flags *pflag.FlagSet) {
	flags.BoolVar(&t.whole, "no-trunc", false, "print full digests, even on a narrow terminal")
}

var fullDigest = regexp.MustCompile(`^[a-z0-9]+:[0-9a-f]{32,}$`)

// Print writes the rows as a table with aligned columns. The first row is the header.
func (t *DigestTable) Print(out io.Writer, rows [][]string) error {
	for _, row := range rows {
		for i := range row {
			row[i] = Printable(row[i])
		}
	}
	if !t.whole && tableWidth(rows) > terminalWidth(out) {
		for _, row := range rows {
			for i, cell := range row {
				if fullDigest.MatchString(cell) {
					row[i] = ShortDigest(digest.Digest(cell))
				}
			}
		}
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(w, strings.Join(row, "\t"))
	}
	return w.Flush()
}

// tableWidth returns the width of a table, in characters.
func tableWidth(rows [][]string) int {
	var widths []int
	for _, row := range rows {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	width := 2 * (len(widths) - 1)
	for _, w := range widths {
		width += w
	}
	return width
}

// terminalWidth returns the width of the terminal that out writes to, in characters. If out is not
// a terminal, it returns a very large number.
func terminalWidth(out io.Writer) int {
	const unlimited = 1 << 30
	f, ok := out.(*os.File)
	if !ok {
		return unlimited
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil || width <= 0 {
		return unlimited
	}
	return width
}

// shortDigest matches an abbreviated digest.
var shortDigest = regexp.MustCompile(`^[a-z0-9]+:[0-9a-f]{7,31}$`)

// ExpandDigest returns the full digest that d abbreviates. If d is not abbreviated, it is returned
// unchanged. The function "each" lists the known digests, by calling found once for each of them.
// ExpandDigest returns a UsageError unless exactly one of them begins with d.
func ExpandDigest(d digest.Digest, each func(found func(digest.Digest)) error) (digest.Digest, error) {
	if !shortDigest.MatchString(string(d)) {
		return d, nil
	}
	var matches []digest.Digest
	err := each(func(whole digest.Digest) {
		if strings.HasPrefix(string(whole), string(d)) && (len(matches) == 0 || matches[0] != whole) {
			matches = append(matches, whole)
		}
	})
	switch {
	case err != nil:
		return "", err
	case len(matches) == 0:
		return "", Usagef("%s: no known digest has this prefix; give the full digest", d)
	case len(matches) > 1:
		return "", Usagef("%s: several digests have this prefix, such as %s and %s; give the full digest", d, matches[0], matches[1])
	}
	return matches[0], nil
}

// Plural formats a count with its noun in the singular or plural, as in "1 tag" or "2 tags".
func Plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	if stem, ok := strings.CutSuffix(thing, "ory"); ok {
		return fmt.Sprintf("%d %sories", n, stem)
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// ShortDigest abbreviates a digest for output.
func ShortDigest(d digest.Digest) string {
	if len(d.Encoded()) > 12 {
		return d.Algorithm().String() + ":" + d.Encoded()[:12]
	}
	return string(d)
}

// IsShortDigest reports whether s is an abbreviated digest.
func IsShortDigest(s string) bool { return shortDigest.MatchString(s) }
