package h2flow

import "encoding/binary"

// These constants describe the layout and the types of HTTP/2 frames; see RFC 9113, sections 4.1
// and 6.
const (
	headerSize    = 9
	incrementSize = 4 // the size in bytes of a WINDOW_UPDATE frame's payload

	typeData         = 0
	typeWindowUpdate = 8
)

// frameScanner finds the frames in one direction of a connection. It keeps only the start of the
// current frame. Validation is left to net/http.
type frameScanner struct {
	start [headerSize + incrementSize]byte
	seen  int // how many bytes of the current frame have been consumed
}

// want returns the number of bytes that are still missing from the part that is being scanned,
// which is either a frame header or a payload. Between two frames, it returns the size of a header.
func (s *frameScanner) want() int {
	switch {
	case s.complete():
		return headerSize
	case s.seen < headerSize:
		return headerSize - s.seen
	}
	return headerSize + s.length() - s.seen
}

// advance consumes p, which must not be empty and must not be longer than s.want().
func (s *frameScanner) advance(p []byte) {
	if s.complete() {
		s.seen = 0
	}
	copy(s.start[min(s.seen, len(s.start)):], p)
	s.seen += len(p)
}

// atPayload reports whether exactly the header of the current frame has been consumed.
func (s *frameScanner) atPayload() bool { return s.seen == headerSize }

// complete reports whether the entire current frame has been consumed.
func (s *frameScanner) complete() bool { return s.seen == headerSize+s.length() }

func (s *frameScanner) length() int     { return int(binary.BigEndian.Uint32(s.start[:]) >> 8) }
func (s *frameScanner) frameType() byte { return s.start[3] }

// connectionCredit returns the number of bytes by which the current frame increases the
// connection's window. The frame must be complete.
func (s *frameScanner) connectionCredit() int {
	const reservedBit = 1 << 31
	if stream := binary.BigEndian.Uint32(s.start[5:]) &^ reservedBit; s.frameType() != typeWindowUpdate || stream != 0 {
		return 0
	}
	return int(binary.BigEndian.Uint32(s.start[headerSize:]) &^ reservedBit)
}
