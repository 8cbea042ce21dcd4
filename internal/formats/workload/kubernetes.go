package workload

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"strings"
)

// maxValue limits the input that the parser reads for one Kubernetes object, in bytes. Kubernetes
// itself has a lower limit for an object.
const maxValue = 8 << 20

// volumePrefix keeps the names of volumes apart from those of containers.
const volumePrefix = "volume/"

// parser extracts the container images from Kubernetes objects in JSON. It finds containers at any
// depth of an object, so it needs no knowledge of the kinds of workloads, and also understands
// custom resources that have a pod template.
type parser struct {
	*collector
	in      *io.LimitedReader // the decoder's input, limited to maxValue bytes per object to bound memory
	decoder *jsontext.Decoder

	// specified and resolved hold the images of the current Kubernetes object, by the name of the
	// container, or by volumePrefix and the name of the volume. specified has the images from the
	// object's spec, and resolved has those from its status.
	specified, resolved map[string]Reference
}

// readJSON collects the images from a stream of JSON values. Each value is a Kubernetes object, a
// Kubernetes list (an object with "items"), or a JSON array of objects.
func (c *collector) readJSON(in io.Reader) error {
	p := &parser{collector: c, in: &io.LimitedReader{R: in, N: maxValue}, specified: make(map[string]Reference), resolved: make(map[string]Reference)}
	p.decoder = jsontext.NewDecoder(p.in, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	var err error
	for err == nil {
		err = p.item()
	}
	syntax, isSyntax := errors.AsType[*jsontext.SyntacticError](err)
	switch {
	case p.in.N == 0:
		return fmt.Errorf(`the input has an object of more than %d MiB; give the output of "kubectl get -o json"`, maxValue>>20)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the JSON input is incomplete; check whether kubectl has failed")
	case isSyntax:
		return fmt.Errorf(`the input is not valid JSON: %w at byte %d; give only the standard output of "kubectl get -o json"`, syntax.Err, syntax.ByteOffset)
	case errors.Is(err, io.EOF):
		return nil
	}
	return err
}

// item reads a Kubernetes object, or a list of them.
func (p *parser) item() error {
	p.in.N = maxValue
	if p.decoder.PeekKind() == '[' {
		return p.array(p.item)
	}
	err := p.object(func(name string) error {
		if name == "items" {
			return p.array(p.item)
		}
		return p.member(name)
	})
	if err != nil {
		return err
	}
	// If a Kubernetes node has pulled the same image under several names, a container's status may
	// name a different repository than its spec. The digest in the status is still right, so also
	// record that digest with the repository from the spec.
	for container, resolved := range p.resolved {
		if r := p.specified[container]; r.Path != "" && !r.hasDigest() && resolved.hasDigest() {
			r.Version = resolved.Version
			if !p.references[r] {
				p.references[r] = true
				p.inferred[r] = true
			}
		}
	}
	clear(p.specified)
	clear(p.resolved)
	return p.count()
}

// member reads the value of the named JSON member, and searches it for images recursively.
func (p *parser) member(name string) error {
	switch name {
	case "containers", "initContainers", "ephemeralContainers":
		return p.array(func() error { return p.container("image", p.specified) })
	case "containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses":
		return p.array(func() error { return p.container("imageID", p.resolved) })
	case "volumes":
		if p.decoder.PeekKind() == '[' {
			return p.array(p.volume)
		}
	case "container", "script": // the steps of Argo Workflows
		return p.search(p.stepMember)
	case "image":
		if p.decoder.PeekKind() == '"' {
			return p.ignore()
		}
		return p.container("reference", nil) // a Kubernetes volume that mounts an image
	case "seccompProfile":
		return p.object(func(string) error { return p.container("ref", nil) }) // Only "oci" is an object.
	case "metadata":
		return p.metadata()
	case "conditions", "tolerations", "projected": // These members are large, and never name an image.
		return p.skip()
	}
	return p.search(p.member)
}

// search reads an object or nested arrays of objects, and calls member for each of their members.
func (p *parser) search(member func(name string) error) error {
	if p.decoder.PeekKind() == '[' {
		return p.array(func() error { return p.search(member) })
	}
	return p.object(member)
}

// stepMember is like member, but for an object that is itself a container.
func (p *parser) stepMember(name string) error {
	if name != "image" || p.decoder.PeekKind() != '"' {
		return p.member(name)
	}
	image, err := p.text()
	if err != nil {
		return err
	}
	p.add(strings.TrimSpace(image))
	return p.count()
}

// ignore reads a string that may name an image, but belongs to no container.
func (p *parser) ignore() error {
	text, err := p.text()
	if err != nil {
		return err
	}
	if len(p.ignored) >= maxIgnored {
		return nil
	}
	if r, invalid := ParseReference(text); invalid == nil {
		p.ignored[r] = true
	}
	return nil
}

// metadata reads the metadata of an object. That of a list says whether more pages follow.
func (p *parser) metadata() error {
	isTopLevel := p.decoder.StackDepth() == 1
	value, err := p.decoder.ReadValue()
	if err == nil && isTopLevel {
		var list struct{ Continue string }
		p.partial = json.Unmarshal(value, &list) == nil && list.Continue != ""
	}
	return err
}

// container reads a JSON object that describes a container, and collects the container's image. key
// names the JSON member that holds the image, such as "image" or "imageID". If byName is not nil,
// the image is also stored in that map, under the container's name.
func (p *parser) container(key string, byName map[string]Reference) error {
	var container, image, pinned string
	err := p.object(func(name string) (err error) {
		switch {
		case name == "volumeMounts" && key == "imageID":
			err = p.array(p.mountStatus)
		case name == "securityContext":
			err = p.object(p.member)
		case p.decoder.PeekKind() != '"':
			err = p.skip()
		case name == "name":
			container, err = p.text()
		case name == key:
			image, err = p.text()
		case name == "imageDigest":
			pinned, err = p.text()
		default:
			err = p.skip()
		}
		return err
	})
	if err != nil {
		return err
	}
	// Docker's IDs begin with docker:// or docker-pullable://.
	isID := key == "imageID" || key == "imageRef"
	if _, rest, hasScheme := strings.Cut(image, "://"); hasScheme && isID {
		image = rest
	}
	r := p.add(strings.TrimSpace(image))
	if r.Path != "" && strings.HasPrefix(pinned, "sha256:") {
		// In imageDigest, Amazon ECS gives only the digest, and Knative a complete reference.
		pinned = r.Host + "/" + r.Path + "@" + pinned
	}
	r = cmp.Or(r, p.add(pinned))
	if byName != nil {
		byName[container] = r
	}
	return p.count()
}

// volume reads a volume of a pod's spec, which may mount an image.
func (p *parser) volume() error {
	return p.named(p.specified, func(member string, found map[string]Reference) error {
		if member == "image" && p.decoder.PeekKind() == '{' {
			return p.container("reference", found)
		}
		return p.member(member)
	})
}

// mountStatus reads a volume mount of a container's status, which has the digest of a mounted image
// if the feature gate ImageVolumeWithDigest is on.
func (p *parser) mountStatus() error {
	return p.named(p.resolved, func(member string, found map[string]Reference) error {
		if member != "volumeStatus" {
			return p.skip()
		}
		return p.object(func(string) error { return p.container("imageRef", found) })
	})
}

// named reads an object with the name of a volume, and calls read for its other members. It stores
// the image that read adds to found in byName.
func (p *parser) named(byName map[string]Reference, read func(member string, found map[string]Reference) error) error {
	var volume string
	found := make(map[string]Reference)
	err := p.object(func(member string) (err error) {
		if member == "name" && p.decoder.PeekKind() == '"' {
			volume, err = p.text()
			return err
		}
		return read(member, found)
	})
	for _, r := range found {
		byName[volumePrefix+volume] = r
	}
	return err
}

// object reads a JSON object, and calls the function member for each of its members. If the next
// JSON value is not an object, that value is skipped.
func (p *parser) object(member func(name string) error) error {
	return p.composite('{', '}', func() error {
		name, err := p.text()
		if err != nil {
			return err
		}
		return member(name)
	})
}

// array reads a JSON array, and calls the function element for each of its elements. If the next
// JSON value is not an array, that value is skipped.
func (p *parser) array(element func() error) error { return p.composite('[', ']', element) }

func (p *parser) composite(begin, end jsontext.Kind, next func() error) error {
	if p.decoder.PeekKind() != begin {
		return p.skip()
	}
	_, err := p.decoder.ReadToken()
	for err == nil && p.decoder.PeekKind() != end {
		err = next()
	}
	if err == nil {
		_, err = p.decoder.ReadToken()
	}
	return err
}

func (p *parser) text() (string, error) {
	token, err := p.decoder.ReadToken()
	if err != nil {
		return "", err
	}
	return token.String(), nil
}

// skip skips a value. ReadValue is faster than SkipValue, which reads token by token.
func (p *parser) skip() error {
	_, err := p.decoder.ReadValue()
	return err
}
