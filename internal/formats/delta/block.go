package delta

import "slices"

// token is a literal or a back-reference, exactly as the compressor has expressed it (RFC 1951,
// 3.2.5). It begins with a symbol: 0 to 255 are literals, 256 ends the block, and a higher symbol
// selects a range of lengths for a back-reference. Extra bits then select the length within that
// range. The distance follows in the same way, as a symbol and extra bits.
//
// From the lowest bit, a token holds the symbol (9 bits), the length's extra bits (5), the
// distance's symbol (5), and the distance's extra bits (13).
type token uint32

const (
	endOfBlock        = 256
	firstLengthSymbol = 257
)

func backReference(symbol uint, lengthExtra uint64, distanceSymbol uint, distanceExtra uint64) token {
	return token(symbol) | token(lengthExtra)<<9 | token(distanceSymbol)<<14 | token(distanceExtra)<<19
}

func (t token) symbol() uint          { return uint(t & 511) }
func (t token) lengthExtra() uint64   { return uint64(t >> 9 & 31) }
func (t token) distanceSymbol() uint  { return uint(t >> 14 & 31) }
func (t token) distanceExtra() uint64 { return uint64(t >> 19) }

// These tables give the number of extra bits that follow each symbol.
var (
	lengthExtraBits   = [maxSymbols]uint{265: 1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 3, 3, 4, 4, 4, 4, 5, 5, 5, 5}
	distanceExtraBits = [32]uint{4: 1, 1, 2, 2, 3, 3, 4, 4, 5, 5, 6, 6, 7, 7, 8, 8, 9, 9, 10, 10, 11, 11, 12, 12, 13, 13}
)

// These are the types of blocks.
const (
	storedBlock  = 0 // It contains plain bytes, which this package treats as literals.
	fixedBlock   = 1 // It uses the codes that the standard defines.
	dynamicBlock = 2 // Its header defines its codes.
)

// These are the lengths of the codes in a fixedBlock (RFC 1951, 3.2.6).
var (
	fixedSymbolLengths   = slices.Concat(repeat(8, 144), repeat(9, 112), repeat(7, 24), repeat(8, 8))
	fixedDistanceLengths = repeat(5, 32)
)

func repeat(length uint8, n int) []uint8 { return slices.Repeat([]uint8{length}, n) }

// block converts between tokens and the bits that they have in one block.
type block struct {
	isLast             bool // the member's trailer follows the block
	isStored           bool
	symbols, distances huffman
}

// readHeader reads a block's header, except for the size of a stored block. It returns false if the
// header is invalid.
func (b *block) readHeader(r *bitReader) bool {
	r.budget.spend(headerCost)
	b.isLast = r.take(1) == 1
	kind := r.take(2)
	b.isStored = kind == storedBlock
	switch kind {
	case fixedBlock:
		return b.symbols.build(fixedSymbolLengths) && b.distances.build(fixedDistanceLengths)
	case dynamicBlock:
		symbols := int(r.take(5)) + firstLengthSymbol
		distances := int(r.take(5)) + 1
		lengths, ok := readCodeLengths(r, symbols+distances)
		return ok && b.symbols.build(lengths[:symbols]) && b.distances.build(lengths[symbols:])
	}
	return b.isStored
}

// A header compresses its list of code lengths with yet another Huffman code (RFC 1951, 3.2.7).
// The symbols 0 to 15 of that code are lengths, and the others repeat a length.
const (
	repeatPrevious = 16
	fewZeros       = 17
	manyZeros      = 18
)

// headerSymbols is the order in which a header defines that code.
var headerSymbols = [...]int{16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15}

// readCodeLengths reads a list of n code lengths.
func readCodeLengths(r *bitReader, n int) (lengths []uint8, ok bool) {
	var headerLengths [len(headerSymbols)]uint8
	defined := r.take(4) + 4
	for _, symbol := range headerSymbols[:defined] {
		headerLengths[symbol] = uint8(r.take(3))
	}
	var headerCode huffman
	if !headerCode.build(headerLengths[:]) {
		return nil, false
	}
	lengths = make([]uint8, 0, n)
	for len(lengths) < n {
		symbol, bits := headerCode.decode(r.peek())
		r.pos += int64(bits)
		var length uint8
		var count uint64
		switch {
		case bits == 0, symbol == repeatPrevious && len(lengths) == 0:
			return nil, false
		case symbol == repeatPrevious:
			length = lengths[len(lengths)-1]
			count = 3 + r.take(2)
		case symbol == fewZeros:
			count = 3 + r.take(3)
		case symbol == manyZeros:
			count = 11 + r.take(7)
		default:
			length = uint8(symbol)
			count = 1
		}
		for range count {
			lengths = append(lengths, length)
		}
	}
	return lengths, len(lengths) == n
}

// decode returns the token that begins the input, and its size in bits, which is at most 48. The
// size is 0 if the input is invalid. The block must not be a stored one.
func (b *block) decode(input uint64) (t token, size uint) {
	symbol, size := b.symbols.decode(input)
	if symbol < firstLengthSymbol {
		return token(symbol), size
	}
	lengthExtra := lowBits(input>>size, lengthExtraBits[symbol])
	size += lengthExtraBits[symbol]

	distance, distanceSize := b.distances.decode(input >> size)
	if distanceSize == 0 {
		return 0, 0
	}
	size += distanceSize
	distanceExtra := lowBits(input>>size, distanceExtraBits[distance])
	size += distanceExtraBits[distance]
	return backReference(symbol, lengthExtra, distance, distanceExtra), size
}

func (b *block) write(w *bitWriter, tokens []token) {
	if b.isStored {
		for _, t := range tokens {
			w.buf = append(w.buf, byte(t)) // The content of a stored block begins at a whole byte.
		}
		return
	}
	for _, t := range tokens {
		w.put(b.encode(t))
	}
}

// encode is the inverse of decode. If the block has no code for the token, the bits are wrong,
// which the target's digest reveals.
func (b *block) encode(t token) (bits uint64, size uint) {
	symbol := b.symbols.codes[t.symbol()]
	bits, size = uint64(symbol.bits), uint(symbol.length)
	if t.symbol() < firstLengthSymbol {
		return bits, size
	}
	bits |= t.lengthExtra() << size
	size += lengthExtraBits[t.symbol()]

	distance := b.distances.codes[t.distanceSymbol()]
	bits |= uint64(distance.bits) << size
	size += uint(distance.length)
	bits |= t.distanceExtra() << size
	size += distanceExtraBits[t.distanceSymbol()]
	return bits, size
}
