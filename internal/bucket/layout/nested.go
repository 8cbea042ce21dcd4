package layout

import (
	"context"
	"errors"
	"regexp"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// maxSearched limits how many objects FindNested lists.
const maxSearched = 10_000

// nestedKey matches the keys with which the listing of a backup below the prefix can begin.
var nestedKey = regexp.MustCompile(`^(.+)/(` + AuditPrefix + `|` + blobsPrefix + `|` + partsPrefix + `|` + regexp.QuoteMeta(identityKey) + `$)`)

var errSearchEnded = errors.New("the search has ended")

// FindNested returns the relative path of a backup below the prefix, or "" if it finds none.
func (b *Bucket) FindNested(ctx context.Context) (path string, err error) {
	var candidate string
	searched := 0
	err = b.List(ctx, "", func(o s3.Object) error {
		searched++
		if searched > maxSearched {
			return errSearchEnded
		}
		match := nestedKey.FindStringSubmatch(o.Key)
		if match == nil || match[1] == candidate {
			return nil
		}
		candidate = match[1]
		return b.List(ctx, candidate+"/"+identityKey, func(s3.Object) error {
			path = candidate
			return errSearchEnded
		})
	})
	if errors.Is(err, errSearchEnded) {
		return path, nil
	}
	return "", err
}
