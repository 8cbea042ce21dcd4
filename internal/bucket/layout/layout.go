// Package layout reads and writes the objects of a registry's bucket. This format is permanent:
// every later version must read it.
//
//	registry.json                         the format's version, and the ID of the backup
//	blobs/ALGORITHM/HEX/RANDOM-ID         exactly the bytes of a blob
//	indexes/RANDOM-ID.jsonl.zst           a part of the catalog: manifests, tags, tokens
//	snapshots/BRANCH/SEQUENCE-RANDOM-ID   the parts that make up the registry at one time
//	sweeps/SEQUENCE-RANDOM-ID.jsonl.zst   the keys of objects that may be deleted at any moment
//	snapshots/roll-call-RANDOM-ID         the question whether the owner of the bucket still runs
//	stopped.json                          the last snapshot before the latest orderly stop
//	audit/DAY/FILE                        the audit trail, which package trail defines
//
// The catalog describes the registry's contents other than blobs, with one line of JSON for each
// manifest, tag, or token. It is split into objects called parts, which snapshots share. A sweep is
// a cleanup of the bucket. Package bucket explains the protocol, and its other terms.
//
// No key that is ever deleted is used for a second object, so a delayed DELETE cannot remove newer
// content. Readers ignore unknown keys, fields, and lines. Data that must not be ignored needs a
// new Version.
package layout

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Version is the version of the format. registry.json, snapshots, parts, and sweeps each state it.
const Version = 1

const (
	identityKey     = "registry.json"
	blobsPrefix     = "blobs/"
	partsPrefix     = "indexes/"
	snapshotsPrefix = "snapshots/"
	sweepsPrefix    = "sweeps/"
	probesPrefix    = "probes/" // holds the temporary objects of Probe
)

// AuditPrefix begins the keys of the audit trail.
const AuditPrefix = "audit/"

// Bucket accesses the objects of one registry. It is safe for concurrent use.
type Bucket struct {
	s3.Client
	// Parallel limits the concurrent requests of one operation. If it is 1, all requests are sent
	// in a fixed order from the caller's goroutine.
	Parallel int
	// NewID returns a random ID of 32 hexadecimal digits.
	NewID func() string

	mu    sync.Mutex
	heads map[string]*head // caches the newest snapshot of each branch
}

// New returns a Bucket that sends up to eight requests at once. It does no I/O.
func New(client s3.Client) *Bucket {
	return &Bucket{Client: client, Parallel: 8, NewID: randomID}
}

func randomID() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // Read never fails.
	return hex.EncodeToString(id[:])
}

func isID(s string) bool {
	for i := range len(s) {
		if !isHexDigit[s[i]] {
			return false
		}
	}
	return s != ""
}

// isHexDigit is a table, because every key of every listing is checked.
var isHexDigit = func() (table [256]bool) {
	for _, digit := range "0123456789abcdef" {
		table[digit] = true
	}
	return table
}()

// Each calls f for the numbers from 0 to n-1, up to Parallel at once, and stops at the first error.
func (b *Bucket) Each(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	if b.Parallel == 1 {
		for i := range n {
			if err := f(ctx, i); err != nil {
				return err
			}
		}
		return nil
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(b.Parallel)
	for i := 0; i < n && gctx.Err() == nil; i++ {
		g.Go(func() error { return f(gctx, i) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// DeleteAll deletes objects. A missing object is not an error.
func (b *Bucket) DeleteAll(ctx context.Context, keys []string) error {
	return b.Each(ctx, len(keys), func(ctx context.Context, i int) error { return b.Delete(ctx, keys[i]) })
}

// ErrDamaged means that an object is missing, or does not have the expected content.
var ErrDamaged = errors.New("missing or damaged")

// errMissing wraps ErrDamaged, and means specifically that the object does not exist.
var errMissing = fmt.Errorf("%w", ErrDamaged)

// damaged classifies the error from reading an object that should exist. It returns err unchanged
// if the cause is a cancellation, an unavailable bucket, or a newer format. For any other cause, it
// returns an error that matches ErrDamaged.
func (b *Bucket) damaged(ctx context.Context, key string, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, s3.ErrUnavailable) || errors.Is(err, errNewer) {
		return err
	}
	if errors.Is(err, s3.ErrNotFound) {
		return fmt.Errorf("%s/%s is %w", b, key, errMissing)
	}
	return fmt.Errorf("%s/%s is %w (%s)", b, key, ErrDamaged, err.Error())
}

var errNewer = errors.New("upgrade the program")

func (b *Bucket) checkVersion(key string, version int) error {
	switch {
	case version > Version:
		return fmt.Errorf("%s/%s has format version %d, but this program supports only version %d; %w", b, key, version, Version, errNewer)
	case version < 1:
		return errors.New("it has no format version")
	}
	return nil
}

type identity struct {
	Version int    `json:"version"`
	ID      string `json:"id"`
}

// ID returns the random ID of the backup in the bucket, or "" if there is no registry.json.
func (b *Bucket) ID(ctx context.Context) (string, error) {
	var id identity
	err := b.readJSON(ctx, identityKey, &id, &id.Version)
	if errors.Is(err, s3.ErrNotFound) {
		return "", nil
	}
	if err == nil && !isID(id.ID) {
		err = errors.New("it has no ID")
	}
	if err = b.damaged(ctx, identityKey, err); errors.Is(err, ErrDamaged) {
		err = fmt.Errorf("%w; delete that object if this prefix is the registry's, or else choose another prefix", err)
	}
	return id.ID, err
}

// SetID writes registry.json with the given backup ID.
func (b *Bucket) SetID(ctx context.Context, id string) error {
	return b.writeJSON(ctx, identityKey, identity{Version, id})
}

// CheckEmpty returns an error if the prefix contains any object other than the temporary objects of
// Probe. The error tells the user what to do.
func (b *Bucket) CheckEmpty(ctx context.Context) error {
	return b.List(ctx, "", func(o s3.Object) error {
		switch {
		case strings.HasPrefix(o.Key, probesPrefix):
			return nil
		case strings.HasPrefix(o.Key, "docker/registry/"):
			return fmt.Errorf(`%s holds the storage of CNCF Distribution; choose another prefix, and copy the images with "import %[1]s"`, b)
		}
		return fmt.Errorf("%s has other content, such as %q; choose an empty prefix", b, o.Key)
	})
}

// maxJSON limits the size of a JSON object, in bytes. It is enough for a snapshot with about half a
// million parts.
const maxJSON = 64 << 20

// readJSON decodes an object into v, and checks its format version. version must point to the
// version field of v.
func (b *Bucket) readJSON(ctx context.Context, key string, v any, version *int) error {
	content, err := s3.Read(ctx, b, key, maxJSON)
	if err != nil {
		return err
	}
	// An object in a newer format may fail to decode. In that case, report the unsupported version
	// instead of the decoding error.
	if err = json.Unmarshal(content, v); err != nil && *version <= Version {
		return err
	}
	return b.checkVersion(key, *version)
}

func (b *Bucket) writeJSON(ctx context.Context, key string, v any) error {
	content, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return b.Put(ctx, key, append(content, '\n'))
}
