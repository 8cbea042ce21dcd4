package driver

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// Parameters configure the storage and the limits of a driver. A zero field means its default.
type Parameters struct {
	// Groups hold one replica each. Default: group 1. Changing their order or number needs care,
	// because a write is durable once a majority of them has stored it.
	Groups []uint32
	// Namespace of all keys. Default: DOCKER.
	Namespace string
	// WaitTimeout bounds the wait for a reply from a node. Default: the client's WaitTimeout, which
	// is 5 s by default.
	WaitTimeout time.Duration
	// IOThreads bounds the parallel reads and writes of content chunks in each group. Default 64.
	IOThreads int
	// NonblockingIOThreads bounds the parallel requests for records and directories in each group.
	// Default 256.
	NonblockingIOThreads int
	// NodeFlags may contain mix_states (prefer fast groups for reading content), randomize_states
	// (read content from a random group) and no_csum (disable the servers' checksums; files have
	// their own). The flag no_route_list applies to clients and has no effect here. Default: none.
	NodeFlags []string
	// ChunkSize is the size of the chunks of large files, 64 KiB to 16 MiB, in bytes. Default 4
	// MiB.
	ChunkSize int
	// MaxThreads bounds the concurrent operations of the driver. Default 100.
	MaxThreads int
	// TrashGrace is how long deleted content is kept for clients that are still reading it. It may
	// be kept up to an hour longer. Default 1 h.
	TrashGrace time.Duration
	// RemovedGroups counts the groups that were removed from the store on purpose. Mode Collect and
	// EmptyTrash fail if Groups lists only a minority of the store's other groups. Default 0.
	RemovedGroups int
}

// check validates the parameters. It rejects the same values that are invalid in a configuration
// file.
func (p Parameters) check() error {
	for i, g := range p.Groups {
		if g == 0 || slices.Contains(p.Groups[:i], g) {
			return fmt.Errorf("groups %v: expected distinct positive numbers", p.Groups)
		}
	}
	if strings.Contains(p.Namespace, "\x00") {
		return fmt.Errorf("namespace %q: a name without NUL bytes is expected", p.Namespace)
	}
	for _, field := range []struct {
		name  string
		value int64
	}{
		{"WaitTimeout", int64(p.WaitTimeout)}, {"IOThreads", int64(p.IOThreads)}, {"NonblockingIOThreads", int64(p.NonblockingIOThreads)},
		{"MaxThreads", int64(p.MaxThreads)}, {"TrashGrace", int64(p.TrashGrace)}, {"RemovedGroups", int64(p.RemovedGroups)},
	} {
		if field.value < 0 {
			return fmt.Errorf("%s of %d: a positive number is expected, or 0 for the default", field.name, field.value)
		}
	}
	for _, f := range p.NodeFlags {
		if err := config.CheckFlag(f); err != nil {
			return err
		}
	}
	return nil
}

// Mode is the purpose of a driver.
type Mode int

const (
	// Serve is for registries. It treats a damaged file as missing, so that a push can replace it,
	// and protects the blobs and links that a push finds from running collections.
	Serve Mode = iota
	// Collect is for Distribution's garbage collection: every operation needs all groups, and a
	// damaged file or listing is an error instead of a missing or shorter one.
	Collect
	// Inspect is for tools that read all files. Its reads protect nothing from collections.
	Inspect
)

// Options are the options of New. The zero value is for a registry.
type Options struct {
	// Mode is the purpose of the driver. Default Serve.
	Mode Mode
	// Logger receives messages for operators. Default: nothing is logged.
	Logger *slog.Logger
	// Now returns the current time. Default time.Now.
	Now func() time.Time
}
