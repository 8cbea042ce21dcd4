// Package wire defines a Go type for every structure of the Elliptics protocol, with an Append
// method (type to bytes) and a Decode method (bytes to type). The client and the server use the
// same types.
//
// The package does no I/O, starts no goroutines and keeps no state. It never trusts a length, a
// count or a size from a peer: Decode returns an error that wraps [ErrMalformed] for input that
// would make the original Elliptics implementation read past its buffer.
//
// All integers are little-endian, except the port and the IP address inside an [Addr]. Structures
// are packed. The protocol is that of Elliptics 2.26; 2.27 and 3.0 differ in the handshake version
// only (see [Version]).
//
// The documentation of package elliptics explains backends, the ring, and the objects, tags,
// tables, and shards of secondary indexes. A large record can be written in steps: a prepare
// reserves its space, plain writes fill in its parts, and a commit makes it visible.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// ErrMalformed is wrapped by every decoding error: the bytes are not a valid encoding of the
// structure.
var ErrMalformed = errors.New("malformed elliptics packet")

func short(what string, have, want int) error {
	return fmt.Errorf("%w: %s has %d bytes, at least %d expected", ErrMalformed, what, have, want)
}

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
}

var le = binary.LittleEndian
