package delta

import (
	"cmp"
	"context"
	"encoding/binary"
	"io"

	"github.com/klauspost/compress/zstd"
)

const (
	// runTokens is the maximum length of a run, and thus of a copy.
	runTokens = 1 << 16
	// frameBits is how much of the target a frame covers, so that the receiver sees progress.
	frameBits = 8 << 20
	// heartbeatTokens is how much of the base is indexed between heartbeats: about 1 MiB.
	heartbeatTokens = 256 * pageTokens

	// Encode stops if a quarter of the target, and at least minTrial bytes, has saved less than
	// minSavingPercent.
	minTrial         = 4 << 20
	minSavingPercent = 15
)

// Encode writes a delta up to the content of its last frame. The caller must complete the delta
// with the target's bytes from the offset rest on, which needs no computation. Each Write is a
// whole frame, which the caller should send without delay.
//
// The rest is normally only the target's trailer. It begins earlier if the saving is poor, if the
// budget is used up, or if the base is unreadable. Encode fails only if it cannot read the target
// or write to out, or if ctx ends.
func Encode(ctx context.Context, out io.Writer, base, target *io.SectionReader) (rest int64, err error) {
	compressor, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false), zstd.WithWindowSize(1<<20))
	if err != nil {
		return 0, err
	}
	work := newBudget(ctx, base.Size()+target.Size())
	e := &encoder{
		out:        out,
		compressor: compressor,
		scanner:    scanner{in: newBitReader(target, work)},
		matcher:    matcher{base: newBaseTokens(base, work), budget: work, anchors: newAnchorTable(base.Size())},
		target:     newBitReader(target, work),
	}
	e.write(signature[:])
	e.indexBase()
	e.encodeRuns()
	e.flush(roundUpToByte(e.scanned))
	e.write([]byte{lastFrame})
	return e.target.pos / 8, cmp.Or(context.Cause(ctx), e.err)
}

type encoder struct {
	out        io.Writer
	compressor *zstd.Encoder
	scanner    scanner // reads the target
	matcher    matcher
	sent       int64 // bytes
	err        error

	// target supplies the verbatim bits. Its position is the end of the last instruction.
	target  *bitReader
	scanned int64 // the end of the last run, in bits

	// These hold the unfinished frame.
	frameStart int64 // in bits of the target
	columns    [columns][]byte
	verbatim   bitWriter
}

// write sends a frame, unless it could be wrong because of an earlier error.
func (e *encoder) write(frame []byte) {
	e.err = cmp.Or(e.err, e.scanner.in.err, e.target.err)
	if e.err == nil {
		_, e.err = e.out.Write(frame)
		e.sent += int64(len(frame))
	}
}

func (e *encoder) indexBase() {
	for position := int64(0); e.err == nil; position += pageTokens {
		tokens := e.matcher.base.from(position)
		if len(tokens) == 0 {
			return
		}
		e.matcher.anchors.add(tokens, position)
		e.matcher.budget.spend(len(tokens) * hashCost)
		if position > 0 && position%heartbeatTokens == 0 {
			e.write([]byte{heartbeatFrame})
		}
	}
}

func (e *encoder) encodeRuns() {
	tokens := make([]token, runTokens)
	bounds := make([]int64, runTokens+1)
	for e.err == nil && e.matcher.base.err() == nil {
		n := e.scanner.read(tokens, bounds)
		// No compressor writes a whole frame's worth of bits without a token.
		if n == 0 || bounds[0]-e.scanned > frameBits {
			return
		}
		e.encodeRun(run{tokens[:n], bounds[:n+1]})
		if e.isFrameFull() {
			e.flush(e.scanned)
			if e.savesTooLittle() {
				return
			}
		}
	}
}

func (e *encoder) encodeRun(r run) {
	if isNewBlock := e.scanner.header >= e.scanned; isNewBlock {
		e.add(e.scanner.header, newCodes, 0)
	}
	e.matcher.findAll(r, func(m match) {
		e.add(r.bounds[m.start], m.count(), m.position-e.matcher.lastEnd)
		e.target.pos = r.bounds[m.end]
	})
	e.scanned = r.bounds[len(r.tokens)]
}

// isFrameFull leaves enough room below maxSection for one more run.
func (e *encoder) isFrameFull() bool {
	tableSize := len(e.columns[0]) + len(e.columns[1]) + len(e.columns[2])
	return e.scanned-e.frameStart >= frameBits || tableSize > maxSection/4
}

func (e *encoder) savesTooLittle() bool {
	covered := e.scanned / 8
	isTrialOver := covered >= max(minTrial, e.target.file.Size()/4)
	return isTrialOver && 100*(covered-e.sent) < minSavingPercent*covered
}

// add appends an instruction whose verbatim bits reach up to a position of the target.
func (e *encoder) add(upTo, count, jump int64) {
	verbatim := upTo - e.target.pos
	e.verbatim.copyFrom(e.target, verbatim)
	for i, field := range [columns]int64{verbatim, count, jump} {
		e.columns[i] = binary.AppendVarint(e.columns[i], field)
	}
}

// flush completes the frame with verbatim bits up to a position of the target, and sends it.
func (e *encoder) flush(upTo int64) {
	e.add(upTo, 0, 0)
	e.verbatim.pad()
	frame := []byte{instructionFrame}
	for i, column := range e.columns {
		frame = appendSection(frame, e.compressor.EncodeAll(column, nil))
		e.columns[i] = column[:0]
	}
	e.write(appendSection(frame, e.verbatim.buf))
	e.verbatim.buf = e.verbatim.buf[:0]
	e.frameStart = upTo
}

func appendSection(frame, section []byte) []byte {
	return append(binary.AppendUvarint(frame, uint64(len(section))), section...)
}
