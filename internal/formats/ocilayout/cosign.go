package ocilayout

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// CosignAttachments describes the signatures and attestations in a layout from "cosign save", which
// gives its entries a kind instead of a tag.
type CosignAttachments struct {
	Subject  digest.Digest            // the image or index that they belong to
	Suffixes map[digest.Digest]string // the end of each manifest's tag: ".sig" or ".att"
	// Referrers are the manifests of the bundles, which cosign saves, but omits from index.json.
	Referrers []digest.Digest
}

var errNoSubject = errors.New(`the layout has cosign's signatures or attestations, but not exactly one image that they belong to; give "cosign save" an empty directory`)

// CosignAttachments returns no attachments if another program has written the layout.
func (r *Reader) CosignAttachments(ctx context.Context, repository string) (CosignAttachments, error) {
	found := CosignAttachments{Suffixes: make(map[digest.Digest]string)}
	subjects := make(map[digest.Digest]bool)
	err := r.entries(ctx, repository, func(e *entry) error {
		switch e.Annotations.Kind {
		case "dev.cosignproject.cosign/image", "dev.cosignproject.cosign/imageIndex":
			found.Subject = e.Digest
			subjects[e.Digest] = true
		case "dev.cosignproject.cosign/sigs":
			found.Suffixes[e.Digest] = ".sig"
		case "dev.cosignproject.cosign/atts":
			found.Suffixes[e.Digest] = ".att"
		}
		return nil
	})
	if err != nil {
		return CosignAttachments{}, err
	}
	hasSubject := len(subjects) == 1 && found.Subject.Validate() == nil
	if len(found.Suffixes) > 0 && !hasSubject {
		return CosignAttachments{}, errNoSubject
	}
	if len(subjects) > 0 {
		found.Referrers, err = r.findReferrers(ctx, repository, subjects)
	}
	return found, err
}

// maxReferrer is the size in bytes above which a blob is not taken for a manifest.
const maxReferrer = 4 << 20

// findReferrers searches the blobs of a layout for the manifests that refer to one of the subjects,
// as "cosign load" does.
func (r *Reader) findReferrers(ctx context.Context, repository string, subjects map[digest.Digest]bool) ([]digest.Digest, error) {
	var found []digest.Digest
	err := r.files.blobs(ctx, func(_ string, d digest.Digest) error {
		file, size, err := r.Open(ctx, repository, d)
		if errors.Is(err, fs.ErrNotExist) { // The blob belongs to another layout.
			return nil
		}
		if err != nil {
			return err
		}
		defer func() { _ = file.Close() }()
		if size > maxReferrer {
			return nil
		}
		content, err := io.ReadAll(io.LimitReader(file, maxReferrer))
		if err != nil {
			return err
		}
		var m v1.Manifest
		isManifest := json.Unmarshal(content, &m) == nil && m.SchemaVersion == 2
		if isManifest && m.Subject != nil && subjects[m.Subject.Digest] {
			found = append(found, d)
		}
		return nil
	})
	slices.Sort(found)
	return slices.Compact(found), err
}
