package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ID names a machine or a cluster. It is random, never 0, and never used again.
type ID uint64

func newID() ID { return ID(rand.Uint64() | 1) }

// String returns the ID as it is shown.
func (id ID) String() string { return strconv.FormatUint(uint64(id), 16) }

// MarshalText implements encoding.TextMarshaler.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ID) UnmarshalText(b []byte) error {
	n, err := strconv.ParseUint(string(b), 16, 64)
	*id = ID(n)
	return err
}

// identity is what a data directory says of itself.
type identity struct {
	Member  ID     `json:"member"`
	Cluster ID     `json:"cluster,omitempty"` // 0: none yet
	Founder bool   `json:"founder,omitempty"` // the cluster began with what was here
	Starts  uint64 `json:"starts"`
	Place   string `json:"place,omitempty"` // see placeOf

	// For commands that ask the running process.
	Address string `json:"address,omitempty"` // on which it answers other members
	Secret  string `json:"secret,omitempty"`  // the file with it

	// As they were when the roster was last seen.
	Name   string   `json:"name,omitempty"`
	Others []string `json:"others,omitempty"`
}

const identityFile = "cluster.json"

// loadIdentity reads the identity of a data directory; a new one if there is none.
func loadIdentity(dir string) (id identity, err error) {
	b, err := os.ReadFile(filepath.Join(dir, identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		return identity{Member: newID()}, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &id)
	}
	if err == nil && id.Member == 0 {
		err = errors.New("it names no member")
	}
	if err != nil {
		return id, fmt.Errorf("%s: %w; restore it, or empty the data directory to join as a new machine", filepath.Join(dir, identityFile), err)
	}
	return id, nil
}

// Belongs reports whether a data directory is known to belong to a cluster.
func Belongs(dir string) bool {
	id, err := loadIdentity(dir)
	return err == nil && id.Cluster != 0
}

// Alone returns an error if a data directory belongs to a cluster: changes that the others do not see
// would make its copy another one.
func Alone(dir string) error {
	id, err := loadIdentity(dir)
	if err == nil && id.Cluster != 0 {
		err = fmt.Errorf("%s belongs to a cluster: start the registry with --cluster and --secret as before", dir)
	}
	return err
}

// start counts a start of the process. It fails for a copy of the directory: that would vote a
// second time with what the other one has forgotten.
func (id *identity) start(dir string) error {
	place := placeOf(dir)
	if id.Place != "" && place != "" && id.Place != place {
		return fmt.Errorf("%s is a copy or a backup of a member's data directory, which must not vote for it: empty it to join as a new machine, or make a new cluster of it with cluster recover", dir)
	}
	id.Place = place
	id.Starts++
	return id.save(dir)
}

// save writes the identity durably.
func (id *identity) save(dir string) error {
	b, err := json.Marshal(id)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, identityFile)
	f, err := os.OpenFile(path+".new", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(append(b, '\n'))
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(path+".new", path); err != nil {
		return err
	}
	if runtime.GOOS == "windows" { // it cannot sync directories, and keeps names in order
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// hasContent reports whether a group has images. A registry that was only started has a few notes.
func hasContent(ctx context.Context, n *node.Node, group uint32) (found bool, err error) {
	errFound := errors.New("found")
	err = n.Scan(ctx, group, wire.ID{}, wire.ID(slices.Repeat([]byte{0xff}, wire.IDSize)), func(r *wire.IOAttr) error {
		switch format.RecordKindOf(r.UserFlags) {
		case format.RecordChunk, format.RecordFile, format.RecordDir, format.RecordList:
			return errFound
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return true, nil
	}
	return false, err
}
