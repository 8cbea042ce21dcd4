package compat

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distfs"
)

const (
	// receiptDir is the directory of the receipts in the data directory.
	receiptDir = "distribution"
	// importedFile exists in receiptDir once the first import has finished.
	importedFile = "imported"
)

// receipt is a stored format, so its field names are permanent.
type receipt struct {
	Repository string `json:"repository"`
	// Created is the modification time of a directory that Distribution creates once. If that time
	// changes, the volume was copied, and the times of its links no longer indicate pushes.
	Created time.Time               `json:"created"`
	Links   map[string]importedLink `json:"links"` // by tag, or by the digest of a manifest
	// Written holds the time of each manifest's data. Earlier versions omit it.
	Written map[digest.Digest]time.Time `json:"written,omitempty"`
}

type importedLink struct {
	Digest digest.Digest `json:"digest"`
	Pushed time.Time     `json:"pushed"`
}

func keyOf(l distfs.Link) string { return cmp.Or(l.Tag, string(l.Digest)) }

func (r *receipt) add(l distfs.Link) { r.Links[keyOf(l)] = importedLink{l.Digest, l.Pushed} }

// covers reports whether a link needs no import. now has the current values of Created and Written.
func (r *receipt) covers(l distfs.Link, now *receipt) bool {
	imported, ok := r.Links[keyOf(l)]
	if !ok {
		return false
	}
	if imported.Digest != l.Digest {
		// A copy that has only the tag's earlier image is older than the imported push.
		return r.isRewritten(l.Digest, now) && !r.isRewritten(imported.Digest, now)
	}
	return imported.Pushed.Equal(l.Pushed) || !r.Created.Equal(now.Created) || r.isRewritten(l.Digest, now)
}

func (r *receipt) isRewritten(d digest.Digest, now *receipt) bool {
	written := now.Written[d]
	if before := r.Written[d]; !before.IsZero() {
		return !written.IsZero() && !written.Equal(before)
	}
	// Distribution writes a manifest's data before its link.
	link, ok := r.Links[string(d)]
	return ok && written.After(link.Pushed)
}

// update compares a repository's links with its receipt. It returns nil if the receipt is current.
func (r *receipt) update(files *distfs.Reader, links []distfs.Link, created time.Time) *change {
	c := &change{receipt: receipt{
		Repository: r.Repository, Created: created,
		Links: make(map[string]importedLink), Written: make(map[digest.Digest]time.Time),
	}}
	maps.Copy(c.Links, r.Links) // A backup can bring back the links that Distribution has deleted.
	for _, l := range links {
		if l.Tag == "" {
			c.Written[l.Digest] = files.Written(l.Digest)
		}
	}
	for _, l := range links {
		if r.covers(l, &c.receipt) {
			c.add(l)
		} else {
			c.pending = append(c.pending, l)
			delete(c.Links, keyOf(l))
		}
	}
	if len(c.pending) == 0 && r.Created.Equal(created) && maps.EqualFunc(r.Written, c.Written, time.Time.Equal) {
		return nil
	}
	return c
}

// change is a repository whose receipt is outdated.
type change struct {
	receipt // the new receipt, without the pending links
	pending []distfs.Link
}

// compare reads all links, and returns the repositories whose receipts are outdated.
func (v *Volume) compare(ctx context.Context, files *distfs.Reader) (changes []*change, err error) {
	info, err := os.Stat(v.oldFiles())
	if err != nil {
		return nil, err
	}
	repositories, err := files.Repositories(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range repositories {
		old, err := v.readReceipt(name)
		if err != nil {
			return nil, err
		}
		links, err := files.Links(ctx, name)
		if err != nil {
			return nil, err
		}
		if c := old.update(files, links, info.ModTime()); c != nil {
			changes = append(changes, c)
		}
	}
	return changes, nil
}

func receiptFile(repository string) string { return digest.FromString(repository).Encoded() + ".json" }

func (v *Volume) readReceipt(repository string) (r receipt, err error) {
	path := filepath.Join(v.Data, receiptDir, receiptFile(repository))
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return receipt{Repository: repository}, nil
	}
	if err == nil && json.Unmarshal(text, &r) != nil {
		err = fmt.Errorf("%s is damaged; remove it to import %s again, including deleted images", path, repository)
	}
	return r, err
}

func (v *Volume) writeReceipt(r *receipt) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return v.writeFile(receiptFile(r.Repository), text)
}

func (v *Volume) writeFile(name string, content []byte) error {
	dir := filepath.Join(v.Data, receiptDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, name), content, 0o600)
}

// IsImported reports whether the first import has finished.
func (v *Volume) IsImported() bool { return exists(filepath.Join(v.Data, receiptDir, importedFile)) }
