package replicated

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

const (
	chunkPath  = "/content/"
	listPath   = "/contents/"
	recordPath = "/records/"
	missedPath = "/missed"

	// digestPath and checkRangePath serve the comparison of records.
	digestPath     = "/compare/digest/"
	checkRangePath = "/compare/check/"

	attributesHeader = "Elliptics-Content" // holds the timestamp and the flags of a chunk
	completeHeader   = "Elliptics-Complete"
	maxBody          = 64 << 20 // maximum size of a request or response body that readAll accepts, in bytes
)

// Transport implements Peers and Comparer over the connections between members.
type Transport struct{ *peers.Network }

func encodeAttributes(a Attributes) string {
	return fmt.Sprintf("%x-%x", uint64(a.Timestamp), a.Flags)
}

func parseAttributes(s string) (c Chunk, err error) {
	_, err = fmt.Sscanf(s, "%x-%x", (*uint64)(&c.Timestamp), &c.Flags)
	return c, err
}

func (t Transport) SendChunk(ctx context.Context, to uint64, id wire.ID, a Attributes, data io.Reader, size int64) error {
	resp, err := t.Call(ctx, to, chunkPath+hex.EncodeToString(id[:])+"/"+encodeAttributes(a), peers.SizedBody{Reader: data, Size: size})
	if err != nil {
		return wireError(err)
	}
	return resp.Body.Close()
}

func (t Transport) FetchChunk(ctx context.Context, from uint64, id wire.ID) (c Chunk, err error) {
	ctx, done := t.whileConnected(ctx, from)
	defer done()
	resp, err := t.get(ctx, from, chunkPath, id)
	if err != nil {
		return c, err
	}
	defer resp.Body.Close()
	if c, err = parseAttributes(resp.Header.Get(attributesHeader)); err != nil {
		return c, err
	}
	c.Data, err = readAll(resp.Body, resp.ContentLength)
	return c, err
}

// get requests data that a reader is waiting for. It fails at once if the member is known to be
// unreachable.
func (t Transport) get(ctx context.Context, from uint64, path string, id wire.ID) (*http.Response, error) {
	if err := t.Err(from); err != nil {
		return nil, err
	}
	resp, err := t.Call(ctx, from, path+hex.EncodeToString(id[:]), nil)
	return resp, wireError(err)
}

