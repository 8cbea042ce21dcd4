package delta

// state says which part of a gzip file a scanner reads next.
type state uint8

const (
	beforeMember state = iota
	beforeBlock
	inBlock
	finished // at the end of the file, or at anything that is not gzip
)

// checkpoint is all that a scanner needs to continue from an earlier position.
type checkpoint struct {
	pos        int64 // in bits
	header     int64 // the position of the current block's header, in bits
	storedLeft int32 // the remaining bytes of a stored block
	state      state
}

// scanner reads the tokens of a gzip file. It verifies no checksums, and stops at invalid data or
// when the budget is used up.
type scanner struct {
	in         *bitReader
	block      block
	header     int64
	storedLeft int32
	state      state
}

func (s *scanner) save() checkpoint { return checkpoint{s.in.pos, s.header, s.storedLeft, s.state} }

func (s *scanner) restore(c checkpoint) {
	hasCodes := s.state == inBlock && s.header == c.header
	if c.state == inBlock && !hasCodes {
		s.in.pos = c.header
		s.block.readHeader(s.in)
	}
	s.in.pos = c.pos
	s.header = c.header
	s.storedLeft = c.storedLeft
	s.state = c.state
}

// read fills tokens with consecutive tokens of one block, and returns their number, which is 0 only
// at the end. Token i occupies the bits from bounds[i] to bounds[i+1].
func (s *scanner) read(tokens []token, bounds []int64) (n int) {
	for n == 0 && s.state != finished && s.in.budget.err == nil {
		switch {
		case s.state == beforeMember:
			s.beginMember()
		case s.state == beforeBlock:
			s.beginBlock()
		case s.block.isStored:
			n = s.readStored(tokens, bounds)
		default:
			n = s.readTokens(tokens, bounds)
		}
	}
	s.in.budget.spend(n * tokenCost)
	return n
}

// These are parts of a member's header and trailer (RFC 1952, 2.3).
const (
	memberMagic     = 0x08_8b_1f // the first three bytes
	fixedFieldsSize = 6          // the time, the compression level, and the operating system
	trailerSize     = 8          // the checksum and the size of the content

	// These flags announce optional fields.
	hasChecksum = 1 << 1
	hasExtra    = 1 << 2
	hasName     = 1 << 3
	hasComment  = 1 << 4
)

func (s *scanner) beginMember() {
	if s.in.take(24) != memberMagic {
		s.state = finished
		return
	}
	flags := s.in.take(8)
	s.in.skipBytes(fixedFieldsSize)
	if flags&hasExtra != 0 {
		s.in.skipBytes(int64(s.in.take(16)))
	}
	if flags&hasName != 0 {
		s.skipString()
	}
	if flags&hasComment != 0 {
		s.skipString()
	}
	if flags&hasChecksum != 0 {
		s.in.skipBytes(2)
	}
	s.state = beforeBlock
}

// skipString skips a string that ends with a zero byte.
func (s *scanner) skipString() {
	for s.in.budget.err == nil && s.in.take(8) != 0 {
		s.in.budget.spend(tokenCost)
	}
}

func (s *scanner) beginBlock() {
	s.header = s.in.pos
	if s.in.pos >= s.in.end || !s.block.readHeader(s.in) {
		s.state = finished
		return
	}
	if s.block.isStored {
		s.in.align()
		s.storedLeft = int32(s.in.take(16))
		s.in.skipBytes(2) // the complement of the size
	}
	s.state = inBlock
}

func (s *scanner) endBlock() {
	s.state = beforeBlock
	if s.block.isLast {
		s.in.align()
		s.in.skipBytes(trailerSize)
		s.state = beforeMember
	}
}

func (s *scanner) readStored(tokens []token, bounds []int64) int {
	in := s.in
	if s.storedLeft == 0 {
		s.endBlock()
		return 0
	}
	if in.pos >= in.end {
		s.state = finished
		return 0
	}
	content := in.peekBytes()
	n := min(int64(len(content)), int64(len(tokens)), int64(s.storedLeft), (in.end-in.pos)/8)
	bounds[0] = in.pos
	for i, literal := range content[:n] {
		tokens[i] = token(literal)
		bounds[i+1] = in.pos + 8*int64(i+1)
	}
	in.skipBytes(n)
	s.storedLeft -= int32(n)
	return int(n)
}

func (s *scanner) readTokens(tokens []token, bounds []int64) int {
	in := s.in
	bounds[0] = in.pos
	for i := range tokens {
		t, size := s.block.decode(in.peek())
		in.pos += int64(size)
		if size == 0 || in.pos > in.end {
			s.state = finished
			return i
		}
		if t == endOfBlock {
			s.endBlock()
			return i
		}
		tokens[i] = t
		bounds[i+1] = in.pos
	}
	return len(tokens)
}
