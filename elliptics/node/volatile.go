package node

import (
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// volatileRecord lets the process that embeds a node inform its clients without using the disk.
type volatileRecord struct {
	id   wire.ID
	data []byte
}

func (v *volatileRecord) hasID(id wire.ID) bool { return v != nil && v.id == id }

func (n linkedNode) SetVolatile(id wire.ID, data []byte) {
	n.volatile.Store(&volatileRecord{id, data})
}

// readVolatile returns the range in io, and updates io for the reply. It returns nil unless io
// selects a part of the volatile record.
func (n *Node) readVolatile(io *wire.IOAttr) []byte {
	v := n.volatile.Load()
	if !v.hasID(io.ID) {
		return nil
	}
	offset := io.Offset
	if describeRead(io, engine.Info{Size: uint64(len(v.data))}) != wire.OK {
		return nil
	}
	return v.data[offset:][:io.Size]
}
