package fsck

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// checkDistributionDigests verifies the digest of every blob that CNCF Distribution has stored
// through the storage driver.
func (r *run) checkDistributionDigests(ctx context.Context) error {
	err := r.files.Walk(ctx, distpath.Blobs, r.state.Path, func(p string, e driverfs.Entry) error {
		if !distpath.Parse(p).File {
			return nil
		}
		if err := r.checkDistributionDigest(ctx, p); err != nil {
			return err
		}
		r.state.Path = p
		r.advance(e.Size)
		return r.save()
	})
	if isMissing(err) {
		return nil
	}
	return err
}

func (r *run) checkDistributionDigest(ctx context.Context, p string) error {
	want := distpath.Parse(p).Digest
	if want.Algorithm != "sha256" {
		return nil
	}
	f, err := r.files.Open(ctx, p)
	if isMissing(err) {
		// The blob was quarantined or deleted. If an image needs it, checkDistributionImages
		// reports the loss.
		return nil
	}
	if err != nil {
		return err
	}
	content := f.Reader(ctx, 0, -1)
	defer content.Close()
	sum := sha256.New()
	buf := make([]byte, min(f.Info().Size+1, 1<<20))
	for {
		n, err := content.Read(buf)
		sum.Write(buf[:n])
		if err := r.throttle(ctx, n); err != nil {
			return err
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			r.report(check.Finding{Problem: check.UnreadableBlob, Path: p, Detail: err.Error(), Remedy: "run repair, then push the layer again"})
			return ctx.Err()
		}
	}
	got := hex.EncodeToString(sum.Sum(nil))
	if got == want.Hex {
		return nil
	}
	wrong := check.Finding{Problem: check.WrongDigest, Path: p, Detail: "its content is sha256:" + got, Remedy: "run repair to quarantine it, then push the layer again"}
	if !r.opt.DryRun {
		marked, err := r.checker.Quarantine(ctx, p)
		switch {
		case err != nil:
			wrong.Error = err.Error()
		case marked:
			wrong.Detail += "; quarantined"
			wrong.Remedy = "push the layer again"
		default:
			return nil // the file was changed during the check
		}
	}
	r.report(wrong)
	return nil
}
