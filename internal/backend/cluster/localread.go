package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// CLI commands normally read through the node's socket, where every read waits for a read barrier.
// That fails on a member that has no quorum or has diverged. To export images from such a member, a
// command uses the calls in this file instead.
const (
	localQuorumPath = "/local/quorum"
	localValuePath  = "/local/value"

	valueSizeHeader = "Elliptics-Size" // size of the entire value, in bytes

	// localReadTimeout limits each call of a LocalReader.
	localReadTimeout = 30 * time.Second
	// maxLocalValue limits the size of a response to a LocalReader, in bytes.
	maxLocalValue = 1 << 30
)

// localStatuses maps the HTTP status of a response at localValuePath to the read error that it
// stands for. A missing key is reported as 410 rather than 404, because a server also sends 404 for
// a path that it does not know.
var localStatuses = map[int]wire.Status{
	http.StatusGone:                         wire.ErrNotFound,
	http.StatusUnprocessableEntity:          wire.ErrChecksum,
	http.StatusRequestedRangeNotSatisfiable: wire.ErrTooBig,
}

// quorumAnswer is the response to localQuorumPath.
type quorumAnswer struct {
	Error string `json:"error,omitempty"` // why the member cannot complete a read barrier; empty if it can
}

// handleLocalReads adds the handlers that a LocalReader calls.
func (c *Cluster) handleLocalReads(mux *http.ServeMux) {
	mux.HandleFunc("GET "+localValuePath, c.whenReady(c.serveLocalValue))
	mux.HandleFunc("GET "+localQuorumPath, c.whenReady(func(w http.ResponseWriter, r *http.Request) {
		var answer quorumAnswer
		if err := c.store.CheckQuorum(r.Context()); err != nil {
			answer.Error = err.Error()
		}
		reply(w, answer)
	}))
}

func (c *Cluster) serveLocalValue(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	offset, badOffset := strconv.ParseUint(query.Get("offset"), 10, 63)
	size, badSize := strconv.ParseUint(query.Get("size"), 10, 63)
	if badOffset != nil || badSize != nil {
		http.Error(w, "offset and size must be numbers", http.StatusBadRequest)
		return
	}
	v, err := c.store.ReadLocal(r.Context(), query.Get("key"), offset, size)
	if err != nil {
		code := http.StatusServiceUnavailable
		for candidate, status := range localStatuses {
			if errors.Is(err, status) {
				code = candidate
			}
		}
		http.Error(w, err.Error(), code)
		return
	}
	defer v.Release()
	w.Header().Set(valueSizeHeader, strconv.FormatUint(v.Size, 10))
	w.Header().Set("Content-Length", strconv.Itoa(len(v.Data)))
	_, _ = w.Write(v.Data) // The error can be ignored, because the client notices a short response.
}

// LocalReader is a kv.Store that reads the local state of the member that runs on this machine,
// without a read barrier. It discards writes.
type LocalReader struct {
	kv.KeysOnly
	client  *peers.Client
	address string
	group   uint32
}

// OpenLocalReader asks the member that runs on a data directory whether it can serve linearizable
// reads. If it can, the returned reader is nil. If it cannot, OpenLocalReader returns the reason,
// and a reader to use as a fallback.
func OpenLocalReader(ctx context.Context, dir string, group uint32) (reader *LocalReader, reason string, err error) {
	client, address, err := Control{Dir: dir}.connect()
	if err != nil {
		return nil, "", err
	}
	ctx, cancel := context.WithTimeout(ctx, localReadTimeout)
	defer cancel()
	var answer quorumAnswer
	if _, err := exchangeJSON(ctx, client, address, localQuorumPath, nil, &answer); err != nil {
		client.Close()
		return nil, "", err
	}
	if answer.Error == "" {
		client.Close()
		return nil, "", nil
	}
	return &LocalReader{client: client, address: address, group: group}, answer.Error, nil
}

// Close closes the connections of the reader.
func (r *LocalReader) Close() { r.client.Close() }

// Groups implements kv.Store.
func (r *LocalReader) Groups() []uint32 { return []uint32{r.group} }

// Read implements kv.Store.
func (r *LocalReader) Read(ctx context.Context, _ uint32, key string, offset, size uint64) (kv.Value, error) {
	ctx, cancel := context.WithTimeout(ctx, localReadTimeout)
	defer cancel()
	resp, err := r.client.Call(ctx, r.address, fmt.Sprintf("%s?key=%s&offset=%d&size=%d", localValuePath, url.QueryEscape(key), offset, size), nil)
	if refused, ok := errors.AsType[*peers.ResponseError](err); ok && localStatuses[refused.Status] != wire.OK {
		return kv.Value{}, localStatuses[refused.Status]
	}
	if err != nil {
		return kv.Value{}, fmt.Errorf("%w: %w", wire.ErrNoRoute, err)
	}
	defer resp.Body.Close()
	total, err := strconv.ParseUint(resp.Header.Get(valueSizeHeader), 10, 64)
	if err != nil || resp.ContentLength < 0 || resp.ContentLength > maxLocalValue {
		return kv.Value{}, fmt.Errorf("%w: the registry sent a value with an invalid size", wire.ErrNoRoute)
	}
	data := make([]byte, resp.ContentLength)
	if _, err := io.ReadFull(resp.Body, data); err != nil {
		return kv.Value{}, fmt.Errorf("%w: %w", wire.ErrNoRoute, err)
	}
	return kv.NewValue(data, total, nil), nil
}

// Write implements kv.Store. It does nothing.
func (r *LocalReader) Write(context.Context, uint32, string, kv.Write) error { return nil }

// Remove implements kv.Store. It does nothing.
func (r *LocalReader) Remove(context.Context, uint32, string) error { return nil }
