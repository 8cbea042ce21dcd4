package node

import "github.com/elliptics-registry/elliptics-registry/elliptics/wire"

// bulkRead executes BULK_READ, which returns several records, one per packet. The request's payload
// is one wire.IOAttr for the request as a whole, followed by one for each key. If a key cannot be
// read, its packet has an error status, no payload, and the ID from the request's header.
func bulkRead(r *request) wire.Status {
	attrs := r.payload()
	if len(attrs) < wire.IOAttrSize || len(attrs)%wire.IOAttrSize != 0 {
		return wire.ErrInvalid
	}
	for attrs = attrs[wire.IOAttrSize:]; len(attrs) > 0; attrs = attrs[wire.IOAttrSize:] {
		if err := r.io.Decode(attrs); err != nil {
			return wire.ErrInvalid
		}
		if !r.acquireSlot() {
			break
		}
		p, s := r.readRecord(&r.io)
		r.releaseSlot()
		p.hdr = r.answer()
		p.hdr.Command = wire.CmdRead
		p.hdr.Status = s
		if s == wire.OK {
			p.hdr.ID = r.io.ID
		}
		if !r.sendMore(p) {
			break
		}
	}
	return wire.OK
}
