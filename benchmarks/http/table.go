package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// table prints measurements as Markdown.
type table struct {
	servers  []string // the names of the registries, one for each column
	baseline string   // the registry that the others are compared with; "" for no comparison
	rows     []load.Row
	of       map[[2]string]measurement // the measurements, keyed by row and registry name
	counted  []string                  // the registries whose requests to the storage were counted
	notes    []string
}

func newTable(servers []string, baseline string, rows []load.Row, all []measurement) *table {
	t := &table{servers: servers, rows: rows, of: map[[2]string]measurement{}}
	if slices.Contains(servers, baseline) {
		t.baseline = baseline
	}
	for _, m := range all {
		t.of[[2]string{m.Row, m.Server}] = m
		if median(m.values(storageRequests)) > 0 && !slices.Contains(t.counted, m.Server) {
			t.counted = append(t.counted, m.Server)
		}
	}
	return t
}

func median(values []float64) float64 {
	values = slices.Sorted(slices.Values(values))
	n := len(values)
	if n == 0 {
		return 0
	}
	return (values[(n-1)/2] + values[n/2]) / 2
}

// values returns one value for each round that produced a result.
func (m measurement) values(of func(sample) float64) (values []float64) {
	for _, s := range m.Samples {
		if s.Error == "" {
			values = append(values, of(s))
		}
	}
	return values
}

func rate(s sample) float64 { return s.Rate }

// cpu returns the server's CPU time per operation, in milliseconds.
func cpu(s sample) float64 { return s.CPU / s.Ops * 1000 }

// storageRequests returns the requests to the storage per operation.
func storageRequests(s sample) float64 { return float64(s.Requests) / s.Ops }

func peak(s sample) float64 { return float64(s.Peak) / (1 << 20) }

// number formats a value with three significant digits, and never truncates the integer part.
func number(v float64) string {
	switch {
	case v == 0:
		return "–"
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.0f", v)
}

// rates formats the rates of a measurement as a table cell: the median, followed by the range if
// there were several rounds, as in "500 (480–510)". If anything failed, it adds a footnote with the
// first error.
func (t *table) rates(m measurement) string {
	if len(m.Samples) == 0 {
		return "–"
	}
	text := "fails"
	if v := m.values(rate); len(v) > 0 {
		text = number(median(v))
		if len(v) > 1 {
			text += fmt.Sprintf(" (%s–%s)", number(slices.Min(v)), number(slices.Max(v)))
		}
	}
	failed := 0.0
	of := 0.0
	first := ""
	for _, s := range m.Samples {
		failed, of = failed+float64(s.Failed), of+s.Ops+float64(s.Failed)
		for _, e := range []string{s.Error, s.Failure} {
			if first == "" {
				first = e
			}
		}
	}
	if first == "" {
		return text
	}
	if failed > 0 && of > failed {
		first = fmt.Sprintf("%.0f of %.0f failed, such as %s", failed, of, first)
	}
	first = strings.Join(strings.Fields(first), " ") // make the error a single line
	t.notes = append(t.notes, fmt.Sprintf("%s, %s: %s", m.Row, m.Server, first))
	return fmt.Sprintf("%s [%d]", text, len(t.notes))
}

// ratio returns a table cell that compares a server with the baseline server in one row: the
// server's median divided by the baseline's median. The last argument selects the value to compare
// from each sample.
func (t *table) ratio(row, server string, of func(sample) float64) string {
	a, b := median(t.of[[2]string{row, server}].values(of)), median(t.of[[2]string{row, t.baseline}].values(of))
	if a == 0 || b == 0 {
		return "–"
	}
	return fmt.Sprintf("%.2f", a/b)
}

// others returns the servers to compare with the baseline, without the in-memory registry.
func (t *table) others() []string {
	if t.baseline == "" {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(t.servers), func(s string) bool { return s == t.baseline || s == ceiling })
}

func (t *table) print(w io.Writer) {
	head := slices.Clone(t.servers)
	for _, s := range t.others() {
		head = append(head, s+" ÷ "+t.baseline)
	}
	for _, s := range t.servers {
		head = append(head, s+", CPU ms")
	}
	for _, s := range t.others() {
		head = append(head, "CPU "+s+" ÷ "+t.baseline)
	}
	for _, s := range t.servers {
		head = append(head, s+", MiB")
	}
	for _, s := range t.counted {
		head = append(head, s+", requests")
	}
	printHead(w, "", head)
	for _, row := range t.rows {
		cells := []string{row.Title + ", " + row.Unit}
		for _, s := range t.servers {
			cells = append(cells, t.rates(t.of[[2]string{row.Key, s}]))
		}
		for _, s := range t.others() {
			cells = append(cells, t.ratio(row.Key, s, rate))
		}
		for _, s := range t.servers {
			cells = append(cells, number(median(t.of[[2]string{row.Key, s}].values(cpu))))
		}
		for _, s := range t.others() {
			cells = append(cells, t.ratio(row.Key, s, cpu))
		}
		for _, s := range t.servers {
			cells = append(cells, number(median(t.of[[2]string{row.Key, s}].values(peak))))
		}
		for _, s := range t.counted {
			cells = append(cells, number(median(t.of[[2]string{row.Key, s}].values(storageRequests))))
		}
		printRow(w, cells)
	}
	fmt.Fprintln(w)
	fmt.Fprintln(w, "Figures are medians, with the range of the rounds in parentheses. CPU is the server's processor time per")
	fmt.Fprintln(w, "operation (a range, blob, image, request, or list). MiB is the peak RSS of the server's largest process.")
	t.openRanges(w)
	t.printNotes(w)
}

func (t *table) printNotes(w io.Writer) {
	for i, note := range t.notes {
		fmt.Fprintf(w, "\n[%d] %s\n", i+1, note)
	}
}

// openRanges prints a note for the row "open-ranges", whose clients request open-ended ranges and
// disconnect early. The note says how many bytes were transferred for each byte of the blob.
func (t *table) openRanges(w io.Writer) {
	for _, server := range t.servers {
		m := t.of[[2]string{"open-ranges", server}]
		received := median(m.values(func(s sample) float64 { return s.Ratios[load.ReceivedOfBlob] }))
		if received == 0 {
			continue
		}
		fmt.Fprintf(w, "\nOpen ranges, %s: %.2f bytes reached the client's sockets for each byte of the blob", server, received)
		size := func(s sample) float64 { return float64(s.Received) / s.Ratios[load.ReceivedOfBlob] }
		read := median(m.values(func(s sample) float64 { return float64(s.Read) / size(s) }))
		written := median(m.values(func(s sample) float64 { return float64(s.Written) / size(s) }))
		if read+written > 0 {
			fmt.Fprintf(w, "; the server's processes read %.2f and wrote %.2f, counting files and all sockets", read, written)
		}
		fmt.Fprintln(w, ".")
	}
}

// printHead prints the header of a table whose columns, except the first, hold numbers.
func printHead(w io.Writer, first string, columns []string) {
	printRow(w, append([]string{first}, columns...))
	fmt.Fprintln(w, "| --- |"+strings.Repeat(" --: |", len(columns)))
}

func printRow(w io.Writer, cells []string) {
	fmt.Fprintln(w, "| "+strings.Join(cells, " | ")+" |")
}
