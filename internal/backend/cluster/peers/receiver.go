package peers

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
)

// maxBuffer bounds the buffer that a stream keeps between messages, in bytes. A larger buffer is
// used only once.
const maxBuffer = 2 << 20

// Receiver handles Raft traffic from other members. A consensus.Runner is a Receiver.
type Receiver interface {
	// Receive handles a message without blocking.
	Receive(*pb.Message)
	// InstallSnapshotPart stores a part of a snapshot.
	InstallSnapshotPart(context.Context, consensus.SnapshotPart) error
}

// Handle registers the endpoints that a Network calls.
func Handle(mux *http.ServeMux, to Receiver) {
	mux.HandleFunc("POST "+messagesPath, func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		if err := control.EnableFullDuplex(); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		messages := bufio.NewReaderSize(&acknowledger{Reader: r.Body, confirm: func() error {
			if _, err := w.Write([]byte{0}); err != nil {
				return err
			}
			return control.Flush()
		}}, 64<<10)
		if err := readMessages(messages, to.Receive); err != nil {
			panic(http.ErrAbortHandler) // Abort the connection, which makes the sender reconnect.
		}
	})
	mux.HandleFunc("POST "+snapshotPartPath, func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxPart))
		var p consensus.SnapshotPart
		if err == nil {
			p, err = decodePart(b)
		}
		if err == nil {
			p.Context, err = hex.DecodeString(r.URL.Query().Get(contextParameter))
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if err := to.InstallSnapshotPart(r.Context(), p); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
}

// acknowledger is a reader that periodically sends the peer a confirmation that the peer's data is
// arriving.
type acknowledger struct {
	io.Reader
	confirm func() error
	last    time.Time
}

func (c *acknowledger) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	if now := time.Now(); err == nil && now.Sub(c.last) > keepaliveInterval/2 {
		c.last, err = now, c.confirm()
	}
	return n, err
}

// readMessages reads length-prefixed messages until the stream ends, and passes each message to the
// given function.
func readMessages(r io.Reader, receive func(*pb.Message)) error {
	var buffer []byte
	for {
		var length [4]byte
		if _, err := io.ReadFull(r, length[:]); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		size := binary.LittleEndian.Uint32(length[:])
		if size == 0 {
			continue // keepalive
		}
		if size > maxMessage {
			return fmt.Errorf("a message has %d bytes, and the limit is %d", size, maxMessage)
		}
		b, err := readExactly(r, int(size), buffer)
		if err != nil {
			return err
		}
		if cap(b) <= maxBuffer {
			buffer = b
		}
		msg := &pb.Message{}
		if err := proto.Unmarshal(b, msg); err != nil {
			return err
		}
		receive(msg)
	}
}

// readExactly reads size bytes, into the given buffer if it is large enough. It reads the first
// maxBuffer bytes before it allocates room for the rest, so that a bogus length prefix alone cannot
// cause a large allocation.
func readExactly(r io.Reader, size int, buffer []byte) ([]byte, error) {
	b := buffer[:0]
	for _, end := range []int{min(size, maxBuffer), size} {
		start := len(b)
		b = slices.Grow(b, end-start)[:end]
		if _, err := io.ReadFull(r, b[start:]); err != nil {
			return nil, err
		}
	}
	return b, nil
}
