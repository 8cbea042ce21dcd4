package rootfs

import (
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
)

// Refusal says why the files cannot be listed, in a clause that can follow "because". It depends
// only on the content and the limits, so a retry would not help.
type Refusal string

func (r Refusal) Error() string { return string(r) }

func refuse(format string, args ...any) error { return Refusal(fmt.Sprintf(format, args...)) }

const (
	maxName  = 4 << 10
	maxLinks = 40 // the symbolic links in one path
	// The unpacked size may be maxRatio times the compressed size, plus unpackedAllowance.
	maxRatio          = 100
	unpackedAllowance = 1 << 30
	// entryMemory is the size of an Entry, with the spare capacity of its slice.
	entryMemory = 112
	// fileMemory is at least the size of an element in the lists of an FS or a Comparison.
	fileMemory = 64
)

// Limits apply to each layer, and to all layers of an image together.
type Limits struct {
	Entries   int64
	NameBytes int64 // the total length of all paths and link targets
	Window    int64 // the size of a zstd window in bytes
}

// DefaultLimits returns the limits for the memory of this process.
func DefaultLimits() Limits {
	return Limits{Entries: memory.Scale(1_000_000), NameBytes: memory.Scale(128 << 20), Window: memory.Scale(64 << 20)}
}

// Usage measures layers. Sizes are in bytes, and sparse files count at their full size.
type Usage struct {
	Entries, NameBytes, Compressed, Unpacked int64
}

// Add adds the usage of another layer.
func (u *Usage) Add(other Usage) {
	u.Entries += other.Entries
	u.NameBytes += other.NameBytes
	u.Compressed += other.Compressed
	u.Unpacked += other.Unpacked
}

// Memory estimates the bytes that the entries take.
func (u Usage) Memory() int64 { return u.Entries*entryMemory + u.NameBytes }

func (u Usage) maxUnpacked() int64 { return maxRatio*u.Compressed + unpackedAllowance }

func (u Usage) refuseUnpacked() error {
	return refuse("it unpacks to more than %s, the limit for its compressed size", humanize.IBytes(uint64(u.maxUnpacked())))
}

// Check returns a Refusal if the usage exceeds a limit.
func (l Limits) Check(u Usage) error {
	switch {
	case u.Entries > l.Entries:
		return refuse("it has more than %s entries", humanize.Comma(l.Entries))
	case u.NameBytes > l.NameBytes:
		return refuse("its file names take more than %s", humanize.IBytes(uint64(l.NameBytes)))
	case u.Unpacked > u.maxUnpacked():
		return u.refuseUnpacked()
	}
	return nil
}
