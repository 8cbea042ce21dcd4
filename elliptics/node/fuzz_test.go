package node

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/vectors"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// FuzzConnection sends arbitrary bytes to a node. The node must not panic, must release the
// connection and its buffers when the client disconnects, and must send only decodable packets.
func FuzzConnection(f *testing.F) {
	id := key("k")
	seed := func(packets ...[]byte) {
		var b []byte
		for _, p := range packets {
			b = append(b, p...)
		}
		f.Add(b)
	}
	request := func(cmd wire.Command, flags wire.Flags, payload []byte) []byte {
		h := wire.Header{ID: id, Group: 1, Command: cmd, Flags: flags, Size: uint64(len(payload))}
		return append(h.Append(nil), payload...)
	}
	attr := func(flags wire.IOFlags, data string) []byte {
		io := wire.IOAttr{ID: id, Parent: id, Flags: flags, Num: 10, Size: uint64(len(data))}
		return append(io.Append(nil), data...)
	}
	for cmd := wire.Command(0); cmd <= wire.CmdSend+1; cmd++ {
		for _, payload := range [][]byte{nil, make([]byte, 12), make([]byte, 44), make([]byte, 72), make([]byte, 104),
			make([]byte, 136), attr(0, ""), attr(0, "data"), append(attr(0, ""), attr(0, "")...)} {
			seed(request(cmd, wire.FlagNeedAck, payload))
			seed(request(cmd, wire.FlagDirect|wire.FlagDirectBackend|wire.FlagNoLock, payload))
		}
	}
	for _, flags := range []wire.IOFlags{0, wire.IOAppend, prepare, plain, commit, oneShot, wire.IOCompareAndSwap} {
		write := request(wire.CmdWrite, wire.FlagNeedAck, attr(flags, "data"))
		read := request(wire.CmdRead, 0, attr(0, ""))
		seed(write, read)
		seed(write, request(wire.CmdLookup, wire.FlagChecksum, nil), write, read, write[:len(write)-1])
	}
	hello := wire.Header{ID: wire.Handshake{Version: wire.Version226}.ID(), Command: wire.CmdReverseLookup}
	seed(hello.Append(nil), request(wire.CmdRouteList, wire.FlagNeedAck, nil))
	seed(request(wire.CmdWrite, wire.FlagReply, attr(0, "data")), hello.Append(nil))

	for _, name := range vectors.Names(f, captures) {
		var requests [][]byte
		for _, p := range vectors.Load(f, captures, name) {
			if p.Direction == vectors.Request {
				requests = append(requests, p.Bytes)
			}
		}
		seed(requests...)
	}

	// This is more than the node reads before it closes a connection, so it never waits for input.
	end := bytes.Repeat([]byte{0xff}, minMaxRequest+2*wire.HeaderSize+maxDrain)
	n := startNode(f, func(cfg *Config) {
		cfg.Sync = SyncNone
		cfg.MaxRequest = minMaxRequest
		cfg.MaxMemory = 4 << 20
		cfg.MaxRecord = 2 * minMaxRequest // Reading a huge sparse record would look like a hang.
	})
	f.Fuzz(func(t *testing.T, input []byte) {
		nc, err := n.Dial(t.Context(), "tcp", n.Addr().String())
		require.NoError(t, err)
		defer nc.Close()
		require.NoError(t, nc.SetDeadline(time.Now().Add(20*time.Second)))
		answers := make(chan error, 1)
		go func() {
			answers <- func() error {
				head := make([]byte, wire.HeaderSize)
				for {
					if _, err := io.ReadFull(nc, head); err != nil {
						return nil // end of stream; a truncated header belongs to an interrupted reply
					}
					var h wire.Header
					if err := h.Decode(head); err != nil {
						return err
					}
					if _, err := io.CopyN(io.Discard, nc, int64(h.Size)); err != nil {
						return nil
					}
				}
			}()
		}()
		if _, err := nc.Write(input); err == nil {
			// Append a packet of absurd size, so that the node answers the earlier requests and
			// closes the connection.
			nc.Write(end)
		}
		require.NoError(t, <-answers)
		nc.Close() // otherwise the node waits for more input
		require.Eventually(t, func() bool {
			n.mu.Lock()
			defer n.mu.Unlock()
			return len(n.conns) == 0
		}, 20*time.Second, 100*time.Microsecond)
		requireBuffersReleased(t, n)
		// Reset the node's state before the next fuzz input.
		n.readOnly.Store(false)
		b := n.backend(1)
		b.readOnly.Store(false)
		b.delay.Store(0)
		if s := b.enable(); s != wire.ErrAlready {
			require.Equal(t, wire.OK, s)
		}
	})
}
