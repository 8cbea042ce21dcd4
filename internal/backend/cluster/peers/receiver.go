package peers

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
)

// maxBuffer bounds the memory that a connection keeps for messages, in bytes. A larger one is for a single message.
const maxBuffer = 2 << 20

// Receiver takes what other members send, as a consensus.Runner does.
type Receiver interface {
	// Receive takes a message. It does not wait.
	Receive(*pb.Message)
	// InstallSnapshotPart stores a piece.
	InstallSnapshotPart(context.Context, consensus.SnapshotPart) error
}

// Handle adds what a Network calls to the handlers of a Server.
func Handle(mux *http.ServeMux, to Receiver) {
	mux.HandleFunc("POST "+messagesPath, func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		if err := control.EnableFullDuplex(); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		messages := bufio.NewReaderSize(&confirmed{Reader: r.Body, confirm: func() error {
			if _, err := w.Write([]byte{0}); err != nil {
				return err
			}
			return control.Flush()
		}}, 64<<10)
		if err := readMessages(messages, to.Receive); err != nil {
			panic(http.ErrAbortHandler) // the sender connects again
		}
	})
	mux.HandleFunc("POST "+piecePath, func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxPiece))
		var p consensus.SnapshotPart
		if err == nil {
			p, err = decodePiece(b)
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

// confirmed tells a sender now and then that something arrives.
type confirmed struct {
	io.Reader
	confirm func() error
	last    time.Time
}

func (c *confirmed) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	if now := time.Now(); err == nil && now.Sub(c.last) > confirmEvery/2 {
		c.last, err = now, c.confirm()
	}
	return n, err
}

// readMessages calls receive for each message, until the end.
func readMessages(r io.Reader, receive func(*pb.Message)) error {
	var b []byte
	for {
		var length [4]byte
		if _, err := io.ReadFull(r, length[:]); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		size := binary.LittleEndian.Uint32(length[:])
		if size == 0 {
			continue // it only says that the sender is there
		}
		if size > maxMessage {
			return fmt.Errorf("a message has %d bytes, more than %d", size, maxMessage)
		}
		if int(size) > cap(b) || cap(b) > maxBuffer {
			b = make([]byte, size)
		}
		if _, err := io.ReadFull(r, b[:size]); err != nil {
			return err
		}
		msg := &pb.Message{}
		if err := proto.Unmarshal(b[:size], msg); err != nil {
			return err
		}
		receive(msg)
	}
}
