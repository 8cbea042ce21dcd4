package delta

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func text(seed uint64, words int) (b []byte) {
	r := rand.New(rand.NewPCG(seed, 0))
	for range words {
		b = fmt.Appendf(b, "%x ", r.IntN(3000)*7919)
	}
	return b
}

func noise(seed byte, size int) []byte {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(b)
	return b
}

// compress returns a member with all optional fields but the checksum. It flushes after every step
// bytes, which adds empty stored blocks and padding.
func compress(data []byte, level, step int) []byte {
	var out bytes.Buffer
	w, _ := gzip.NewWriterLevel(&out, level)
	w.Header = gzip.Header{Name: "name", Comment: "comment", Extra: []byte("extra")}
	for part := range slices.Chunk(data, step) {
		w.Write(part)
		w.Flush()
	}
	w.Close()
	return out.Bytes()
}

func stored(data []byte) []byte { return compress(data, gzip.NoCompression, 1<<30) }

// fixedMember returns a member that has a block with the fixed codes for each part.
func fixedMember(parts ...[]byte) []byte {
	w := bitWriter{buf: []byte{0x1f, 0x8b, 8, hasChecksum, 0, 0, 0, 0, 0, 0, 0xff, 0xff}}
	var b block
	b.symbols.build(fixedSymbolLengths)
	for i, part := range parts {
		w.put(uint64((i+1)/len(parts)), 1)
		w.put(fixedBlock, 2)
		for _, c := range part {
			w.put(b.encode(token(c)))
		}
		w.put(b.encode(endOfBlock))
	}
	w.put(127, 7) // Padding need not be zero.
	return append(w.buf, make([]byte, trailerSize)...)
}

func file(b []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b)))
}

// encode returns a complete delta, and the offset of the rest.
func encode(t testing.TB, base *io.SectionReader, target []byte) (delta []byte, rest int) {
	t.Helper()
	var out bytes.Buffer
	offset, err := Encode(t.Context(), &out, base, file(target))
	require.NoError(t, err)
	return append(out.Bytes(), target[offset:]...), int(offset)
}

func decode(t testing.TB, base []byte, delta io.Reader, size int) ([]byte, error) {
	return io.ReadAll(NewReader(t.Context(), delta, file(base), int64(size)))
}

func roundTrip(t testing.TB, base, target []byte) (delta []byte, rest int) {
	t.Helper()
	delta, rest = encode(t, file(base), target)
	got, err := decode(t, base, iotest.DataErrReader(bytes.NewReader(delta)), len(target))
	require.NoError(t, err)
	require.True(t, bytes.Equal(target, got), "the result differs from the target")
	return delta, rest
}

func TestShapes(t *testing.T) {
	a, b := text(1, 6000), text(2, 100)
	base := slices.Concat(compress(a, 6, 1<<20), stored(a))
	for name, c := range map[string]struct {
		target    []byte
		isSimilar bool
	}{
		"appended":      {compress(slices.Concat(a, b), 6, 1<<20), true},
		"stored":        {compress(slices.Concat(b, a), 0, 9999), true},
		"fixed":         {fixedMember(a), true},
		"literals only": {compress(a, gzip.HuffmanOnly, 1<<20), true},
		"members":       {slices.Concat(fixedMember(b), compress(nil, 6, 1), stored(a), base), true},
		"trailing data": {slices.Concat(base, b), true},
		"truncated":     {base[:len(base)/2], true},
		"tiny blocks":   {compress(a[:5000], 6, 3), false},
		"not gzip":      {a, false},
		"empty":         {nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			if delta, _ := roundTrip(t, base, c.target); c.isSimilar {
				require.Less(t, len(delta), len(c.target)/5)
			}
			roundTrip(t, c.target, base)
		})
	}
}

// Followers of other versions must be able to read the format, so it changes only with Version.
func TestRecordedDelta(t *testing.T) {
	read := func(name string) []byte {
		content, err := os.ReadFile("testdata/" + name)
		require.NoError(t, err)
		return content
	}
	target := read("target.gz")
	got, err := decode(t, read("base.gz"), bytes.NewReader(read("v1.delta")), len(target))
	require.NoError(t, err)
	require.Equal(t, target, got)
}

