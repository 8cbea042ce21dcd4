package driver

import (
	"context"
	"errors"
	"net/http"
	"path"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distgc"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// This file has the driver's half of the protocol that package distgc describes.

// putFile writes a file. If that is a link, putFile fails unless the link's target is complete and
// safe from running collections.
func (d *fileDriver) putFile(ctx context.Context, p string, content []byte) error {
	at := distpath.Parse(p)
	target, isDigest := distpath.ParseDigest(string(content))
	if !at.File || !isDigest || at.Kind == distpath.Blob {
		return d.fs.Put(ctx, p, content)
	}
	// A request that writes several links needs one check before the first, and one after the last.
	reference, _ := ctx.Value("vars.reference").(string)
	pushesTag := method(ctx) == http.MethodPut && reference != "" && !strings.Contains(reference, ":")
	hasKeptBlob := ctx.Value("vars.uuid") != nil // An upload has just stored or found its blob.
	keeper := d.keeper(ctx)
	keeper.ToleratesLoss = method(ctx) != http.MethodPut && method(ctx) != http.MethodPost
	image := distpath.Path{Kind: at.Kind, Repository: at.Repository, Digest: target}
	var err error
	var checksAfter bool
	switch at.Kind {
	case distpath.Layer:
		if !hasKeptBlob {
			err = keeper.KeepTarget(ctx, image)
		}
	case distpath.Manifest:
		err = keeper.KeepTarget(ctx, image)
		checksAfter = !pushesTag
	case distpath.Tag:
		image.Kind = distpath.Manifest
		if !pushesTag {
			err = keeper.Keep(ctx, image)
		}
		checksAfter = true
	}
	if err != nil {
		return err
	}
	if err := d.fs.Put(ctx, p, content); err != nil {
		return err
	}
	if !checksAfter {
		return nil
	}
	return keeper.Confirm(ctx, image)
}

// keepFound keeps a file that a push may rely on. If something below the file is gone, the file
// counts as missing, so that the client sends it again.
func (d *fileDriver) keepFound(ctx context.Context, p string, info driverfs.Info) error {
	verb := method(ctx)
	if d.mode != Serve || verb == http.MethodGet || verb == http.MethodDelete {
		return nil
	}
	at := distpath.Parse(p)
	if at.Kind == distpath.Manifest && verb == http.MethodPut {
		d.foundManifests.put(ctx, p, struct{}{})
	}
	if !info.NeedsKeeping() || !isCollectable(at) {
		return nil
	}
	err := d.keeper(ctx).Keep(ctx, at)
	switch {
	case errors.Is(err, distgc.ErrIncomplete):
		return driverfs.ErrNotExist
	case err != nil && verb == http.MethodHead:
		// Pulls send this request too, and must work on a full disk. A push checks again.
		d.logger.Warn("could not take the mark of garbage off a file", "path", p, "error", err)
		return nil
	}
	return err
}

func (d *fileDriver) keeper(ctx context.Context) distgc.Keeper {
	k := distgc.Keeper{FS: d.fs}
	if method(ctx) != "" {
		// Distribution looks up exactly those platforms of an index that its settings require.
		k.IsOptional = func(link string) bool {
			_, isRequired := d.foundManifests.get(ctx, link)
			return !isRequired
		}
	}
	return k
}

// condemn precedes the deletion of p by Distribution's collector. If that deletion is interrupted,
// a later push keeps the file, instead of losing it to a tombstone in a minority of the groups.
func (d *fileDriver) condemn(ctx context.Context, p string) error {
	if d.mode != Collect || len(d.store.Groups().IDs) == 1 {
		return nil
	}
	for _, file := range []string{p, path.Join(p, distpath.Data), path.Join(p, distpath.Link)} {
		if isCollectable(distpath.Parse(file)) {
			return d.fs.Condemn(ctx, file)
		}
	}
	return nil
}

// isCollectable reports whether a path is a blob's data, or the link of a layer or a manifest.
func isCollectable(at distpath.Path) bool { return at.File && at.Kind != distpath.Tag }

func method(ctx context.Context) string {
	m, _ := ctx.Value("http.request.method").(string)
	return m
}
