package delta

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/zstd"
)

// ErrInvalid means that a delta is malformed, exceeds a limit, or belongs to another base. The
// bytes that were read before the error are then probably wrong too.
var ErrInvalid = errors.New("invalid delta")

func invalid(reason string) error { return fmt.Errorf("%w: %s", ErrInvalid, reason) }

// Reader rebuilds a target from a delta. It returns exactly the target's size in bytes, or fails.
// It cannot tell whether those bytes are right, so the caller must verify their digest.
type Reader struct {
	// OnRest, if not nil, is called when the last frame begins, which needs neither computation
	// nor the decoder's memory.
	OnRest func()

	in      *input
	decoder *decoder // nil in the last frame
	ready   []byte   // decoded bytes that Read has not returned yet
	left    int64    // the bytes of the target that are not decoded yet
	err     error
}

// NewReader returns a Reader for a target of the given size in bytes. It does no I/O.
func NewReader(ctx context.Context, delta io.Reader, base *io.SectionReader, size int64) *Reader {
	// No useful delta is much longer than its target, so this limit ends an endless one.
	in := &input{from: bufio.NewReader(delta), left: size + size/8 + 64<<10}
	work := newBudget(ctx, base.Size()+size)
	return &Reader{in: in, left: size, decoder: &decoder{in: in, budget: work, base: newBaseTokens(base, work)}}
}

// Read fails with io.ErrUnexpectedEOF if the delta is truncated, with ErrInvalid, or with an error
// of the delta's reader, the base, or the context.
func (r *Reader) Read(p []byte) (n int, err error) {
	for len(r.ready) == 0 && r.decoder != nil && r.err == nil {
		r.err = r.decode()
	}
	switch {
	case r.err != nil:
	case len(r.ready) > 0:
		n = copy(p, r.ready)
		r.ready = r.ready[n:]
	default:
		n, r.err = r.readRest(p)
	}
	return n, r.err
}

func (r *Reader) decode() (err error) {
	r.ready, err = r.decoder.next()
	r.left -= int64(len(r.ready))
	switch {
	case r.left < 0:
		return invalid("its result is too long")
	case errors.Is(err, errBudget):
		return invalid(err.Error())
	case errors.Is(err, errLastFrame):
		r.decoder = nil
		if r.OnRest != nil {
			r.OnRest()
		}
		return nil
	}
	return err
}

func (r *Reader) readRest(p []byte) (int, error) {
	if r.left > 0 {
		n, err := r.in.Read(p[:min(int64(len(p)), r.left)])
		r.left -= int64(n)
		return n, err
	}
	if _, err := r.in.from.ReadByte(); err != nil {
		return 0, err
	}
	return 0, invalid("its result is too long")
}

// input reads the part of a delta in which more bytes must follow, and limits its length.
type input struct {
	from *bufio.Reader
	left int64
}

func (in *input) Read(p []byte) (int, error) {
	if in.left <= 0 {
		return 0, invalid("it is longer than its target")
	}
	n, err := in.from.Read(p)
	in.left -= int64(n)
	if err != io.EOF {
		return n, err
	}
	if n == 0 {
		return 0, io.ErrUnexpectedEOF
	}
	return n, nil
}

func (in *input) ReadByte() (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(in, b[:])
	return b[0], err
}

// readSection reuses buffer, which may be nil.
func (in *input) readSection(buffer []byte) ([]byte, error) {
	size, err := binary.ReadUvarint(in)
	if err != nil {
		return nil, err
	}
	if size > maxSection {
		return nil, invalid("a frame is too large")
	}
	section := slices.Grow(buffer[:0], int(size))[:size]
	_, err = io.ReadFull(in, section)
	return section, err
}

// outputSize is how many bytes a decoder collects before it returns them.
const outputSize = 64 << 10

var errLastFrame = errors.New("the last frame begins")

