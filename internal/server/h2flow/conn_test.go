package h2flow

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const typePing = 6

func frame(frameType byte, stream uint32, payload []byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(len(payload))<<8|uint32(frameType))
	return append(binary.BigEndian.AppendUint32(append(b, 0), stream), payload...)
}

func windowUpdate(stream uint32, n int) []byte {
	return frame(typeWindowUpdate, stream, binary.BigEndian.AppendUint32(nil, uint32(n)))
}

// script is a connection with fixed input that records its output.
type script struct {
	net.Conn
	in  io.Reader
	out bytes.Buffer
}

func (*script) SetReadDeadline(time.Time) error { return nil }

func (s *script) Read(p []byte) (int, error)  { return s.in.Read(p) }
func (s *script) Write(p []byte) (int, error) { return s.out.Write(p) }
func (s *script) Close() error                { return nil }

// open returns a connection with the given input, whose window has been opened.
func open(t *testing.T, b *budget, input []byte) (*conn, *script) {
	s := &script{in: bytes.NewReader(input)}
	c := newConn(s, b)
	_, err := c.Write(windowUpdate(0, window-initialWindow))
	require.NoError(t, err)
	require.Positive(t, s.out.Len(), "the opening update is sent at once")
	s.out.Reset()
	return c, s
}

// The bytes pass through the connection unchanged, and the number of buffered bytes is exact,
// however the bytes are split into reads and writes.
func TestAccounting(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		var input, output []byte
		buffered := 0
		for range 20 {
			frameType, size := byte(rnd.IntN(3)*4), rnd.IntN(3)*rnd.IntN(300)
			if input = append(input, frame(frameType, 1, make([]byte, size))...); frameType == typeData {
				buffered += size
			}
		}
		b := &budget{limit: window}
		c, s := open(t, b, input)
		var read []byte
		for len(read) < len(input) {
			p := make([]byte, 1+rnd.IntN(40))
			n, err := c.Read(p)
			require.NoError(t, err)
			read = append(read, p[:n]...)
		}
		require.Equal(t, input, read)
		require.EqualValues(t, buffered, b.used.Load(), "seed %d", seed)

		for range 20 {
			n := rnd.IntN(buffered/4 + 1)
			switch rnd.IntN(3) {
			case 0:
				output, buffered = append(output, windowUpdate(0, n)...), buffered-n
			case 1:
				output = append(output, windowUpdate(1, n)...)
			default: // a payload that looks like a frame
				output = append(output, frame(typeData, 1, windowUpdate(0, n))...)
			}
		}
		output = append(output, frame(typePing, 0, make([]byte, 8))...)
		for part := range slices.Chunk(output, 1+rnd.IntN(30)) {
			_, err := c.Write(part)
			require.NoError(t, err)
		}
		require.Equal(t, output, s.out.Bytes(), "seed %d", seed)
		require.EqualValues(t, buffered, b.used.Load(), "seed %d", seed)
		require.NoError(t, c.Close())
		require.Zero(t, b.used.Load())
	}
}

func TestWindowUpdatesAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, credit := range []int{1, maxHeldCredit / 4} {
			c, s := open(t, &budget{}, nil)
			sent := func() []byte {
				c.writing.Lock()
				defer c.writing.Unlock()
				return s.out.Bytes()
			}
			update, updates := windowUpdate(0, credit), 0
			for ; len(sent()) == 0; updates++ {
				require.Less(t, updates*credit, maxHeldCredit)
				_, err := c.Write(update)
				require.NoError(t, err)
			}
			require.Greater(t, updates, 1)
			require.Less(t, updates, 100)
			require.Equal(t, bytes.Repeat(update, updates), sent())

			_, err := c.Write(update)
			require.NoError(t, err)
			time.Sleep(2 * maxHeldTime)
			require.Equal(t, bytes.Repeat(update, updates+1), sent(), "a single update is sent after a delay")
		}
	})
}

func TestPauseEnds(t *testing.T) {
	data := frame(typeData, 1, make([]byte, allowance))
	for name, end := range map[string]func(paused, other *conn){
		"a handler reads":              func(paused, _ *conn) { _, _ = paused.Write(windowUpdate(0, allowance)) },
		"the connection is closed":     func(paused, _ *conn) { paused.Close() },
		"another connection is closed": func(_, other *conn) { other.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := &budget{limit: 2 * allowance}
				other, _ := open(t, b, bytes.Repeat(data, 2))
				_, err := io.Copy(io.Discard, other)
				require.NoError(t, err)
				paused, _ := open(t, b, bytes.Repeat(data, 2))
				read := make(chan int64, 1)
				go func() {
					n, _ := io.Copy(io.Discard, paused)
					read <- n
				}()
				time.Sleep(time.Minute)
				require.Empty(t, read)
				require.EqualValues(t, 3*allowance, b.used.Load(), "the allowance is granted above the limit")
				end(paused, other)
				require.EqualValues(t, 2*len(data), <-read)
			})
		})
	}
}

// Only the frames after a complete preface are counted, however the input is split.
func TestPreface(t *testing.T) {
	const size = 100
	data := string(frame(typeData, 1, make([]byte, size)))
	for start, want := range map[string]int{clientPreface: size, "PUT / HTTP/1.1\r\n\r\n": 0, clientPreface[:20]: 0} {
		for _, split := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader, iotest.DataErrReader} {
			b := &budget{limit: window}
			read, err := io.ReadAll(newPrefaceConn(&script{in: split(strings.NewReader(start + data))}, b))
			require.NoError(t, err)
			require.Equal(t, start+data, string(read))
			require.EqualValues(t, want, b.used.Load(), start)
		}
	}
}
