package layout

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Probe tries each operation that a backup needs, on temporary objects, and returns the first
// error.
func (b *Bucket) Probe(ctx context.Context) error {
	prefix, content := probesPrefix+b.NewID()+"/", []byte("elliptics-registry is checking this bucket\n")
	if err := b.Put(ctx, prefix+"put", content); err != nil {
		return err
	}
	keys := []string{prefix + "multipart", prefix + "put"}
	err := b.probeUploads(ctx, prefix, content)
	if err == nil {
		err = b.probeReads(ctx, prefix, keys, content)
	}
	if deleted := b.DeleteAll(ctx, keys); err == nil {
		err = deleted
	}
	return err
}

// ProbePart starts a multipart upload, sends one part of size bytes, and aborts the upload. It
// detects proxies that refuse large requests.
func (b *Bucket) ProbePart(ctx context.Context, size int) error {
	u, err := b.StartUpload(ctx, probesPrefix+b.NewID()+"/part")
	if err != nil {
		return err
	}
	_, err = b.PutPart(ctx, u, 1, make([]byte, size))
	aborted := b.AbortUpload(ctx, u)
	if err != nil {
		return fmt.Errorf("cannot upload a part of %d MiB, as large layers need: %w", size>>20, err)
	}
	return aborted
}

func (b *Bucket) probeUploads(ctx context.Context, prefix string, content []byte) error {
	aborted, err := b.StartUpload(ctx, prefix+"aborted")
	if err != nil {
		return err
	}
	if err := b.AbortUpload(ctx, aborted); err != nil {
		return err
	}
	u, err := b.StartUpload(ctx, prefix+"multipart")
	if err != nil {
		return err
	}
	etag, err := b.PutPart(ctx, u, 1, content)
	if err == nil {
		_, err = b.Parts(ctx, u)
	}
	if err == nil {
		_, err = b.Uploads(ctx)
	}
	if err == nil {
		return b.FinishUpload(ctx, u, []string{etag})
	}
	_ = b.AbortUpload(ctx, u) // The first error matters more.
	return err
}

func (b *Bucket) probeReads(ctx context.Context, prefix string, keys []string, content []byte) error {
	listed := 0
	if err := b.List(ctx, prefix, func(s3.Object) error { listed++; return nil }); err != nil {
		return err
	}
	if listed != len(keys) {
		return fmt.Errorf("%s does not list new objects immediately; use a server with strongly consistent listings", b)
	}
	for _, key := range keys {
		const offset = 3
		body, _, err := b.Get(ctx, key, offset, int64(len(content))-offset)
		if err != nil {
			return err
		}
		var got bytes.Buffer
		_, err = got.ReadFrom(io.LimitReader(body, int64(len(content))))
		_ = body.Close()
		if err != nil || !bytes.Equal(got.Bytes(), content[offset:]) {
			return fmt.Errorf("%s does not return the bytes that were written; check the server and its proxies", b)
		}
	}
	return nil
}
