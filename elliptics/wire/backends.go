package wire

import "strconv"

// BackendState is the state of a backend.
type BackendState int32

// These are the states of a backend.
const (
	BackendUninitialised BackendState = -1
	BackendDisabled      BackendState = 0
	BackendEnabled       BackendState = 1
	BackendActivating    BackendState = 2
	BackendDeactivating  BackendState = 3
)

// String returns the state's name.
func (s BackendState) String() string {
	switch s {
	case BackendUninitialised:
		return "uninitialised"
	case BackendDisabled:
		return "disabled"
	case BackendEnabled:
		return "enabled"
	case BackendActivating:
		return "activating"
	case BackendDeactivating:
		return "deactivating"
	}
	return "unknown"
}

// DefragState is the progress of a backend's defragmentation.
type DefragState uint32

// Defragmentation states.
const (
	DefragNone       DefragState = 0
	DefragRunning    DefragState = 1
	DefragSorting    DefragState = 2 // sorting the index
	DefragCompacting DefragState = 3
)

// BackendStatus describes a backend.
type BackendStatus struct {
	Backend    uint32
	State      BackendState
	Defrag     DefragState
	LastStart  Time
	StartError int32 // result of the last start: 0 or a negative errno
	ReadOnly   bool
	Delay      uint32 // artificial delay before each request, in milliseconds
}

const backendStatusSize = 96

func (s *BackendStatus) append(dst []byte) []byte {
	dst = le.AppendUint32(dst, s.Backend)
	dst = le.AppendUint32(dst, uint32(s.State))
	dst = le.AppendUint32(dst, uint32(s.Defrag))
	dst = appendTime(dst, s.LastStart)
	dst = le.AppendUint32(dst, uint32(s.StartError))
	readOnly := byte(0)
	if s.ReadOnly {
		readOnly = 1
	}
	dst = append(dst, readOnly, 0, 0, 0, 0, 0, 0, 0)
	dst = le.AppendUint32(dst, s.Delay)
	return append(dst, make([]byte, 52)...)
}

func (s *BackendStatus) decode(src []byte) {
	s.Backend = le.Uint32(src)
	s.State = BackendState(le.Uint32(src[4:]))
	s.Defrag = DefragState(le.Uint32(src[8:]))
	s.LastStart = timeAt(src[12:])
	s.StartError = int32(le.Uint32(src[28:]))
	s.ReadOnly = src[32] != 0
	s.Delay = le.Uint32(src[40:])
}

// BackendStatuses is the payload of two replies. A BACKEND_STATUS reply lists all backends, and a
// BACKEND_CONTROL reply lists only the backend that the request named.
type BackendStatuses struct {
	Backends []BackendStatus
	// Room is the number of all-zero entries that follow Backends in the encoding. A server sends
	// one for each unused backend number: with only the backends 1 and 3, Room is 2 (for 0 and 2).
	Room int
}

// Append writes s to dst.
func (s *BackendStatuses) Append(dst []byte) []byte {
	dst = le.AppendUint32(dst, uint32(len(s.Backends)))
	for i := range s.Backends {
		dst = s.Backends[i].append(dst)
	}
	return append(dst, make([]byte, s.Room*backendStatusSize)...)
}

// Decode reads s from the whole of src.
func (s *BackendStatuses) Decode(src []byte) error {
	if len(src) < 4 {
		return short("list of backends", len(src), 4)
	}
	count := le.Uint32(src)
	src = src[4:]
	entries := len(src) / backendStatusSize
	if uint64(count) > uint64(entries) || len(src)%backendStatusSize != 0 {
		return malformed("%d backends announced in %d bytes", count, len(src))
	}
	s.Backends = make([]BackendStatus, count)
	for i := range s.Backends {
		s.Backends[i].decode(src[i*backendStatusSize:])
	}
	s.Room = entries - int(count)
	return nil
}

// BackendCommand is the action of a BACKEND_CONTROL request.
type BackendCommand uint32

// These are the commands of a BACKEND_CONTROL request.
const (
	BackendEnable      BackendCommand = 0
	BackendDisable     BackendCommand = 1
	BackendStartDefrag BackendCommand = 2 // see BackendControl.DefragLevel
	BackendSetIDs      BackendCommand = 3 // see BackendControl.IDs
	BackendReadOnly    BackendCommand = 4
	BackendWritable    BackendCommand = 5
	BackendSetDelay    BackendCommand = 6 // see BackendControl.Delay
	BackendStopDefrag  BackendCommand = 7
)

// String returns the name of the command.
func (c BackendCommand) String() string {
	names := [...]string{"enable", "disable", "start defragmentation", "set ids", "read-only", "writable", "set delay", "stop defragmentation"}
	if int64(c) < int64(len(names)) {
		return names[c]
	}
	return "command " + strconv.Itoa(int(c))
}

// BackendControl is the payload of a BACKEND_CONTROL request. The request's Header.ID must hold the
// number of the backend too; ControlID returns that ID.
type BackendControl struct {
	Backend     uint32
	Command     BackendCommand
	DefragLevel uint32 // 0: full, 1: compaction only
	Delay       uint32 // artificial delay before each request, in milliseconds
	IDs         []ID
}

const backendControlSize = 72

// ControlID returns the id for the header of a BACKEND_CONTROL request: the backend's number,
// padded with zeros.
func (c *BackendControl) ControlID() ID {
	var id ID
	le.PutUint32(id[:], c.Backend)
	return id
}

// Append writes c to dst.
func (c *BackendControl) Append(dst []byte) []byte {
	dst = le.AppendUint32(dst, c.Backend)
	dst = le.AppendUint32(dst, uint32(c.Command))
	dst = append(dst, make([]byte, 52)...)
	dst = le.AppendUint32(dst, c.DefragLevel)
	dst = le.AppendUint32(dst, c.Delay)
	dst = le.AppendUint32(dst, uint32(len(c.IDs)))
	for i := range c.IDs {
		dst = append(dst, c.IDs[i][:]...)
	}
	return dst
}

// Decode reads c from the whole of src.
func (c *BackendControl) Decode(src []byte) error {
	if len(src) < backendControlSize {
		return short("backend control", len(src), backendControlSize)
	}
	*c = BackendControl{
		Backend:     le.Uint32(src),
		Command:     BackendCommand(le.Uint32(src[4:])),
		DefragLevel: le.Uint32(src[60:]),
		Delay:       le.Uint32(src[64:]),
	}
	ids := uint64(le.Uint32(src[68:]))
	src = src[backendControlSize:]
	if ids*IDSize != uint64(len(src)) {
		return malformed("backend control announces %d ids in %d bytes", ids, len(src))
	}
	if ids > 0 {
		c.IDs = make([]ID, ids)
		for i := range c.IDs {
			copy(c.IDs[i][:], src[i*IDSize:])
		}
	}
	return nil
}