// The files are larger than the cache of pages, so the base is decoded again from checkpoints.
func TestReorderedParts(t *testing.T) {
	longtest.Skip(t)
	var parts [][]byte
	for i := range 12 {
		parts = append(parts, compress(text(uint64(i), 30_000), 1, 1<<20), stored(noise(byte(i), 500_000)))
	}
	base := slices.Concat(parts...)
	slices.Reverse(parts)
	target := slices.Concat(parts...)
	delta, _ := roundTrip(t, base, target)
	require.Less(t, len(delta), len(target)/100)
	require.Equal(t, []byte{heartbeatFrame, heartbeatFrame}, delta[len(signature):][:2])
}

func TestPoorSavingEndsTheComputation(t *testing.T) {
	longtest.Skip(t)
	base, target := stored(noise(1, 1<<20)), stored(noise(2, 8<<20))
	delta, rest := roundTrip(t, base, target)
	require.Less(t, rest, minTrial+2<<20)
	require.Less(t, len(delta), len(target)+len(target)/1000)

	r := NewReader(t.Context(), bytes.NewReader(delta), file(base), int64(len(target)))
	var out bytes.Buffer
	var restAt []int
	r.OnRest = func() { restAt = append(restAt, out.Len()) }
	_, err := out.ReadFrom(r)
	require.NoError(t, err)
	require.Equal(t, []int{rest}, restAt)
}

func TestBudgetEndsExpensiveFiles(t *testing.T) {
	ordinary := stored(noise(1, 100_000))
	expensive := slices.Concat(fixedMember(make([][]byte, 100_000)...), ordinary)
	_, rest := roundTrip(t, ordinary, expensive)
	require.Zero(t, rest, "as the target")
	_, rest = roundTrip(t, expensive, ordinary)
	require.Zero(t, rest, "as the base")

	delta, _ := encode(t, file(ordinary), ordinary)
	_, err := decode(t, expensive, bytes.NewReader(delta), len(ordinary))
	require.ErrorContains(t, err, errBudget.Error())
}

func TestLongStretchWithoutTokens(t *testing.T) {
	member := stored(noise(1, 1000))
	comment := bytes.Index(member, []byte("comment"))
	require.Positive(t, comment)
	named := slices.Concat([]byte{0x1f, 0x8b, 8, hasName, 0, 0, 0, 0, 0, 0}, bytes.Repeat([]byte("n"), maxSection), member[comment:])
	_, rest := roundTrip(t, member, slices.Concat(member, named))
	require.Less(t, rest, len(member))
}

var errDisk = errors.New("the disk has failed")

// failingFile cannot be read beyond its first bytes.
type failingFile struct {
	content  []byte
	readable int64
}

func (f failingFile) ReadAt(p []byte, offset int64) (int, error) {
	if offset+int64(len(p)) > f.readable {
		return 0, errDisk
	}
	return copy(p, f.content[offset:]), nil
}

func TestUnreadableFiles(t *testing.T) {
	layer := stored(noise(1, 300_000))
	size := int64(len(layer))
	damaged := io.NewSectionReader(failingFile{layer, 100_000}, 0, size)

	delta, _ := encode(t, damaged, layer)
	got, err := decode(t, layer, bytes.NewReader(delta), len(layer))
	require.NoError(t, err)
	require.Equal(t, layer, got, "the sender does without its base")

	_, err = Encode(t.Context(), io.Discard, file(layer), damaged)
	require.ErrorIs(t, err, errDisk)

	delta, _ = encode(t, file(layer), layer)
	_, err = io.ReadAll(NewReader(t.Context(), bytes.NewReader(delta), damaged, size))
	require.ErrorIs(t, err, errDisk)
}

func TestCancellation(t *testing.T) {
	layer := stored(noise(1, 300_000))
	delta, _ := encode(t, file(layer), layer)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := Encode(ctx, io.Discard, file(layer), file(layer))
	require.ErrorIs(t, err, context.Canceled)
	_, err = io.ReadAll(NewReader(ctx, bytes.NewReader(delta), file(layer), int64(len(layer))))
	require.ErrorIs(t, err, context.Canceled)
}

