package db

import (
	stdjson "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// The three bytes "{}," decode into a descriptor of 120 bytes. Both decoders of manifests therefore
// stop at maxReferences. A limit on all values, as in package jsonlimit, would refuse valid
// manifests.

var errTooManyReferences = fmt.Errorf("it names more than %d blobs or manifests", maxReferences)

// strictOptions returns the options for decoding one manifest of the given size in bytes.
func strictOptions(size int) json.Options {
	options := jsontext.AllowInvalidUTF8(true)
	if size <= maxReferences*len("{},") {
		return options
	}
	left := maxReferences + 2 // The config and the subject are descriptors too.
	count := func(*jsontext.Decoder, *v1.Descriptor) error {
		left--
		if left < 0 {
			return errTooManyReferences
		}
		return errors.ErrUnsupported // This selects the default decoding.
	}
	return json.JoinOptions(options, json.WithUnmarshalers(json.UnmarshalFromFunc(count)))
}

// unmarshalLeniently decodes a manifest with encoding/json, as other registries and clients do.
func unmarshalLeniently(content []byte, p *parsed) error {
	var lenient struct {
		parsed
		Layers    truncatedList `json:"layers"`
		Blobs     truncatedList `json:"blobs"`
		Manifests truncatedList `json:"manifests"`
	}
	err := stdjson.Unmarshal(content, &lenient)
	*p = lenient.parsed
	p.Layers = lenient.Layers
	p.Blobs = lenient.Blobs
	p.Manifests = lenient.Manifests
	return err
}

// truncatedList keeps at most one descriptor more than maxReferences. A longer list is not an error
// yet, because a duplicate key can still replace it.
type truncatedList []v1.Descriptor

func (l *truncatedList) UnmarshalJSON(data []byte) error {
	var entries []struct{} // These take no memory.
	if err := stdjson.Unmarshal(data, &entries); err != nil {
		return err
	}
	if len(entries) <= maxReferences {
		return stdjson.Unmarshal(data, (*[]v1.Descriptor)(l))
	}
	first := new([maxReferences + 1]v1.Descriptor)
	*l = first[:]
	return stdjson.Unmarshal(data, first)
}
