package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/transfer"
)

// stateOmitted names a blob that an incremental export leaves out, and the earlier export that
// contains the blob.
type stateOmitted struct {
	Digest digest.Digest `json:"digest"`
	Export exportName    `json:"export"`
}

// exportName identifies an export in messages to the user.
type exportName struct {
	File   string    `json:"file"` // the export's file name, without the directory
	Moment time.Time `json:"moment"`
}

// explain returns an error that tells the user to look for a missing blob in the export e.
func (e exportName) explain() error {
	return fmt.Errorf("%w, because it is in the earlier export %s of %s; import that export first", transfer.ErrOmitted, e.File, e.Moment.Format(time.RFC3339))
}

// Base maps the blobs that an incremental export can leave out to the exports that have them.
type Base map[digest.Digest]exportName

// ReadBase lists the blobs of an earlier export, on which an incremental export is to be based. If the earlier
// export is incremental too, the result includes the blobs that it left out. ReadBase fails if the new export, at
// the given destination, would replace the earlier export.
func ReadBase(ctx context.Context, name, destination string) (_ Base, err error) {
	if name, err = filepath.Abs(Newest(name)); err != nil {
		return nil, err
	}
	target, err := filepath.EvalSymlinks(name)
	if err != nil {
		return nil, err
	}
	if isSameFile(target, destination) || isSameFile(target, filepath.Clean(destination)) {
		return nil, fmt.Errorf("the new export would replace %s, whose blobs it leaves out; choose another destination", name)
	}
	r, err := ocilayout.Open(ctx, target)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	base, self := Base{}, exportName{File: filepath.Base(target)}
	err = readState(ctx, r, func(l stateLine) error {
		if l.Moment != nil {
			self.Moment = *l.Moment
		}
		if l.Omitted != nil {
			base[l.Omitted.Digest] = l.Omitted.Export
		}
		return nil
	})
	if errors.Is(err, errNoState) {
		return nil, fmt.Errorf("%s is not a complete export, because it has no %s", name, stateFile)
	}
	if err != nil {
		return nil, err
	}
	return base, r.Blobs(ctx, func(d digest.Digest) { base[d] = self })
}

// isSameFile reports whether two paths lead to the same existing file or directory.
func isSameFile(a, b string) bool {
	first, errFirst := os.Stat(a)
	second, errSecond := os.Stat(b)
	return errFirst == nil && errSecond == nil && os.SameFile(first, second)
}

// omit reports whether a blob is left out of the export, and records the omission in the state file.
func (c *capture) omit(d digest.Digest) (bool, error) {
	export, omitted := c.opt.Since[d]
	if !omitted {
		return false, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.omitted[d] {
		return true, nil
	}
	c.omitted[d] = true
	c.count(func(n *ExportCounts) { n.Omitted++ })
	return true, c.state.write(stateLine{Omitted: &stateOmitted{Digest: d, Export: export}})
}
