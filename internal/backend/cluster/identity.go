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
	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ID identifies a member or a cluster. It is random, never 0, and never reused.
type ID uint64

func newID() ID { return ID(rand.Uint64() | 1) }

// String returns the ID in hexadecimal.
func (id ID) String() string { return strconv.FormatUint(uint64(id), 16) }

// MarshalText implements encoding.TextMarshaler.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ID) UnmarshalText(b []byte) error {
	n, err := strconv.ParseUint(string(b), 16, 64)
	*id = ID(n)
	return err
}

// identity is the part of a member's state that is not replicated. It is stored in the data
// directory.
type identity struct {
	Member  ID `json:"member"`
	Cluster ID `json:"cluster,omitempty"` // 0 until the member has formed or joined a cluster
	// Bootstrap means that this member formed the cluster, so the cluster started with this
	// member's records.
	Bootstrap bool `json:"founder,omitempty"`
	// Replaces is the previous ID of a member that has not finished rejoining. The log and the
	// records in the directory still belong to that ID.
	Replaces ID `json:"replaces,omitempty"`
	// Predecessor is the ID of the old cluster from which the command "cluster recover" created
	// this cluster. It is 0 if this cluster was not created by a recovery.
	Predecessor ID `json:"predecessor,omitempty"`
	// Recovering means that the command "cluster recover" has begun to rewrite the directory, and
	// has not finished.
	Recovering bool `json:"recovering,omitempty"`

	// CLI commands use the following fields to connect to the running process.
	Address string `json:"address,omitempty"` // where the process listens for members
	Secret  string `json:"secret,omitempty"`  // path of the file with the cluster secret

	// Name is this member's address, and Others are the other members' addresses, from the latest
	// known membership.
	Name   string   `json:"name,omitempty"`
	Others []string `json:"others,omitempty"`
}

const identityFile = "cluster.json"

// loadIdentity reads the identity of a data directory. It returns a new identity if the directory
// has none.
func loadIdentity(dir string) (id identity, err error) {
	b, err := os.ReadFile(filepath.Join(dir, identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		return identity{Member: newID()}, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &id)
	}
	if err == nil && id.Member == 0 {
		err = errors.New("the file names no member")
	}
	if err != nil {
		return id, fmt.Errorf("%s is unreadable (%w); restore the file from a backup of this machine; "+
			"otherwise, export the images, move the data directory aside, and join as a new machine", filepath.Join(dir, identityFile), err)
	}
	return id, nil
}

// checkLog checks that the Raft log and the identity file in the data directory belong to the same
// member. They may differ only if a rejoin has been requested or is in progress. checkLog also
// fails if this is the cluster's only member and its log is missing.
func (c *Cluster) checkLog() error {
	id := c.identity()
	owner := ID(c.store.LogOwner())
	file := filepath.Join(c.cfg.Dir, identityFile)
	switch {
	case IsOnlyMember(c.cfg.Dir) && !c.store.HasLog():
		return fmt.Errorf("%s has lost its data, and its cluster has no other machine; restore the directory from a backup, or delete %s to start an empty registry", c.cfg.Dir, file)
	case id.Cluster == 0, owner == 0, owner == id.Member, owner == id.Replaces:
		return nil
	case rejoinRequested(c.cfg.Dir) && len(id.Others) > 0:
		// The identity file and the log name different members, so the file may have been copied
		// from a healthy peer. A rejoin removes the old ID from the cluster, and must not remove
		// that peer. So take the ID from the log.
		return c.updateIdentity(func(id *identity) { id.Member, id.Replaces = owner, 0 })
	}
	return fmt.Errorf("%s belongs to another machine, or dates from before a rejoin; restore this machine's current file, or run \"cluster rejoin --export DIRECTORY\"", file)
}

// Belongs reports whether a data directory is known to belong to a cluster.
func Belongs(dir string) bool {
	id, err := loadIdentity(dir)
	return err == nil && id.Cluster != 0
}

// CheckStandalone returns an error if a data directory belongs to a cluster. Callers use it before
// they write directly to the directory, because a change outside the Raft log would make the member
// diverge.
func CheckStandalone(dir string) error {
	id, err := loadIdentity(dir)
	if err == nil && id.Cluster != 0 {
		err = fmt.Errorf("%s belongs to a cluster: start the registry with --cluster and --secret as before", dir)
	}
	return err
}

// identity returns the current identity of this member. The caller must not change it.
func (c *Cluster) identity() *identity { return c.own.Load() }

// updateIdentity changes the identity and stores it durably. If storing fails, the identity in
// memory stays unchanged.
func (c *Cluster) updateIdentity(change func(*identity)) error {
	c.saving.Lock()
	defer c.saving.Unlock()
	if err := nodelink.Of(c.node).CheckClaim(); err != nil {
		return err
	}
	id := *c.identity()
	change(&id)
	if err := id.save(c.cfg.Dir); err != nil {
		return err
	}
	c.own.Store(&id)
	return nil
}

// save writes the identity durably.
func (id *identity) save(dir string) error {
	b, err := json.Marshal(id)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(filepath.Join(dir, identityFile), append(b, '\n'), 0o600); err != nil {
		return err
	}
	if runtime.GOOS == "windows" { // Windows cannot sync a directory
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// hasImages reports whether an Elliptics group has images. It ignores the few records that even an
// empty registry writes at every start.
func hasImages(ctx context.Context, n *node.Node, group uint32) (bool, error) {
	return hasRecord(ctx, n, group, format.RecordChunk, format.RecordFile, format.RecordDir, format.RecordList)
}

// hasRecord reports whether a group has a record of one of the given kinds.
func hasRecord(ctx context.Context, n *node.Node, group uint32, kinds ...format.RecordKind) (found bool, err error) {
	errFound := errors.New("found")
	err = n.Scan(ctx, group, wire.ID{}, wire.ID(slices.Repeat([]byte{0xff}, wire.IDSize)), func(r *wire.IOAttr) error {
		if slices.Contains(kinds, format.RecordKindOf(r.UserFlags)) {
			return errFound
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return true, nil
	}
	return false, err
}
