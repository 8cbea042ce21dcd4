package delta

import (
	"cmp"
	"io"
)

const (
	pageTokens  = 4096
	cachedPages = 1024 // 16 MiB
	// maxPages limits the checkpoints to 24 MiB, and a token's position to 32 bits. Only the first
	// 4 to 6 GiB of a larger base are used.
	maxPages = 1 << 20
)

// baseTokens gives random access to the tokens of the base. They would not fit in memory, so it
// keeps a checkpoint for each page of tokens, and decodes a page again when it is needed.
type baseTokens struct {
	scanner     scanner
	checkpoints []checkpoint // the start of each page that was found so far
	cache       [cachedPages]page
	bounds      [pageTokens + 1]int64 // required by the scanner, and otherwise unused
}

type page struct {
	number int64
	tokens []token // fewer than pageTokens only in the last page
}

func newBaseTokens(file *io.SectionReader, b *budget) *baseTokens {
	return &baseTokens{scanner: scanner{in: newBitReader(file, b)}, checkpoints: []checkpoint{{state: beforeMember}}}
}

// err returns why no more pages can be decoded, or nil.
func (b *baseTokens) err() error { return cmp.Or(b.scanner.in.err, b.scanner.in.budget.err) }

// from returns the tokens from a position to the end of its page. They are valid until the next
// call. The result is empty if the position is outside the base, and can be empty after an error.
func (b *baseTokens) from(position int64) []token {
	number := position / pageTokens
	if position < 0 || number >= maxPages {
		return nil
	}
	for number >= int64(len(b.checkpoints)) {
		last := int64(len(b.checkpoints) - 1)
		if len(b.page(last)) < pageTokens {
			return nil
		}
	}
	tokens := b.page(number)
	return tokens[min(int(position%pageTokens), len(tokens)):]
}

func (b *baseTokens) page(number int64) []token {
	p := &b.cache[number%cachedPages]
	if p.tokens == nil || p.number != number {
		p.number = number
		p.tokens = b.decodePage(number, p.tokens)
	}
	return p.tokens
}

// decodePage reuses buffer, which may be nil.
func (b *baseTokens) decodePage(number int64, buffer []token) []token {
	if b.err() != nil {
		return nil
	}
	if buffer == nil {
		buffer = make([]token, pageTokens)
	}
	b.scanner.restore(b.checkpoints[number])
	filled := 0
	for filled < pageTokens {
		n := b.scanner.read(buffer[filled:pageTokens], b.bounds[:])
		if n == 0 {
			break
		}
		filled += n
	}
	if b.err() != nil {
		return nil
	}
	if filled == pageTokens && number == int64(len(b.checkpoints)-1) {
		b.checkpoints = append(b.checkpoints, b.scanner.save())
	}
	return buffer[:filled]
}
