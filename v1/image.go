package v1

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
)

// maxDescription is the maximum size in bytes of an image's metadata files.
const maxDescription = 4 << 20

// DamageError means that the stored data is invalid, so that a retry does not help.
type DamageError struct {
	What string // the damaged part, such as "image 1f3b…: json"
	Err  error
}

func (e *DamageError) Error() string { return e.What + ": " + e.Err.Error() }

// Unwrap returns e.Err.
func (e *DamageError) Unwrap() error { return e.Err }

// Damage returns a DamageError with a formatted message.
func Damage(what, format string, args ...any) error {
	return &DamageError{what, fmt.Errorf(format, args...)}
}

var idPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

// Image is an image of the old registry: one layer on top of its ancestors, with its configuration.
type Image struct {
	ID     string
	Parent string // "" for a root
	// Size is the total size of the layer's files in bytes, as recorded by the builder; 0 if
	// unknown.
	Size int64
	// Empty reports whether the image changes only the configuration.
	Empty bool
	// JSON is the unmodified stored file.
	JSON []byte
}

// name returns how error messages refer to an image: "image" and the first 12 characters of its ID.
func name(id string) string {
	if len(id) > 12 {
		id = id[:12]
	}
	return "image " + id
}

// Image reads the metadata of an image from its file "json". It returns a DamageError if that file
// is missing or invalid.
func (s *Store) Image(ctx context.Context, id string) (*Image, error) {
	if !idPattern.MatchString(id) {
		return nil, Damage("image", "%.80q is not the id of an image, which has 64 hexadecimal digits", id)
	}
	b, err := s.description(ctx, jsonPath(id))
	if errors.Is(err, ErrNotExist) {
		return nil, Damage(name(id), "it is missing: there is no %s", jsonPath(id))
	}
	if err != nil {
		return nil, err
	}
	var v struct {
		ID        string          `json:"id"`
		Parent    string          `json:"parent"`
		Size      json.RawMessage `json:"Size"`
		Throwaway bool            `json:"throwaway"`
	}
	if err := json.Unmarshal(b, &v); err != nil {
		return nil, Damage(name(id), "its json cannot be read: %w", err)
	}
	if v.ID != id {
		return nil, Damage(name(id), "its json is that of image %.80q", v.ID)
	}
	img := &Image{ID: id, Parent: v.Parent, Empty: v.Throwaway, JSON: b}
	if json.Unmarshal(v.Size, &img.Size) != nil || img.Size < 0 {
		img.Size = 0
	}
	return img, nil
}

// Checksums returns the checksums that the old registry and its client stored for an image. An
// image may have none. The prefix of a checksum names its method:
//
//   - `sha256:` is the hash of the image's file "json", followed by a newline and the stored layer.
//   - `tarsum…:` is Docker's TarSum.
func (s *Store) Checksums(ctx context.Context, id string) ([]string, error) {
	b, err := s.description(ctx, checksumPath(id))
	if errors.Is(err, ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var list []string
	if json.Unmarshal(b, &list) == nil {
		return list, nil
	}
	return []string{string(bytes.TrimSpace(b))}, nil // the first versions of the old registry stored a plain string
}

// Unfinished reports whether the old registry has marked the upload of the image as incomplete.
func (s *Store) Unfinished(ctx context.Context, id string) (bool, error) {
	return s.Exists(ctx, unfinishedPath(id))
}

// Ancestry reads an image's ancestry file, which lists the IDs of the image, its parent, and so on
// up to the root image. It returns nil if the file does not exist.
func (s *Store) Ancestry(ctx context.Context, id string) ([]string, error) {
	b, err := s.description(ctx, ancestryPath(id))
	if errors.Is(err, ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	list := []string{}
	if err := json.Unmarshal(b, &list); err != nil {
		return nil, Damage(name(id), "its ancestry cannot be read: %w", err)
	}
	return list, nil
}

// description reads a metadata file of up to maxDescription bytes.
func (s *Store) description(ctx context.Context, path string) ([]byte, error) {
	r, err := s.Open(ctx, path, 0, -1)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if r.Size() > maxDescription {
		return nil, Damage(path, "it has %d bytes, at most %d are expected", r.Size(), maxDescription)
	}
	b := make([]byte, 0, r.Size())
	buf := bytes.NewBuffer(b)
	_, err = buf.ReadFrom(r)
	return buf.Bytes(), err
}
