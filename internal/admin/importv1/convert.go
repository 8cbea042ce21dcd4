package importv1

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/elliptics-registry/elliptics-registry/v1"
)

// converted returns the blob that a layer was converted to. The first call for a layer performs the
// conversion, and stores the blob in the given repository.
func (im *Importer) converted(ctx context.Context, l *layer, repo string) (*blobState, error) {
	if l.state != nil {
		return l.state, nil
	}
	l.convertOnce.Do(func() {
		select {
		case im.slots <- struct{}{}:
			defer func() { <-im.slots }()
		case <-ctx.Done():
			l.fail = context.Cause(ctx)
			return
		}
		l.fail = im.retry(ctx, func() (err error) {
			l.made, err = im.convertLayer(ctx, l, repo)
			return err
		})
		im.progress.skipped.Add(max(l.source.Size, 0) - l.moved)
	})
	return l.made, l.fail
}

// convertLayer reads a layer, checks it and stores its blob.
func (im *Importer) convertLayer(ctx context.Context, l *layer, repo string) (*blobState, error) {
	img, err := im.source.Image(ctx, l.id)
	if err != nil {
		return nil, err
	}
	var state *blobState
	if l.source.Size <= 0 {
		if state, err = l.check(contents{}, newChecksum(img)); err != nil {
			return nil, err
		}
	} else {
		if state, err = im.convertCopies(ctx, l, img, repo); err != nil {
			return nil, err
		}
	}
	if err := im.target.save(ctx, layerStateName(l.id), state); err != nil {
		return nil, err
	}
	return state, nil
}

// convertCopies converts a layer of which the Elliptics groups may hold different copies. It tries
// the copies from newest to oldest, until it finds one that is not damaged.
func (im *Importer) convertCopies(ctx context.Context, l *layer, img *v1.Image, repo string) (*blobState, error) {
	path := v1.LayerPath(l.id)
	copies, err := im.source.Copies(ctx, path)
	if err != nil {
		return nil, err
	}
	var failed error
	for i, c := range copies {
		open := func() (*v1.Reader, error) { return im.source.OpenCopy(ctx, path, c) }
		if i == 0 {
			// Read the newest copy with Open, which can fail over to another group that has an
			// identical copy. OpenCopy reads from only one group.
			open = func() (*v1.Reader, error) { return im.source.Open(ctx, path, 0, -1) }
		}
		source, err := open()
		if err != nil {
			return nil, err
		}
		state, err := im.convertStream(ctx, l, img, repo, source)
		source.Close()
		if !errors.As(err, new(*v1.DamageError)) {
			return state, err
		}
		if failed == nil {
			failed = err
		}
	}
	return nil, failed
}

func (im *Importer) convertStream(ctx context.Context, l *layer, img *v1.Image, repo string, source io.Reader) (*blobState, error) {
	im.progress.bytesDone.Add(-l.moved)
	l.moved = 0
	sum := newChecksum(img)
	blob := im.target.newUpload(ctx, repo)
	c, err := convert(limited{ctx, im, l, io.TeeReader(source, sum)}, blob)
	var state *blobState
	if err == nil {
		state, err = l.check(c, sum)
	}
	if content, ok := errors.AsType[errContent](err); ok {
		err = l.damage("%w", content.err)
	}
	if err != nil {
		return state, errors.Join(err, blob.cancel())
	}
	if state.Empty {
		return state, blob.cancel()
	}
	desc, err := blob.commit()
	if err != nil {
		return nil, fmt.Errorf("target: %w", err)
	}
	im.progress.written.Add(desc.Size)
	state.Digest = desc.Digest
	state.Size = desc.Size
	state.DiffID = c.diffID
	return state, nil
}

func (l *layer) damage(format string, args ...any) error {
	return v1.Damage("layer of image "+l.id, format, args...)
}

// check verifies a layer that has been read against the checksums in the old registry, and against
// the size in the image's json file.
func (l *layer) check(c contents, sum hash.Hash) (*blobState, error) {
	state := &blobState{Source: l.source, Empty: c.entries == 0}
	if l.source.Size < 0 && l.empty {
		return state, nil
	}
	verified, warnings, err := verifyChecksum(l.source.Checksums, sum)
	if err != nil {
		return nil, l.damage("%w", err)
	}
	state.Warnings = warnings
	if !c.sizeFits(l.declaredSize) {
		wrong := fmt.Sprintf("its json announces %d bytes of files, it has %d", l.declaredSize, c.files)
		// A size mismatch counts as damage only if no checksum was verified. A matching checksum
		// proves that the layer is unchanged since its push, so the mismatch is then only a
		// warning.
		if !verified {
			return nil, l.damage("%s", wrong)
		}
		state.Warnings = append(state.Warnings, wrong)
	}
	return state, nil
}
