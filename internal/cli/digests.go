package cli

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/dustin/go-humanize/english"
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

var fullDigest = regexp.MustCompile(`^ *[a-z0-9]+:[0-9a-f]{32,}$`)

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

// Plural formats a count with its noun in the singular or plural, as in "1 tag" or "2 tags".
func Plural(n int, thing string) string { return english.Plural(n, thing, "") }

// ShortDigest abbreviates a digest for output.
func ShortDigest(d digest.Digest) string {
	if len(d.Encoded()) > 12 {
		return d.Algorithm().String() + ":" + d.Encoded()[:12]
	}
	return string(d)
}
