package search

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// A term is a package or a finding (a vulnerability in a package), encoded as fields that are
// separated by NUL characters. An empty first field marks a finding:
//
//	package:  name, version, type, source package, source version
//	finding:  "", space-separated IDs of the vulnerability, severity, package, version, fix
//
// No field contains a NUL character, because all text has passed through scan.CleanText.
type term string

const separator = "\x00"

func packageTerm(p scan.Package) term {
	return term(strings.Join([]string{p.Name, p.Version, p.Type, p.SourcePackage, p.SourceVersion}, separator))
}

// pkg decodes the term of a package. It allocates nothing, because a search decodes every term.
func (t term) pkg() (p scan.Package) {
	rest := string(t)
	p.Name, rest, _ = strings.Cut(rest, separator)
	p.Version, rest, _ = strings.Cut(rest, separator)
	p.Type, rest, _ = strings.Cut(rest, separator)
	p.SourcePackage, p.SourceVersion, _ = strings.Cut(rest, separator)
	return p
}

func findingTerm(f *scan.Finding) term {
	return term(strings.Join([]string{"", strings.Join(f.Names(), " "), f.Severity.String(), f.Package, f.Version, f.Fix}, separator))
}

// match decodes a term, which is a package or a finding, into a Match. source is SourceScan or
// SourceSBOM.
func (t term) match(source string) Match {
	fields := strings.Split(string(t), separator)
	if fields[0] != "" {
		return Match{Package: fields[0], Version: fields[1], Type: fields[2], SourcePackage: fields[3], Source: source}
	}
	id, _, _ := strings.Cut(fields[1], " ")
	return Match{Vulnerability: id, Severity: fields[2], Package: fields[3], Version: fields[4], Fix: fields[5], Source: source}
}

// finding decodes the term of a finding.
func (t term) finding() scan.Finding {
	fields := strings.Split(string(t), separator)
	names := strings.Split(fields[1], " ")
	// Parsing cannot fail, because findingTerm encodes only valid severities.
	severity, _ := scan.ParseSeverity(fields[2])
	return scan.Finding{ID: names[0], Aliases: names[1:], Severity: severity, Package: fields[3], Version: fields[4], Fix: fields[5]}
}

// termList is an ascending list of term numbers. Each number is stored as a varint that holds its
// difference from the previous number.
type termList []byte

// each calls f with each term number n in the list for which set[n] is true, until f returns false.
func (l termList) each(set []bool, f func(number int) bool) {
	for number := 0; len(l) > 0; {
		// Decode a one-byte varint inline. Most differences between term numbers fit into one byte,
		// and this is the inner loop of a search.
		if l[0] < 0x80 {
			number, l = number+int(l[0]), l[1:]
		} else {
			difference, n := binary.Uvarint(l)
			number, l = number+int(difference), l[n:]
		}
		if number < len(set) && set[number] && !f(number) {
			return
		}
	}
}

// dictionary assigns numbers to terms, and never removes a term. It is safe for concurrent use.
type dictionary struct {
	mu      sync.Mutex
	numbers map[term]uint32
	terms   []term
	free    int // the bytes that new terms and lists may still use; negative if the dictionary is full
}

// termOverhead is the approximate memory of a dictionary entry in addition to its text, in bytes.
const termOverhead = 64

func newDictionary(bytes int) *dictionary {
	return &dictionary{numbers: make(map[term]uint32), free: bytes}
}

// encode adds the terms to the dictionary, and returns the list of their numbers. It returns false
// if the dictionary is full. If the new list equals previous, encode returns previous, so that no
// additional memory is used.
func (d *dictionary) encode(terms []term, previous termList) (termList, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	numbers := make([]uint32, len(terms))
	for i, t := range terms {
		number, known := d.numbers[t]
		if !known {
			d.free -= len(t) + termOverhead
			if d.free < 0 {
				return nil, false
			}
			number = uint32(len(d.terms))
			d.numbers[t], d.terms = number, append(d.terms, t)
		}
		numbers[i] = number
	}
	slices.Sort(numbers)
	list, last := make([]byte, 0, 2*len(numbers)), uint32(0)
	for _, number := range slices.Compact(numbers) {
		list, last = binary.AppendUvarint(list, uint64(number-last)), number
	}
	if bytes.Equal(list, previous) {
		return previous, true
	}
	d.free -= len(list)
	if d.free < 0 {
		return nil, false
	}
	return bytes.Clone(list), true
}

// all returns all terms, in a slice that is indexed by term number. Later calls of encode do not
// change the result.
func (d *dictionary) all() []term {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.terms
}

func (d *dictionary) isFull() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.free < 0
}
