package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
)

// These constants limit the work for one configuration. Container runtimes support far fewer
// layers.
const (
	MaxConfigBytes   = 4 << 20
	maxConfigEntries = 20_000
	maxDiffIDs       = 1000
)

// ErrConfigTooLarge means that ReadBuild does not examine a configuration.
var ErrConfigTooLarge = errors.New("the image's configuration is too large")

// StoredBuild reads the configuration of a live or restorable manifest. The result is empty if that
// is missing, damaged, or not that of an image.
func (s *Store) StoredBuild(ctx context.Context, repository string, doc *db.Document) (build *denylist.Build, _ error) {
	if doc.Config == nil {
		return new(denylist.Build), nil
	}
	config, err := s.BlobEvenIfDeleted(ctx, repository, doc.Config.Digest)
	if err == nil {
		build, err = ReadBuild(ctx, config)
	}
	if errors.Is(err, ErrBlobUnknown) || errors.Is(err, ErrConfigTooLarge) || isDestroyed(err) {
		return new(denylist.Build), nil
	}
	return build, err
}

// ReadBuild reads the configuration of an image. The result is empty if the configuration is
// invalid.
func ReadBuild(ctx context.Context, config *Blob) (*denylist.Build, error) {
	if config.Size > MaxConfigBytes {
		return nil, ErrConfigTooLarge
	}
	r := config.Reader(ctx, 0, -1)
	text, err := io.ReadAll(r)
	if err := errors.Join(err, r.Close()); err != nil {
		return nil, err
	}
	if config.Digest.Algorithm().FromBytes(text) != config.Digest { // A cache may proxy it unverified.
		return nil, fmt.Errorf("%s: %w, because its content has another digest", config.Digest, ErrBlobUnknown)
	}
	// Unlike v1.Image, this type tolerates malformed times and settings.
	var parsed struct {
		v1.Platform
		RootFS struct {
			DiffIDs []digest.Digest `json:"diff_ids"`
		} `json:"rootfs"`
		Config  json.RawMessage `json:"config"`
		History []struct {
			CreatedBy string `json:"created_by"`
		} `json:"history"`
	}
	err = jsonlimit.Unmarshal(text, &parsed, maxConfigEntries)
	if errors.Is(err, jsonlimit.ErrTooManyValues) || len(parsed.RootFS.DiffIDs) > maxDiffIDs {
		return nil, ErrConfigTooLarge
	}
	if err != nil {
		return new(denylist.Build), nil
	}
	b := &denylist.Build{Platform: PlatformKey(&parsed.Platform), DiffIDs: parsed.RootFS.DiffIDs, Settings: settingsOf(parsed.Config)}
	for _, step := range parsed.History {
		b.Commands = append(b.Commands, step.CreatedBy)
	}
	return b, nil
}

// settingsOf returns the same text for a missing and an empty setting, because converters differ in
// which they write.
func settingsOf(config json.RawMessage) string {
	var s struct {
		Entrypoint, Cmd, Env []string
		User, WorkingDir     string
	}
	if len(config) > 0 && json.Unmarshal(config, &s) != nil {
		return string(config)
	}
	return fmt.Sprintf("%q %q %q %q %q", s.Entrypoint, s.Cmd, s.Env, s.User, s.WorkingDir)
}
