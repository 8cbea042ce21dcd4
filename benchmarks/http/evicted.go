package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

const (
	// smallestLocal and ampleLocal are values for the setting bucket.local, which limits the bytes
	// of layers on the disk. smallestLocal is the lowest allowed value, and ampleLocal is large
	// enough for the layers of every benchmark.
	smallestLocal = 16 << 20
	ampleLocal    = 1 << 40

	pulledRepository = "bench/app"
)

// session starts a registry, calls use, and stops the registry. Unlike withServer, it keeps the
// registry's data, so a later session can continue with it.
func session(start func() (*server, error), use func(*server, *load.Client) error) error {
	s, err := start()
	if err != nil {
		return err
	}
	client := load.NewClient(s.url)
	defer client.Close()
	return errors.Join(use(s, client), s.stop())
}

// tagOf returns the tag under which an image is pushed and pulled.
func tagOf(image *load.Image) string { return image.Manifest.Digest[len("sha256:"):] }

// evictAll makes the registry evict all layers of the images, and waits until it has done so. To
// force the eviction, it pushes a filler layer that is as large as bucket.local.
func (b *buckets) evictAll(ctx context.Context, dir string, c *load.Client, images []*load.Image) error {
	// Finish the backup before pushing the filler layer, because a layer can be evicted only once
	// the bucket has it. If an image's layer were still being uploaded, the registry could evict
	// the filler instead. The image's layer would then fit on the disk, and would never be evicted.
	if err := b.sync(ctx, dir); err != nil {
		return err
	}
	if err := c.PushImage(ctx, pulledRepository, "filler", load.NewImage("filler", 1, smallestLocal)); err != nil {
		return err
	}
	layers := 1
	for _, image := range images {
		layers += len(image.Layers)
	}
	if err := b.sync(ctx, dir); err != nil {
		return err
	}
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(500 * time.Millisecond) {
		var status struct {
			Evicted int `json:"evicted_blobs"`
		}
		text, failed := exec.CommandContext(ctx, b.ours, "bucket", "status", "--json", "--config", filepath.Join(dir, "config.yml")).Output()
		if err := json.Unmarshal(text, &status); err != nil {
			return fmt.Errorf("bucket status: %w", errors.Join(failed, err))
		}
		if status.Evicted >= layers {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("only %d of %d layers were evicted: %s", status.Evicted, layers, text)
		}
	}
}