func TestTruncatedDeltaYieldsPrefix(t *testing.T) {
	base := compress(text(1, 1000), 6, 2000)
	target := compress(slices.Concat(text(1, 1000), text(2, 20)), 6, 2000)
	delta, _ := roundTrip(t, base, target)
	for n := range delta {
		got, err := decode(t, base, bytes.NewReader(delta[:n]), len(target))
		require.ErrorIs(t, err, io.ErrUnexpectedEOF)
		require.True(t, bytes.HasPrefix(target, got))
	}
}

var testCompressor, _ = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))

// rawFrame returns a frame with the given uncompressed columns.
func rawFrame(table [columns][]byte, verbatim []byte) []byte {
	out := []byte{instructionFrame}
	for _, column := range table {
		out = appendSection(out, testCompressor.EncodeAll(column, nil))
	}
	return appendSection(out, verbatim)
}

func frame(verbatim []byte, steps ...instruction) []byte {
	var table [columns][]byte
	for _, step := range steps {
		for i, field := range []int64{step.verbatim, step.count, step.jump} {
			table[i] = binary.AppendVarint(table[i], field)
		}
	}
	return rawFrame(table, verbatim)
}

// endless repeats its content, and counts the bytes.
type endless struct {
	content []byte
	n       int
}

func (e *endless) Read(p []byte) (int, error) {
	n := copy(p, e.content[e.n%len(e.content):])
	e.n += n
	return n, nil
}

func TestEndlessDeltas(t *testing.T) {
	const size = 100_000
	base := stored(noise(1, size))
	storedHeader := frame([]byte{0}, instruction{count: newCodes})
	zeros := make([]byte, maxSection)
	for name, c := range map[string]struct {
		repeated []byte
		want     string
	}{
		"heartbeats":           {[]byte{heartbeatFrame}, "too much computation"},
		"empty frames":         {frame(nil), "too much computation"},
		"empty instructions":   {rawFrame([columns][]byte{zeros, zeros, zeros}, nil), "too much computation"},
		"headers":              {frame([]byte{fixedBlock << 1}, slices.Repeat([]instruction{{count: newCodes}}, 9999)...), "too much computation"},
		"copies without codes": {frame(nil, instruction{count: 9999}, instruction{jump: -9999}), "too much computation"},
		"copies":               {slices.Concat(storedHeader, frame(nil, instruction{count: 9999}, instruction{jump: -9999})), "result is too long"},
		"verbatim bits":        {frame(make([]byte, 999), instruction{verbatim: 8 * 999}), "result is too long"},
		"unused bits":          {frame(make([]byte, 9999)), "longer than its target"},
		"rest":                 {[]byte{lastFrame}, "result is too long"},
		"large section":        {binary.AppendUvarint([]byte{instructionFrame}, 1<<40), "too large"},
		"zstd bomb":            {rawFrame([columns][]byte{append(zeros, 0)}, nil), "exceeds"},
		"jump":                 {frame(nil, instruction{count: 1, jump: 1 << 31}), "outside the base"},
		"negative jump":        {frame(nil, instruction{count: 1, jump: -1}), "outside the base"},
		"long copy":            {frame(nil, instruction{count: runTokens + 1}), "out of range"},
		"missing bits":         {frame(nil, instruction{verbatim: 1}), "out of range"},
		"incomplete byte":      {append(frame([]byte{0}, instruction{verbatim: 1}), lastFrame), "unexpected frame"},
	} {
		t.Run(name, func(t *testing.T) {
			frames := &endless{content: c.repeated}
			got, err := decode(t, base, io.MultiReader(bytes.NewReader(signature[:]), frames), size)
			require.ErrorIs(t, err, ErrInvalid)
			require.ErrorContains(t, err, c.want)
			require.LessOrEqual(t, len(got), size)
			require.Less(t, frames.n, 2*size)
		})
	}
	_, err := decode(t, base, bytes.NewReader([]byte("EDL\x02\x02")), 0)
	require.ErrorContains(t, err, "unknown format")
}

