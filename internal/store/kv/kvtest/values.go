package kvtest

import (
	"crypto/sha512"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Stored is the value of a key in a group.
type Stored struct {
	Data      []byte
	Timestamp format.Timestamp
	Flags     uint64
}

// Values holds a group's contents by key.
type Values map[string]Stored

// Read returns a range of a value without copying it, and the size of the whole value. A size of 0
// reads to the end.
func (v Values) Read(key string, offset, size uint64) (data []byte, total uint64, err error) {
	r, ok := v[key]
	total = uint64(len(r.Data))
	switch {
	case !ok:
		return nil, 0, kv.ErrNotFound
	case offset >= total:
		return nil, total, kv.ErrPastEnd
	}
	data = r.Data[offset:]
	if size > 0 && size < uint64(len(data)) {
		data = data[:size]
	}
	return data, total, nil
}

// Write stores w with data as its content. As on real servers, a conditional write always succeeds
// if the key is missing.
func (v Values) Write(key string, data []byte, w kv.Write) error {
	old, ok := v[key]
	if ok && w.IfNotNewer && old.Timestamp > w.Timestamp {
		return kv.ErrConflict
	}
	if ok && w.IfSum != nil && sha512.Sum512(old.Data) != *w.IfSum {
		return kv.ErrConflict
	}
	if w.Append {
		data = slices.Concat(old.Data, data)
	}
	v[key] = Stored{data, w.Timestamp, w.Flags}
	return nil
}

// Remove deletes a key, or returns kv.ErrNotFound.
func (v Values) Remove(key string) error {
	if _, ok := v[key]; !ok {
		return kv.ErrNotFound
	}
	delete(v, key)
	return nil
}

// Random returns n bytes that depend only on n and the seed.
func Random(n int, seed uint64) []byte {
	b := make([]byte, 0, n+8)
	for r := rand.NewPCG(seed, uint64(n)); len(b) < n; {
		b = binary.LittleEndian.AppendUint64(b, r.Uint64())
	}
	return b[:n:n]
}
