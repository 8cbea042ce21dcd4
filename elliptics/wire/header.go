package wire

import "strconv"

// HeaderSize is the length of the header before every payload, in bytes.
const HeaderSize = 120

// Command is the number of a command in a header.
type Command int32

// The commands of the protocol. The numbers 6, 9, 12 and 18 are retired.
const (
	CmdLookup          Command = 1
	CmdReverseLookup   Command = 2
	CmdJoin            Command = 3
	CmdWrite           Command = 4
	CmdRead            Command = 5
	CmdExec            Command = 7
	CmdRouteList       Command = 8
	CmdNotify          Command = 10
	CmdDel             Command = 11
	CmdStatus          Command = 13
	CmdReadRange       Command = 14
	CmdDelRange        Command = 15
	CmdAuth            Command = 16
	CmdBulkRead        Command = 17
	CmdIterator        Command = 19
	CmdIndexesUpdate   Command = 20
	CmdIndexesInternal Command = 21
	CmdIndexesFind     Command = 22
	CmdMonitorStat     Command = 23
	CmdUpdateIDs       Command = 24
	CmdBackendControl  Command = 25
	CmdBackendStatus   Command = 26
	CmdSend            Command = 27
)

var commandNames = map[Command]string{
	CmdLookup: "LOOKUP", CmdReverseLookup: "REVERSE_LOOKUP", CmdJoin: "JOIN", CmdWrite: "WRITE",
	CmdRead: "READ", CmdExec: "EXEC", CmdRouteList: "ROUTE_LIST", CmdNotify: "NOTIFY", CmdDel: "DEL",
	CmdStatus: "STATUS", CmdReadRange: "READ_RANGE", CmdDelRange: "DEL_RANGE", CmdAuth: "AUTH",
	CmdBulkRead: "BULK_READ", CmdIterator: "ITERATOR", CmdIndexesUpdate: "INDEXES_UPDATE",
	CmdIndexesInternal: "INDEXES_INTERNAL", CmdIndexesFind: "INDEXES_FIND", CmdMonitorStat: "MONITOR_STAT",
	CmdUpdateIDs: "UPDATE_IDS", CmdBackendControl: "BACKEND_CONTROL", CmdBackendStatus: "BACKEND_STATUS",
	CmdSend: "SEND",
}

// String returns the command's name in Elliptics' logs, or its number.
func (c Command) String() string {
	if name, ok := commandNames[c]; ok {
		return name
	}
	return "command " + strconv.Itoa(int(c))
}

// Flags are the header flags of a packet.
type Flags uint64

// These are the header flags. A request must never set FlagMore, because a server copies that flag
// into its reply, and the client would then wait forever for the reply's last packet.
const (
	FlagNeedAck       Flags = 1 << 0 // request: send a final acknowledgement
	FlagMore          Flags = 1 << 1 // reply: further packets of the same reply follow
	FlagDirect        Flags = 1 << 3 // process on this node instead of forwarding to the node that owns the id
	FlagNoLock        Flags = 1 << 4 // do not take the per-key lock
	FlagChecksum      Flags = 1 << 5 // LOOKUP, WRITE: fill FileInfo.Checksum
	FlagNoCache       Flags = 1 << 6 // LOOKUP: skip the server's cache
	FlagDirectBackend Flags = 1 << 7 // use Header.Backend instead of the backend that owns the id
	FlagTrace         Flags = 1 << 8 // log everything about this request
	FlagReply         Flags = 1 << 9 // the packet is a reply to a request that the receiver has sent

	// FlagDropNotification, with NOTIFY, ends a subscription.
	FlagDropNotification Flags = 1 << 32

	// FlagUseReserve lets a WRITE use the embedded node's reserved space when the disk is full. It
	// is for operations that free space. The flag is safe to send to the original Elliptics server
	// (dnet_ioserv), which ignores it and does not store it with the record.
	FlagUseReserve Flags = 1 << 40
	// FlagReclaim, together with FlagUseReserve, lets a WRITE use more of the reserved space. It is
	// for operations that free space immediately, such as garbage collection. A deletion that can
	// still be undone does not qualify.
	FlagReclaim Flags = 1 << 41

	// FlagCheckDisk makes a LOOKUP verify the disk's copy of a record's cached parts, and fail with
	// ErrOnlyCached if only the page cache is intact. dnet_ioserv and earlier versions of the
	// embedded node ignore this flag and FlagRewrite.
	FlagCheckDisk Flags = 1 << 42
	// FlagRewrite makes a LOOKUP store the record again without changing it.
	FlagRewrite Flags = 1 << 43
)

// Header precedes every payload, in both directions.
type Header struct {
	ID      ID      // the object's id, which servers use for routing, for the per-key lock, and in conditional commands
	Group   uint32  // destination group; copied into the reply
	Status  Status  // replies: 0 or a negative errno
	Command Command // copied into the reply, but the replies for the keys of a BULK_READ have the command READ
	Backend int32   // request with FlagDirectBackend: the backend to use; reply: the backend that replied, or -1
	TraceID uint64  // correlation id for logs
	Flags   Flags
	Trans   uint64 // transaction number chosen by the sender; copied into the reply
	Size    uint64 // the payload length in bytes, as the sender claims it; Decode does not validate it
}

// Append writes the 120 bytes of h to dst. The reserved field is zero.
func (h *Header) Append(dst []byte) []byte {
	dst = append(dst, h.ID[:]...)
	dst = le.AppendUint32(dst, h.Group)
	dst = le.AppendUint64(dst, 0)
	dst = le.AppendUint32(dst, uint32(h.Status))
	dst = le.AppendUint32(dst, uint32(h.Command))
	dst = le.AppendUint32(dst, uint32(h.Backend))
	dst = le.AppendUint64(dst, h.TraceID)
	dst = le.AppendUint64(dst, uint64(h.Flags))
	dst = le.AppendUint64(dst, h.Trans)
	return le.AppendUint64(dst, h.Size)
}

// Decode reads h from the first 120 bytes of src.
func (h *Header) Decode(src []byte) error {
	if len(src) < HeaderSize {
		return short("header", len(src), HeaderSize)
	}
	copy(h.ID[:], src)
	h.Group = le.Uint32(src[64:])
	h.Status = Status(le.Uint32(src[76:]))
	h.Command = Command(le.Uint32(src[80:]))
	h.Backend = int32(le.Uint32(src[84:]))
	h.TraceID = le.Uint64(src[88:])
	h.Flags = Flags(le.Uint64(src[96:]))
	h.Trans = le.Uint64(src[104:])
	h.Size = le.Uint64(src[112:])
	return nil
}
