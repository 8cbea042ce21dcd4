package storemetrics

import (
	"context"
	"strconv"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

var (
	diskSize = desc("disk_size_bytes", "Size of the file system of a group in the embedded node or, for the storage driver, of the group's fullest disk.", "group")
	diskFree = desc("disk_free_bytes", "Free space on the file system of a group in the embedded node or, for the storage driver, on the group's fullest disk.", "group")
)

// Disk is the file system of a group.
type Disk struct {
	Group      uint32
	Size, Free int64 // in bytes
}

// CollectDisk exports the size and the free space of a group's disk.
func CollectDisk(ch chan<- prometheus.Metric, d Disk) {
	ch <- gauge(diskSize, float64(d.Size), groupName(d.Group))
	ch <- gauge(diskFree, float64(d.Free), groupName(d.Group))
}

// FullestDisk asks the nodes of a group for their disks, and returns the disk with the least free
// space. ok is false if no node has reported its disk, as dnet_ioserv does only with a monitor.
func FullestDisk(ctx context.Context, client *elliptics.Client, group uint32) (fullest Disk, ok bool) {
	backends := client.Backends(group)
	disks := make([]Disk, len(backends))
	var wg sync.WaitGroup
	for i, b := range backends {
		wg.Go(func() { disks[i] = askForDisk(ctx, client, b) })
	}
	wg.Wait()
	for _, d := range disks {
		if d.Size > 0 && (!ok || d.Free < fullest.Free) {
			fullest, ok = d, true
		}
	}
	return fullest, ok
}

// askForDisk returns a disk without a size if the node does not report it.
func askForDisk(ctx context.Context, client *elliptics.Client, b elliptics.BackendRef) Disk {
	var statistics struct {
		Backends map[string]struct {
			Backend struct {
				VFS struct {
					BlockSize int64 `json:"frsize"`
					Blocks    int64 `json:"blocks"`
					Available int64 `json:"bavail"`
				} `json:"vfs"`
			} `json:"backend"`
		} `json:"backends"`
	}
	if client.Monitor(ctx, b.Remote, wire.MonitorBackend, &statistics) != nil {
		return Disk{} // Other metrics show that the node is unreachable.
	}
	vfs := statistics.Backends[strconv.FormatUint(uint64(b.Backend), 10)].Backend.VFS
	return Disk{Group: b.Group, Size: vfs.Blocks * vfs.BlockSize, Free: vfs.Available * vfs.BlockSize}
}
