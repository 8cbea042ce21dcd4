package delta

import "math/bits"

const (
	maxSymbols    = 288
	maxCodeLength = 15 // in bits
	// Codes of up to shortCodeLength bits, which are the frequent ones, are decoded with a table.
	shortCodeLength = 10
)

// huffman is a canonical Huffman code (RFC 1951, 3.2.2). It assigns a sequence of bits, also called
// a code, to each symbol. The lengths of the codes define them completely: shorter codes come
// first, and codes of one length are consecutive numbers in the order of their symbols.
type huffman struct {
	codes [maxSymbols]code // indexed by symbol
	// short is indexed by the next shortCodeLength bits of the input.
	short [1 << shortCodeLength]struct{ symbol, length uint16 }

	// These fields decode the longer codes.
	sorted   [maxSymbols]uint16 // the symbols in the order of their codes
	byLength [maxCodeLength + 1]codeRange
}

// code holds the bits of a symbol, in the order in which they are written.
type code struct{ bits, length uint16 }

// codeRange describes all codes of one length.
type codeRange struct {
	first, count int
	index        int // the position of the first code's symbol in huffman.sorted
}

// build assigns the codes, given the length for each symbol. A length of 0 marks an unused symbol.
// It returns false if there are more codes of some length than that many bits can distinguish.
func (h *huffman) build(lengths []uint8) bool {
	*h = huffman{}
	for _, length := range lengths {
		h.byLength[length].count++
	}
	first, index := 0, 0
	for length := 1; length <= maxCodeLength; length++ {
		r := &h.byLength[length]
		if first+r.count > 1<<length {
			return false
		}
		r.first = first
		r.index = index
		first = (first + r.count) << 1
		index += r.count
	}
	var assigned [maxCodeLength + 1]int
	for symbol, length := range lengths {
		if length > 0 {
			h.assign(uint16(symbol), uint16(length), assigned[length])
			assigned[length]++
		}
	}
	return true
}

// assign gives a symbol the nth code of a length.
func (h *huffman) assign(symbol, length uint16, n int) {
	r := h.byLength[length]
	h.sorted[r.index+n] = symbol
	// Unlike other numbers, a code is written with its highest bit first.
	reversed := bits.Reverse16(uint16(r.first+n)) >> (16 - length)
	h.codes[symbol] = code{reversed, length}
	if length > shortCodeLength {
		return
	}
	for i := int(reversed); i < len(h.short); i += 1 << length {
		h.short[i].symbol = symbol
		h.short[i].length = length
	}
}

// decode returns the symbol whose code begins the input, and the length of that code. The length is
// 0 if no code matches.
func (h *huffman) decode(input uint64) (symbol, length uint) {
	if entry := h.short[input%(1<<shortCodeLength)]; entry.length > 0 {
		return uint(entry.symbol), uint(entry.length)
	}
	return h.decodeLong(input)
}

func (h *huffman) decodeLong(input uint64) (symbol, length uint) {
	reversed := int(bits.Reverse16(uint16(input)))
	for length := uint(shortCodeLength + 1); length <= maxCodeLength; length++ {
		r := h.byLength[length]
		if n := reversed>>(16-length) - r.first; n >= 0 && n < r.count {
			return uint(h.sorted[r.index+n]), length
		}
	}
	return 0, 0
}
