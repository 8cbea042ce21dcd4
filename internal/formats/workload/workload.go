// Package workload reads which images are in use from the output of kubectl or docker.
package workload

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// These constants limit the input that Read accepts.
const (
	// MaxReferences limits the number of distinct image references in the input.
	MaxReferences = 20_000
	// maxOccurrences limits the number of lines in the input or, for JSON, the number of Kubernetes
	// objects and containers. Duplicates count too.
	maxOccurrences = 2_000_000
	// maxText is the maximum length of a line or of an image reference, in bytes.
	maxText = 1024
	// maxInput is the maximum size of the whole input, in bytes.
	maxInput = 4 << 30
	// maxIgnored limits the length of List.Ignored.
	maxIgnored = 1000
)

// acceptedForms is the remedy for input in an unknown format.
const acceptedForms = `give the output of "kubectl get -o json", or one reference on each line, as "docker inspect --format '{{.Config.Image}}'" prints`

// Reference is a normalized reference to an image.
type Reference struct {
	Host, Path string // such as docker.io and library/alpine
	// Version is a digest or a tag. If the parsed reference has both, Version is the digest,
	// because container runtimes ignore the tag in that case.
	Version string
}

// ParseReference parses an image reference, and fills in the same defaults as a container runtime.
// For example, "alpine" becomes docker.io/library/alpine:latest.
func ParseReference(text string) (Reference, error) {
	if len(text) > maxText {
		return Reference{}, fmt.Errorf("%.80q is longer than %d bytes", withoutLogin(text), maxText)
	}
	named, err := reference.ParseDockerRef(text)
	if err != nil {
		return Reference{}, fmt.Errorf("%.80q is not an image reference", withoutLogin(text))
	}
	r := Reference{Host: reference.Domain(named), Path: reference.Path(named)}
	switch named := named.(type) {
	case reference.Digested:
		r.Version = named.Digest().String()
	case reference.Tagged:
		r.Version = named.Tag()
	}
	return r, nil
}

// withoutLogin hides the user and password of a URL that was mistaken for an image reference.
func withoutLogin(text string) string {
	name, _, _ := strings.Cut(text, "@sha256:")
	end := strings.LastIndexByte(name, '@')
	if end < 0 {
		return text
	}
	scheme, _, hasScheme := strings.Cut(name[:end], "://")
	if hasScheme && !strings.Contains(scheme, ":") {
		return scheme + "://xxxxx" + text[end:]
	}
	return "xxxxx" + text[end:]
}

func (r Reference) hasDigest() bool { return strings.Contains(r.Version, ":") }

func (r Reference) String() string {
	if r.hasDigest() {
		return r.Host + "/" + r.Path + "@" + r.Version
	}
	return r.Host + "/" + r.Path + ":" + r.Version
}

// List holds the images that Read has found in its input. Each field is sorted, and has no
// duplicates.
type List struct {
	References []string // formatted by Reference.String
	// IDs are local image IDs, which name neither a repository nor a manifest.
	IDs []string
	// Invalid lists the malformed image references in Kubernetes objects. They do not make Read
	// fail, because one user's typo must not stop a whole cluster from reporting its running
	// images.
	Invalid []string
	// Ignored lists the images that JSON members named "image" mention outside of any container,
	// unless they are also in References.
	Ignored []string
	// Inferred lists the References that combine a container's repository with a digest that its
	// node knows under another name. Such a digest may not exist in that repository.
	Inferred []string
	// Partial is true if the input ends with a page of the Kubernetes API that is not the last.
	Partial bool
}

