package ocilayout

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"
)

// CosignAttachments describes the signatures and attestations in a layout from "cosign save", which
// gives its entries a kind instead of a tag.
type CosignAttachments struct {
	Subject  digest.Digest            // the image or index that they belong to
	Suffixes map[digest.Digest]string // the end of each manifest's tag: ".sig" or ".att"
}

var errNoSubject = errors.New(`the layout has cosign's signatures or attestations, but not exactly one image that they belong to; give "cosign save" an empty directory`)

// CosignAttachments returns no suffixes if another program has written the layout.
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
	return found, nil
}
