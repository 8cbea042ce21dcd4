package integrity

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// remedyRestore is the advice for content that does not match its digest. It covers both ordinary
// repositories and repositories that follow another registry, because one blob can belong to both.
const remedyRestore = `push or import the image again, or run "follow resume" if its repository follows another registry`

// CheckDigest reads a blob or manifest, and returns a finding if the content does not match its
// digest. It returns nil for an evicted blob, and for a record that is neither a blob nor a
// manifest. After each read, it calls throttle with the number of bytes read; throttle may block.
func (checker *Checker) CheckDigest(ctx context.Context, name string, rec *format.Record, throttle func(ctx context.Context, n int) error) (*check.Finding, error) {
	kind, rest, _ := strings.Cut(name, ":")
	switch {
	case !db.Visible(rec):
		return nil, nil
	case kind == "manifest":
		_, rest, _ = strings.Cut(rest, "@")
	case kind != "blob":
		return nil, nil
	}
	want := digest.Digest(rest)
	if want.Validate() != nil {
		return nil, nil //nolint:nilerr // a digest of an unknown algorithm cannot be checked
	}
	sum := want.Algorithm().Hash()
	r := checker.records.Reader(ctx, rec, 0, -1)
	defer r.Close()
	buf := make([]byte, min(rec.Size()+1, 1<<20))
	for {
		n, err := r.Read(buf)
		_, _ = sum.Write(buf[:n]) // never fails
		if terr := throttle(ctx, n); terr != nil {
			return nil, terr
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if errors.Is(err, store.ErrEvicted) {
			return nil, nil
		}
		if err != nil {
			now, rerr := checker.records.Read(ctx, name)
			if rerr != nil {
				return nil, rerr
			}
			if !db.Visible(now) && (now == nil || now.State != format.StateQuarantined) {
				return nil, nil // the record was removed concurrently
			}
			return &check.Finding{Problem: check.UnreadableBlob, Path: name, Detail: err.Error(), Remedy: "run repair, then " + remedyRestore}, ctx.Err()
		}
	}
	got := digest.NewDigest(want.Algorithm(), sum)
	if got == want {
		return nil, nil
	}
	return &check.Finding{Problem: check.WrongDigest, Path: name, Detail: fmt.Sprintf("its content is %s", got), Remedy: "run repair to quarantine it, then " + remedyRestore}, nil
}
