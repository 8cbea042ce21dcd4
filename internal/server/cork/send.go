package cork

import (
	"io"
	"net/http"
	"syscall"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
)

// CanSend implements sendfile.Sender. A response without a length would need chunked encoding.
func (w response) CanSend() bool {
	_, isSocket := w.conn.Conn.(syscall.Conn)
	_, takesReaders := w.ResponseWriter.(io.ReaderFrom)
	return !w.isEncrypted && isSocket && takesReaders && w.Header().Get("Content-Length") != ""
}

// Send implements sendfile.Sender. It goes through net/http's ReadFrom, because net/http closes the
// connection unless it has counted the entire body.
func (w response) Send(p *sendfile.Piece) (int64, error) {
	if err := http.NewResponseController(w.ResponseWriter).Flush(); err != nil {
		return 0, err
	}
	return w.ResponseWriter.(io.ReaderFrom).ReadFrom(pieceReader{p})
}

// pieceReader carries a piece through net/http to conn.ReadFrom.
type pieceReader struct{ piece *sendfile.Piece }

// Read is reached only if net/http does not pass the body to the connection, as for a HEAD.
func (pieceReader) Read([]byte) (int, error) { return 0, sendfile.ErrDeclined }

// ReadFrom implements io.ReaderFrom.
func (c *conn) ReadFrom(r io.Reader) (int64, error) {
	if body, ok := r.(*io.LimitedReader); ok { // The limit is the rest of Content-Length.
		if carried, ok := body.R.(pieceReader); ok && carried.piece.Len() <= body.N {
			return c.sendPiece(carried.piece)
		}
	}
	return io.Copy(struct{ io.Writer }{c}, r)
}

func (c *conn) sendPiece(p *sendfile.Piece) (int64, error) {
	socket, err := c.Conn.(syscall.Conn).SyscallConn()
	if err != nil {
		return 0, err
	}
	return p.SendTo(socket)
}
