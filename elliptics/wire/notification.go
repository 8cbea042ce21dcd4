package wire

// Notification describes a write to a record. After a client has subscribed to the record's id with
// NOTIFY, it receives one Notification for each write.
type Notification struct {
	Addr Addr // the writer's address
	IO   IOAttr
}

// NotificationSize is the length of a notification in bytes.
const NotificationSize = AddrSize + IOAttrSize

// Append writes the 240 bytes of n to dst.
func (n *Notification) Append(dst []byte) []byte {
	return n.IO.Append(append(dst, n.Addr[:]...))
}

// Decode reads n from the whole of src.
func (n *Notification) Decode(src []byte) error {
	if len(src) != NotificationSize {
		return malformed("notification has %d bytes, %d expected", len(src), NotificationSize)
	}
	copy(n.Addr[:], src)
	return n.IO.Decode(src[AddrSize:])
}