// whileConnected returns a context that ends when the stream of Raft messages to a member breaks.
// That stream detects a frozen or unreachable member within seconds, whereas a transfer may
// legitimately take a minute.
func (t Transport) whileConnected(ctx context.Context, member uint64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for range loop.Every(ctx, time.Second) {
			if err := t.Err(member); err != nil {
				cancel(err)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// wireError converts an HTTP error of a peer back to the wire.Status that Handle derived it from.
func wireError(err error) error {
	if refused, ok := errors.AsType[*peers.ResponseError](err); ok {
		switch refused.Status {
		case http.StatusNotFound:
			return wire.ErrNotFound
		case http.StatusGone:
			return wire.ErrChecksum
		case http.StatusInsufficientStorage:
			return fmt.Errorf("%s: %w", refused.Address, wire.ErrNoSpace)
		}
	}
	return err
}

func (t Transport) Record(ctx context.Context, from uint64, id wire.ID) (r consensus.Record, index uint64, err error) {
	resp, err := t.get(ctx, from, recordPath, id)
	if err != nil {
		return r, 0, err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(resp.Body).Decode(&record{&r, &index})
	return r, index, err
}

// record is the JSON response to Transport.Record. It holds the requested record and the sender's
// applied log index, which is in the field Contains.
type record struct {
	*consensus.Record
	Contains *uint64
}

func (t Transport) List(ctx context.Context, from uint64, first wire.ID) (ids []wire.ID, complete bool, err error) {
	ctx, done := t.whileConnected(ctx, from)
	defer done()
	// Ask even if the stream of Raft messages is broken, unlike Transport.get. A member's return
	// starts a comparison, which must include that member although the stream reconnects later.
	resp, err := t.Call(ctx, from, listPath+hex.EncodeToString(first[:]), nil)
	if err != nil {
		return nil, false, wireError(err)
	}
	defer resp.Body.Close()
	b, err := readAll(resp.Body, resp.ContentLength)
	if err != nil {
		return nil, false, fmt.Errorf("the peer sent an invalid list of chunks: %w", err)
	}
	if len(b)%wire.IDSize != 0 {
		return nil, false, errors.New("the peer sent an invalid list of chunks")
	}
	ids = make([]wire.ID, len(b)/wire.IDSize)
	for i := range ids {
		ids[i] = wire.ID(b[i*wire.IDSize:])
	}
	return ids, resp.Header.Get(completeHeader) != "", nil
}

func (t Transport) Missed(ctx context.Context, to uint64) error {
	resp, err := t.Call(ctx, to, missedPath, http.NoBody)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

var _ Comparer = Transport{}

// Digest implements Comparer.
func (t Transport) Digest(ctx context.Context, member uint64, first wire.ID) (*Digest, error) {
	resp, err := t.Call(ctx, member, digestPath+hex.EncodeToString(first[:]), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, MaxDigestSize))
	if err != nil {
		return nil, err
	}
	var d Digest
	return &d, d.UnmarshalBinary(b)
}

// CheckRange implements Comparer.
func (t Transport) CheckRange(ctx context.Context, member uint64, first wire.ID) error {
	resp, err := t.Call(ctx, member, checkRangePath+hex.EncodeToString(first[:]), http.NoBody)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// readAll reads a body of a known length.
func readAll(r io.Reader, length int64) ([]byte, error) {
	if length < 0 || length > maxBody {
		return nil, fmt.Errorf("invalid body length %d; the maximum is %d", length, maxBody)
	}
	b := Buffer(int(length))
	_, err := io.ReadFull(r, b)
	return b, err
}

// Handle registers the HTTP handlers that another member's Transport calls. It wraps each handler
// with whenReady, which must keep requests from reaching the handler until the store has started.
func Handle(mux *http.ServeMux, store *KV, whenReady func(http.HandlerFunc) http.HandlerFunc) {
	handle := func(pattern string, f func(s *KV, id wire.ID, w http.ResponseWriter, r *http.Request) error) {
		mux.HandleFunc(pattern, whenReady(func(w http.ResponseWriter, r *http.Request) {
			var id wire.ID
			if s := r.PathValue("id"); len(s) != hex.EncodedLen(len(id)) && s != "" {
				http.Error(w, "invalid ID", http.StatusBadRequest)
				return
			} else if _, err := hex.Decode(id[:], []byte(s)); err != nil {
				http.Error(w, "invalid ID", http.StatusBadRequest)
				return
			}
			switch err := f(store, id, w, r); {
			case errors.Is(err, wire.ErrNoSpace):
				http.Error(w, err.Error(), http.StatusInsufficientStorage)
			case errors.Is(err, wire.ErrNotFound):
				http.Error(w, err.Error(), http.StatusNotFound)
			case errors.Is(err, wire.ErrChecksum):
				http.Error(w, err.Error(), http.StatusGone)
			case err != nil:
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
			}
		}))
	}
	handle("GET "+chunkPath+"{id}", func(s *KV, id wire.ID, w http.ResponseWriter, r *http.Request) error {
		content, err := s.LocalChunk(r.Context(), id)
		if err != nil {
			return err
		}
		w.Header().Set(attributesHeader, encodeAttributes(content.Attributes))
		w.Header().Set("Content-Length", strconv.Itoa(len(content.Data)))
		_, _ = w.Write(content.Data) // Ignore a write error: the peer notices a truncated response.
		return nil
	})
	handle("POST "+chunkPath+"{id}/{attributes}", func(s *KV, id wire.ID, _ http.ResponseWriter, r *http.Request) error {
		content, err := parseAttributes(r.PathValue("attributes"))
		if err != nil {
			return err
		}
		release, err := s.Admit(r.Context())
		if err != nil {
			return err
		}
		defer release()
		if content.Data, err = readAll(r.Body, r.ContentLength); err != nil {
			return err
		}
		defer Free(content.Data) // StoreChunk does not keep the data.
		return s.StoreChunk(r.Context(), id, content)
	})
	handle("GET "+recordPath+"{id}", func(s *KV, id wire.ID, w http.ResponseWriter, r *http.Request) error {
		rec, index, err := s.Record(r.Context(), id)
		if err == nil {
			w.Header().Set("Content-Type", "application/json")
			// Ignore a write error, because the peer notices a truncated response.
			_ = json.NewEncoder(w).Encode(record{&rec, &index})
		}
		return err
	})
	handle("GET "+listPath+"{id}", func(s *KV, first wire.ID, w http.ResponseWriter, r *http.Request) error {
		ids, complete, err := s.List(r.Context(), first)
		if err != nil {
			return err
		}
		b := make([]byte, 0, len(ids)*wire.IDSize)
		for _, id := range ids {
			b = append(b, id[:]...)
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(b)))
		if complete {
			w.Header().Set(completeHeader, "1")
		}
		_, _ = w.Write(b)
		return nil
	})
	handle("POST "+missedPath, func(s *KV, _ wire.ID, _ http.ResponseWriter, _ *http.Request) error {
		s.Backfill()
		return nil
	})
	handle("GET "+digestPath+"{id}", func(s *KV, first wire.ID, w http.ResponseWriter, r *http.Request) error {
		d, err := s.Digest(r.Context(), first)
		if err != nil {
			return err
		}
		b, err := d.MarshalBinary()
		// Ignore the error of w.Write, because the peer refuses a truncated digest.
		_, _ = w.Write(b)
		return err
	})
	handle("POST "+checkRangePath+"{id}", func(s *KV, first wire.ID, _ http.ResponseWriter, r *http.Request) error {
		return s.CheckRange(r.Context(), first)
	})
}
