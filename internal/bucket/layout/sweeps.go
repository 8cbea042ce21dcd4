package layout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Sweeps is a listing of the sweep objects, oldest first. Each sweep object lists condemned keys,
// which are the keys of objects that may be deleted at any moment. A key is condemned before its
// object is deleted, and stays condemned for as long as the object exists. No snapshot or record
// may start to rely on a condemned object.
type Sweeps []s3.Object

type sweepLine struct {
	Key string `json:"key"`
}

// Sweeps lists the sweep objects in the bucket, without reading them.
func (b *Bucket) Sweeps(ctx context.Context) (sweeps Sweeps, err error) {
	err = b.List(ctx, sweepsPrefix, func(o s3.Object) error {
		if _, ok := sweepSequence(o.Key); ok {
			sweeps = append(sweeps, o)
		}
		return nil
	})
	return sweeps, err
}

func sweepSequence(key string) (uint64, bool) {
	name, hasSuffix := strings.CutSuffix(key[len(sweepsPrefix):], linesSuffix)
	sequence, _, ok := parseSequence(name)
	return sequence, ok && hasSuffix
}

// Condemned lists and reads the sweep objects, and returns the set of keys that they mark for
// deletion.
func (b *Bucket) Condemned(ctx context.Context) (sweeps Sweeps, keys map[string]bool, err error) {
	// Try several times, because a running sweep may delete a listed sweep object before it is
	// read.
	for range 3 {
		if sweeps, err = b.Sweeps(ctx); err != nil {
			return nil, nil, err
		}
		if keys, err = b.readSweeps(ctx, sweeps); errors.Is(err, errMissing) {
			continue
		}
		if errors.Is(err, ErrDamaged) {
			err = fmt.Errorf("%w; delete that object while no other registry uses the bucket", err)
		}
		break
	}
	return sweeps, keys, err
}

func (b *Bucket) readSweeps(ctx context.Context, sweeps Sweeps) (map[string]bool, error) {
	keys := make(map[string]bool)
	for _, o := range sweeps {
		if err := readLines(ctx, b, o.Key, func(l *sweepLine) error { keys[l.Key] = true; return nil }); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// Condemn marks keys for deletion by writing a list of them, called a sweep object, to the bucket.
// earlier holds the existing sweep objects.
//
// The caller may afterwards delete the earlier objects, if the new one replaces them. A concurrent
// listing cannot miss both the earlier objects and the new one, because S3 lists in key order, and
// the new object's key sorts last.
func (b *Bucket) Condemn(ctx context.Context, earlier Sweeps, keys []string) error {
	return b.WriteSweep(ctx, b.NewSweepKey(earlier), keys)
}

// NewSweepKey returns an unused key for a sweep object, which sorts after the earlier ones.
func (b *Bucket) NewSweepKey(earlier Sweeps) string {
	var sequence uint64
	if len(earlier) > 0 {
		sequence, _ = sweepSequence(earlier[len(earlier)-1].Key)
	}
	return fmt.Sprintf("%s%012d-%s%s", sweepsPrefix, sequence+1, b.NewID(), linesSuffix)
}

// WriteSweep is like Condemn, for a caller that has already chosen a key with NewSweepKey.
func (b *Bucket) WriteSweep(ctx context.Context, sweepKey string, keys []string) error {
	var lines []byte
	for _, key := range keys {
		line, err := json.Marshal(sweepLine{key})
		if err != nil {
			return err
		}
		lines = append(append(lines, line...), '\n')
	}
	_, err := b.writeLines(ctx, sweepKey, lines)
	return err
}
