package contents

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Fingerprint returns a value that changes with each push, each deletion, and each change of a
// token, a block, an exception, or an image's findings, in any process. It costs much less than a
// scan. tokens lists the stored tokens, and may be nil.
//
// A push changes the value shortly before it writes its tag. A scan that starts as soon as the
// value changes may therefore still miss that tag.
func Fingerprint(ctx context.Context, registry *images.Store, tokens func(context.Context, func(stored []byte) error) error) (string, error) {
	ctx = store.IgnoreGaps(kv.AsOf(ctx, time.Now()))
	names, _, err := registry.Repositories(ctx, "", math.MaxInt)
	if err != nil {
		return "", err
	}
	repositories, err := registry.LocalFingerprints(ctx, names)
	if err != nil {
		return "", err
	}
	scanned, err := scans.New(registry).LastChange(ctx)
	if err != nil {
		return "", err
	}
	blocks, err := registry.DB().Records().ListAll(ctx, db.BlocksList, db.FollowedBlocksList)
	if err != nil {
		return "", err
	}
	approved, err := exceptions.Version(ctx, registry)
	if err != nil {
		return "", err
	}
	hash := sha256.New()
	hash.Write([]byte(approved))
	for _, list := range blocks {
		for e := range list.All() {
			hash.Write(binary.AppendUvarint([]byte(e.Name), uint64(e.Timestamp)))
		}
	}
	hash.Write(binary.AppendUvarint(nil, uint64(scanned)))
	for _, r := range repositories {
		hash.Write([]byte(r.Fingerprint))
	}
	if tokens != nil {
		err = tokens(ctx, func(stored []byte) error { hash.Write(stored); return nil })
	}
	return string(hash.Sum(nil)), err
}