// Read returns the images that the input names. The input is either Kubernetes objects in JSON, or
// text with one image reference on each line. It may be in UTF-16 with a byte order mark. Read
// fails if the input is malformed, is too large, names too many images, or has no valid reference.
// Its memory use does not depend on the length of the input.
func Read(r io.Reader) (*List, error) {
	limited := &io.LimitedReader{R: r, N: maxInput + 1}
	in := bufio.NewReaderSize(transform.NewReader(limited, unicode.BOMOverride(transform.Nop)), 64<<10)
	c := &collector{
		parsed: make(map[string]Reference), references: make(map[Reference]bool), inferred: make(map[Reference]bool),
		ignored: make(map[Reference]bool), ids: make(map[string]bool), invalid: make(map[string]bool),
	}
	read := c.readLines
	start, _ := in.Peek(maxText)
	if start = bytes.TrimSpace(start); len(start) > 0 && (start[0] == '{' || start[0] == '[') {
		read = c.readJSON
	}
	switch err := read(in); {
	case limited.N == 0:
		return nil, fmt.Errorf("the input is larger than %d GiB; report each namespace as an environment", maxInput>>30)
	case err != nil:
		return nil, err
	case len(c.references) == 0:
		return nil, errors.New("the input names no image; " + acceptedForms)
	}
	maps.DeleteFunc(c.ignored, func(r Reference, _ bool) bool { return c.references[r] })
	return &List{
		References: sorted(c.references), Ignored: sorted(c.ignored), Inferred: sorted(c.inferred),
		IDs: slices.Sorted(maps.Keys(c.ids)), Invalid: slices.Sorted(maps.Keys(c.invalid)), Partial: c.partial,
	}, nil
}

func sorted(set map[Reference]bool) (names []string) {
	for r := range set {
		names = append(names, r.String())
	}
	slices.Sort(names)
	return names
}

// collector accumulates the images that Read finds while it parses the input.
type collector struct {
	// parsed caches the result of parsing each image name. The value is the zero Reference if the
	// name is a local image ID or is invalid.
	parsed                        map[string]Reference
	references, inferred, ignored map[Reference]bool
	ids, invalid                  map[string]bool
	partial                       bool
	occurrences                   int
}

// imageID matches a local image ID. "docker ps" abbreviates it to 12 digits.
var imageID = regexp.MustCompile(`^(sha256:)?([0-9a-f]{12}|[0-9a-f]{64})$`)

// add records text as an image reference, a local image ID, or an invalid name. It returns the
// parsed reference in the first case, and the zero Reference otherwise.
func (c *collector) add(text string) Reference {
	text = text[:min(len(text), maxText+1)]
	r, known := c.parsed[text]
	if known || text == "" {
		return r
	}
	text = strings.Clone(text) // A substring would keep the whole of a long value in memory.
	var err error
	if imageID.MatchString(text) {
		c.ids[text] = true
	} else if r, err = ParseReference(text); err != nil {
		c.invalid[withoutLogin(text)] = true
	} else {
		c.references[r] = true
		delete(c.inferred, r)
	}
	c.parsed[text] = r
	return r
}

// count counts one more line, container, or Kubernetes object. It fails if the input now exceeds
// maxOccurrences or MaxReferences.
func (c *collector) count() error {
	c.occurrences++
	switch {
	case c.occurrences > maxOccurrences:
		return fmt.Errorf("the input has more than %d containers or lines; report each namespace as an environment", maxOccurrences)
	case max(len(c.parsed), len(c.references)) > MaxReferences:
		return fmt.Errorf("the input has more than %d different references; report each namespace as an environment", MaxReferences)
	}
	return nil
}

// readLines reads one image reference or ID from each line. It fails on any other nonempty line,
// because that line may be an error message of the command that produced the input.
func (c *collector) readLines(in io.Reader) error {
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxText)
	for lines.Scan() {
		line := strings.TrimSpace(lines.Text())
		c.add(line)
		if err := c.count(); err != nil {
			return err
		}
		if len(c.invalid) > 0 {
			return fmt.Errorf("line %d: %.80q is not an image reference; %s", c.occurrences, withoutLogin(line), acceptedForms)
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("line %d is longer than %d bytes; %s", c.occurrences+1, maxText, acceptedForms)
	}
	return lines.Err()
}
