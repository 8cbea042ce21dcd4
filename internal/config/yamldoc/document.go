// Package yamldoc reads the YAML of a configuration as a tree of nodes. It keeps values as they
// were written, and explains syntax errors by their likely cause. It does not depend on which keys
// the configuration has.
package yamldoc

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

const (
	// maxFile limits the size of a configuration file in bytes. maxNodes limits the number of keys
	// and values. Both include what aliases repeat.
	maxFile  = 4 << 20
	maxNodes = 200_000
)

// ReadFile reads a configuration file.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxFile+1))
}

// Parse reads the YAML document of a configuration. The result has no aliases, merge keys,
// or duplicate keys. The result is nil if the document is empty.
func Parse(text []byte) (*yaml.Node, error) {
	if len(text) > maxFile {
		return nil, fmt.Errorf("the file is larger than %d MiB, too large for a configuration", maxFile>>20)
	}
	text = credentials.ToUTF8(text)
	for i, line := range bytes.Split(text, []byte("\n")) {
		if !utf8.Valid(line) {
			return nil, atLine(i+1, "the line is not valid UTF-8; save the file as UTF-8")
		}
	}
	var document *yaml.Node
	for d := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var next yaml.Node
		if err := d.Decode(&next); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, explain(text, err)
		}
		content := next.Content[0]
		switch {
		case IsNull(content):
		case document != nil:
			return nil, atLine(content.Line, "a second YAML document begins here; remove the ---")
		default:
			document = content
		}
	}
	if document == nil {
		return nil, nil
	}
	r := resolver{within: make(map[*yaml.Node]bool)}
	return r.resolve(document)
}

// Error is a mistake in one line of a document.
type Error struct {
	Line int // begins with 1
	Text string
}

func (e *Error) Error() string { return fmt.Sprintf("line %d: %s", e.Line, e.Text) }

// atLine returns an error that names a line of the file.
func atLine(line int, format string, args ...any) error {
	return &Error{line, fmt.Sprintf(format, args...)}
}

// Invisible lists characters that look like a space or have no width, but that YAML treats as
// letters.
const Invisible = "\u00a0\u2007\u202f\u200b\u2060\ufeff\u3000"

// resolver copies a YAML document, and expands its aliases and merge keys.
type resolver struct {
	nodes  int
	bytes  int                 // the total length of the copied keys and values
	within map[*yaml.Node]bool // the anchors that are being copied, to detect cycles
}

func (r *resolver) resolve(n *yaml.Node) (*yaml.Node, error) {
	r.nodes++
	if r.nodes > maxNodes {
		return nil, atLine(n.Line, "the file has more than %d keys and values, too many for a configuration", maxNodes)
	}
	if n.Kind == yaml.AliasNode {
		n = n.Alias
		if r.within[n] {
			return nil, atLine(n.Line, "the value of anchor %s contains itself", n.Anchor)
		}
	}
	r.bytes += len(n.Value)
	if r.bytes > maxFile {
		return nil, atLine(n.Line, "the file is larger than %d MiB with its aliases expanded, too large for a configuration", maxFile>>20)
	}
	if n.Anchor != "" {
		r.within[n] = true
		defer delete(r.within, n)
	}
	to := *n
	to.Content, to.Anchor = nil, ""
	if n.Kind == yaml.MappingNode {
		return &to, r.mapping(&to, n.Content)
	}
	for _, below := range n.Content {
		item, err := r.resolve(below)
		if err != nil {
			return nil, err
		}
		to.Content = append(to.Content, item)
	}
	return &to, nil
}

// mapping copies the keys and values of a mapping. Explicit keys take precedence over merged keys
// (<<: *other).
func (r *resolver) mapping(to *yaml.Node, content []*yaml.Node) error {
	lines := make(map[string]int, len(content)/2)
	var merged []*yaml.Node
	for i := 0; i < len(content); i += 2 {
		key := content[i]
		if key.Kind == yaml.AliasNode {
			key = key.Alias
		}
		if key.Kind != yaml.ScalarNode {
			return atLine(key.Line, "a key must be a name, not a list or a section; text that begins with a bracket needs 'quotes'")
		}
		if first, size := utf8.DecodeRuneInString(key.Value); size > 1 && unicode.Is(unicode.Pd, first) {
			return atLine(key.Line, "%c is a typographic dash; the items of a list begin with -", first)
		}
		if strings.ContainsAny(key.Value, Invisible) {
			return atLine(key.Line, "the key %q has a no-break space or another invisible character; replace it with a space", key.Value)
		}
		r.bytes += len(key.Value)
		value, err := r.resolve(content[i+1])
		if err != nil {
			return err
		}
		if key.Tag == "!!merge" {
			switch {
			case value.Kind == yaml.SequenceNode:
				merged = append(merged, value.Content...)
			case !IsNull(value):
				merged = append(merged, value)
			}
			continue
		}
		if first, twice := lines[key.Value]; twice {
			return atLine(key.Line, "key %q already set in line %d", key.Value, first)
		}
		lines[key.Value] = key.Line
		to.Content = append(to.Content, key, value)
	}
	for _, m := range merged {
		if m.Kind != yaml.MappingNode {
			return atLine(m.Line, "<<: expected an alias of a section, such as <<: *common, or a list of them")
		}
		for i := 0; i < len(m.Content); i += 2 {
			if _, own := lines[m.Content[i].Value]; !own {
				lines[m.Content[i].Value] = m.Content[i].Line
				to.Content = append(to.Content, m.Content[i], m.Content[i+1])
			}
		}
	}
	return nil
}

// IsNull reports whether a value is missing or null.
func IsNull(n *yaml.Node) bool { return n == nil || n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// Get returns the value of a key, or nil if the key is missing.
func Get(n *yaml.Node, key string) *yaml.Node {
	if n != nil && n.Kind == yaml.MappingNode {
		for i := 0; i < len(n.Content); i += 2 {
			if n.Content[i].Value == key {
				return n.Content[i+1]
			}
		}
	}
	return nil
}

// Put sets the value of a key.
func Put(n *yaml.Node, key string, value *yaml.Node) {
	for i := 0; i < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			n.Content[i+1] = value
			return
		}
	}
	n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: key}, value)
}
