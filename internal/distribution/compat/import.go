package compat

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// Overlap is how long Distribution may keep receiving pushes after this registry has started,
	// as it does in a rolling update.
	Overlap = 3 * time.Minute

	progressInterval = 2 * time.Second
	// linkOverhead estimates the bytes that the records of a manifest or a tag take.
	linkOverhead = 8 << 10
)

// Target is the registry that a volume is imported into.
type Target struct {
	Images   *images.Store
	Free     func() int64      // returns the free disk space in bytes
	Progress func(text string) // receives a message for waiting clients
	// Audit receives each tag that the import has set. It is called concurrently.
	Audit func(repository, tag string, d digest.Digest)
	Log   *slog.Logger
}

// outcome is the result of an import.
type outcome struct {
	refused map[images.ImageRef]error // the links that cannot be imported
	err     error                     // why the import did not finish
}

// ImportAtStart imports the pending links before the registry serves. It fails only if the first
// import cannot finish. Later, the registry has pushes of its own to serve, so Problems reports the
// failure instead.
func (v *Volume) ImportAtStart(ctx context.Context, t Target) error {
	if v.IsImported() {
		v.importAgain(ctx, t)
		return ctx.Err()
	}
	if err := t.Images.CheckOrigin(ctx); err != nil {
		return err
	}
	gc.New(t.Images, gc.Options{}).InitCursors(ctx)
	for range 2 { // The second pass adds what Distribution has received during the first.
		if err := v.importPending(ctx, t); err != nil {
			return err
		}
	}
	return v.writeFile(importedFile, nil)
}

// ImportAfter waits for the end of an overlap with Distribution, and imports the pending links.
func (v *Volume) ImportAfter(ctx context.Context, overlap time.Duration, t Target) {
	if sleep.For(ctx, overlap) == nil {
		v.importAgain(ctx, t)
		v.overlapEnded.Store(true)
	}
}

func (v *Volume) importAgain(ctx context.Context, t Target) {
	if err := v.importPending(ctx, t); err != nil && ctx.Err() == nil {
		t.Log.Warn("cannot import the latest pushes to Distribution", "error", err)
	}
}

func (v *Volume) importPending(ctx context.Context, t Target) error {
	refused, err := v.copyPending(ctx, t)
	switch {
	case (kv.IsNoSpace(err) || errors.Is(err, syscall.ENOSPC)) && !v.IsImported():
		err = v.explainFull(err)
	case errors.Is(err, fs.ErrPermission):
		err = fmt.Errorf("%w; make %s readable for user %d", err, v.oldFiles(), os.Getuid())
	}
	v.last.Store(&outcome{refused, err})
	return err
}

func (v *Volume) copyPending(ctx context.Context, t Target) (refused map[images.ImageRef]error, err error) {
	files, err := v.open()
	if err != nil {
		return nil, err
	}
	if files == nil {
		return nil, nil
	}
	changes, err := v.compare(ctx, files)
	if err != nil {
		return nil, err
	}
	if len(changes) == 0 {
		return nil, nil
	}
	began := time.Now()
	t.Progress("the registry is starting: measuring the images of Distribution")
	plan := newPass(importer.Content(files), t, transfer.Options{DryRun: true})
	if err := plan.run(ctx, changes, func(*receipt) error { return nil }); err != nil {
		return nil, err
	}
	needed := plan.bytes + plan.bytes/100 + plan.links*linkOverhead
	if free := t.Free(); needed > free {
		return nil, fmt.Errorf("%w (%s needed, %s free)", syscall.ENOSPC, size(needed), size(free))
	}

	p := newPass(importer.Content(files), t, transfer.Options{})
	stop := t.reportProgress(ctx, p.copier, plan.bytes)
	err = p.run(ctx, changes, v.writeReceipt)
	stop()
	for image, reason := range p.refused {
		t.Log.Warn("cannot import an image of Distribution", "image", image.String(), "error", reason)
	}
	if err == nil && p.links > 0 {
		t.Log.Info("imported the images of Distribution", "repositories", len(changes), "size", size(p.bytes),
			"took", time.Since(began).Round(time.Millisecond).String())
	}
	return p.refused, err
}

func (t Target) reportProgress(ctx context.Context, copier *transfer.Copier, total int64) (stop func()) {
	return loop.Start(ctx, func(ctx context.Context) {
		for range loop.NowAndEvery(ctx, progressInterval) {
			done := min(copier.Bytes(), total) // Retries read some bytes twice.
			text := fmt.Sprintf("importing the images of Distribution: %s of %s", size(done), size(total))
			t.Progress("the registry is " + text)
			t.Log.Info(text)
		}
	})
}

func size(bytes int64) string { return humanize.IBytes(uint64(max(bytes, 0))) }