// sample returns a small file with each type of block.
func sample(seed uint64) []byte {
	a := slices.Concat(text(1, 150), text(seed, 10), text(3, 50))
	return slices.Concat(compress(a, 6, 900), fixedMember(a[:100]), compress(a[:200], 0, 150))
}

// FuzzScanner checks that each token is encoded to the bits from which it was decoded. For files
// that the standard library accepts, the tokens must also add up to the length of the content.
func FuzzScanner(f *testing.F) {
	f.Add(sample(1))
	f.Add(compress(slices.Concat(text(1, 400), make([]byte, 999)), 9, 1<<20))
	f.Fuzz(func(t *testing.T, data []byte) {
		work := newBudget(t.Context(), 1<<30)
		s := scanner{in: newBitReader(file(data), work)}
		original := newBitReader(file(data), work)
		tokens, bounds := make([]token, 100), make([]int64, 101)
		var length int64
		for n := s.read(tokens, bounds); n > 0; n = s.read(tokens, bounds) {
			for i, token := range tokens[:n] {
				original.pos = bounds[i]
				bits, size := uint64(token), uint(8)
				if !s.block.isStored {
					bits, size = s.block.encode(token)
				}
				if bits != original.take(size) || original.pos != bounds[i+1] {
					t.Fatalf("the token at bit %d changes", bounds[i])
				}
				length += expandedLength(token)
			}
		}
		if r, err := gzip.NewReader(bytes.NewReader(data)); err == nil {
			if want, err := io.Copy(io.Discard, r); err == nil {
				require.Equal(t, want, length)
			}
		}
	})
}

func expandedLength(t token) int64 {
	if t.symbol() < firstLengthSymbol {
		return 1
	}
	lengths := [31]int64{3, 4, 5, 6, 7, 8, 9, 10, 11, 13, 15, 17, 19, 23, 27, 31, 35, 43, 51, 59, 67, 83, 99, 115, 131, 163, 195, 227, 258}
	return lengths[t.symbol()-firstLengthSymbol] + int64(t.lengthExtra())
}

func FuzzRoundTrip(f *testing.F) {
	f.Add(sample(1), sample(2))
	f.Fuzz(func(t *testing.T, base, target []byte) {
		roundTrip(t, base, target)
		roundTrip(t, target, target)
	})
}

// checkAnyDelta checks what holds even for a wrong delta.
func checkAnyDelta(t *testing.T, base, delta []byte, size int) {
	got, err := decode(t, base, bytes.NewReader(delta), size)
	require.LessOrEqual(t, len(got), size)
	if err == nil {
		require.Len(t, got, size)
	}
}

func FuzzReader(f *testing.F) {
	base, target := sample(1), sample(2)
	delta, _ := encode(f, file(base), target)
	f.Add(base, delta, uint16(len(target)))
	f.Fuzz(func(t *testing.T, base, delta []byte, size uint16) { checkAnyDelta(t, base, delta, int(size)) })
}

// FuzzInstructions reaches the code that zstd hides from FuzzReader.
func FuzzInstructions(f *testing.F) {
	base := sample(1)
	f.Add([]byte{0, 6, 10}, []byte{1, 40, 6}, []byte{0, 4, 3}, []byte{fixedBlock << 1, 0})
	f.Fuzz(func(t *testing.T, verbatim, counts, jumps, bits []byte) {
		checkAnyDelta(t, base, slices.Concat(signature[:], rawFrame([columns][]byte{verbatim, counts, jumps}, bits), []byte{lastFrame}), 1000)
	})
}

func TestDamagedFilesRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	damage := func(b []byte) []byte {
		b = slices.Clone(b)
		for range r.IntN(4) {
			b[r.IntN(len(b))] ^= 1 << r.IntN(8)
		}
		return b[:len(b)-r.IntN(2)*r.IntN(len(b))]
	}
	one, other := sample(1), sample(2)
	for range 50 {
		base, target := damage(one), damage(other)
		delta, _ := roundTrip(t, base, target)
		checkAnyDelta(t, base, damage(delta), len(target))
	}
}