// decoder executes the frames before the last one.
type decoder struct {
	in           *input
	budget       *budget
	base         *baseTokens
	decompressor *zstd.Decoder // nil until the signature has been read

	columns  [columns][]byte // the frame's remaining instructions
	section  []byte          // the section that was read last
	verbatim *bitReader

	block   block
	lastEnd int64 // the end of the last copy in the base
	out     bitWriter
}

// next returns more bytes of the target, or none if it has only read a frame. They are valid until
// the next call.
func (d *decoder) next() ([]byte, error) {
	if d.decompressor == nil {
		return nil, d.begin()
	}
	if len(d.columns[0]) == 0 {
		return nil, d.readFrame()
	}
	d.out.buf = d.out.buf[:0]
	for len(d.columns[0]) > 0 && len(d.out.buf) < outputSize {
		step, err := d.nextInstruction()
		if err != nil {
			return nil, err
		}
		if err := d.execute(step); err != nil {
			return nil, err
		}
	}
	return d.out.buf, nil
}

func (d *decoder) begin() (err error) {
	var first [len(signature)]byte
	if _, err := io.ReadFull(d.in, first[:]); err != nil {
		return err
	}
	if first != signature {
		return invalid("it has an unknown format")
	}
	// Without a stream, the decompressor starts no goroutines, and need not be closed.
	d.decompressor, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxSection))
	return err
}

func (d *decoder) readFrame() error {
	d.budget.spend(headerCost)
	kind, err := d.in.ReadByte()
	switch {
	case err != nil:
		return err
	case kind == heartbeatFrame:
		return d.budget.err
	case kind == instructionFrame:
		return d.readSections()
	case kind == lastFrame && d.out.pendingBits == 0:
		return errLastFrame
	}
	return invalid("it has an unexpected frame")
}

func (d *decoder) readSections() (err error) {
	for i := range d.columns {
		if d.section, err = d.in.readSection(d.section); err != nil {
			return err
		}
		if d.columns[i], err = d.decompressor.DecodeAll(d.section, nil); err != nil {
			return invalid(err.Error())
		}
		d.budget.spend(len(d.columns[i]) * hashCost)
	}
	if d.section, err = d.in.readSection(d.section); err != nil {
		return err
	}
	d.verbatim = newBitReader(io.NewSectionReader(bytes.NewReader(d.section), 0, int64(len(d.section))), d.budget)
	return d.budget.err
}

func (d *decoder) nextInstruction() (instruction, error) {
	var fields [columns]int64
	for i, column := range d.columns {
		value, size := binary.Varint(column)
		if size <= 0 {
			return instruction{}, invalid("an instruction is incomplete")
		}
		fields[i] = value
		d.columns[i] = column[size:]
	}
	d.budget.spend(columns * tokenCost)
	return instruction{verbatim: fields[0], count: fields[1], jump: fields[2]}, d.budget.err
}

func (d *decoder) execute(step instruction) error {
	hasBits := step.verbatim >= 0 && step.verbatim <= d.verbatim.end-d.verbatim.pos
	if !hasBits || step.count < newCodes || step.count > runTokens {
		return invalid("an instruction is out of range")
	}
	d.out.copyFrom(d.verbatim, step.verbatim)
	if step.count == newCodes {
		return d.peekHeader()
	}
	d.lastEnd += step.jump
	return d.copyTokens(int(step.count))
}

// peekHeader reads the codes of the next block. The next instruction writes the header's bits.
func (d *decoder) peekHeader() error {
	start := d.verbatim.pos
	if !d.block.readHeader(d.verbatim) {
		return invalid("a block has an invalid header")
	}
	d.verbatim.pos = start
	return nil
}

func (d *decoder) copyTokens(count int) error {
	d.budget.spend(count * tokenCost)
	for count > 0 {
		tokens := d.base.from(d.lastEnd)
		if err := d.base.err(); err != nil {
			return err
		}
		if len(tokens) == 0 {
			return invalid("it refers to data outside the base")
		}
		tokens = tokens[:min(len(tokens), count)]
		d.block.write(&d.out, tokens)
		d.lastEnd += int64(len(tokens))
		count -= len(tokens)
	}
	return nil
}
