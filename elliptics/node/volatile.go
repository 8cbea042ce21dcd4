package node

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// volatileRecords let the process that embeds a node inform its clients without using the disk.
// Every read looks here first, so writers copy the map, and readers take no lock.
type volatileRecords struct {
	writing sync.Mutex
	byID    atomic.Pointer[map[wire.ID][]byte]
}

// get returns the data of a volatile record, or nil.
func (v *volatileRecords) get(id wire.ID) []byte {
	if records := v.byID.Load(); records != nil {
		return (*records)[id]
	}
	return nil
}

func (n linkedNode) SetVolatile(id wire.ID, data []byte) {
	n.volatile.writing.Lock()
	defer n.volatile.writing.Unlock()
	records := make(map[wire.ID][]byte)
	if old := n.volatile.byID.Load(); old != nil {
		maps.Copy(records, *old)
	}
	records[id] = data
	n.volatile.byID.Store(&records)
}

// readVolatile returns the range in io, and updates io for the reply. It returns nil unless io
// selects a part of a volatile record.
func (n *Node) readVolatile(io *wire.IOAttr) []byte {
	data := n.volatile.get(io.ID)
	if data == nil {
		return nil
	}
	offset := io.Offset
	if describeRead(io, engine.Info{Size: uint64(len(data))}) != wire.OK {
		return nil
	}
	return data[offset:][:io.Size]
}
