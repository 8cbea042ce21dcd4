package peers

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
)

const (
	// maxPart is the maximum size of a snapshot part, in bytes. It is far above the normal 4 MiB,
	// because a record is never split, and a record that holds a list can grow to any size through
	// appends.
	maxPart = math.MaxInt32
	// partHeader is the number of bytes in an encoded snapshot part, not counting its records. It
	// covers the fields From, To, Last, and Index, and the checksum.
	partHeader = 64 + 64 + 1 + 8 + 4
	// recordHeader is the number of bytes in an encoded record, not counting its data. It covers
	// the key, the fields Removed, Index, Timestamp, and Flags, and the length of the data.
	recordHeader = 64 + 1 + 8 + 8 + 8 + 4
)

var (
	errMalformedPart = errors.New("malformed snapshot part")
	castagnoli       = crc32.MakeTable(crc32.Castagnoli)
)

// SendSnapshotPart implements consensus.Network.
func (n *Network) SendSnapshotPart(ctx context.Context, to uint64, p consensus.SnapshotPart) error {
	b, err := encodePart(p)
	if err != nil {
		return err
	}
	resp, err := n.Call(ctx, to, snapshotPartPath+"?"+contextParameter+"="+hex.EncodeToString(p.Context), bytes.NewReader(b))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func encodePart(p consensus.SnapshotPart) ([]byte, error) {
	size := int64(partHeader)
	for _, r := range p.Records {
		size += recordHeader + int64(len(r.Data))
	}
	if size > maxPart {
		return nil, fmt.Errorf("a snapshot part has %d bytes, and the limit is %d", size, maxPart)
	}
	b := append(make([]byte, 0, size), p.From[:]...)
	b = append(b, p.To[:]...)
	b = append(b, bit(p.Last))
	b = binary.LittleEndian.AppendUint64(b, p.Index)
	for i, r := range p.Records {
		b = append(b, p.Keys[i][:]...)
		b = append(b, bit(r.Removed))
		b = binary.LittleEndian.AppendUint64(b, r.Index)
		b = binary.LittleEndian.AppendUint64(b, r.Timestamp)
		b = binary.LittleEndian.AppendUint64(b, r.Flags)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(r.Data)))
		b = append(b, r.Data...)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)), nil
}

func bit(set bool) byte {
	if set {
		return 1
	}
	return 0
}

// decodePart parses a snapshot part, whose data then aliases b. It verifies that the keys are
// sorted and within the part's key range. The check matters because the recipient removes each
// local record in that range that the part does not contain.
func decodePart(b []byte) (p consensus.SnapshotPart, err error) {
	end := len(b) - 4
	if len(b) < partHeader || crc32.Checksum(b[:end], castagnoli) != binary.LittleEndian.Uint32(b[end:]) || b[128] > 1 {
		return p, errMalformedPart
	}
	p = consensus.SnapshotPart{From: consensus.Key(b[:64]), To: consensus.Key(b[64:128]), Last: b[128] == 1, Index: binary.LittleEndian.Uint64(b[129:])}
	if p.Last != (p.To == consensus.Key{}) || !p.Last && bytes.Compare(p.From[:], p.To[:]) >= 0 {
		return consensus.SnapshotPart{}, errMalformedPart
	}
	for b = b[137:end]; len(b) > 0; {
		if len(b) < recordHeader || b[64] > 1 {
			return consensus.SnapshotPart{}, errMalformedPart
		}
		key, size := consensus.Key(b[:64]), int64(binary.LittleEndian.Uint32(b[89:]))
		r := consensus.Record{
			Removed: b[64] == 1, Index: binary.LittleEndian.Uint64(b[65:]),
			Timestamp: binary.LittleEndian.Uint64(b[73:]), Flags: binary.LittleEndian.Uint64(b[81:]),
		}
		b = b[recordHeader:]
		n := len(p.Keys)
		if int64(len(b)) < size || n == 0 && bytes.Compare(key[:], p.From[:]) < 0 || n > 0 && bytes.Compare(key[:], p.Keys[n-1][:]) <= 0 ||
			!p.Last && bytes.Compare(key[:], p.To[:]) >= 0 {
			return consensus.SnapshotPart{}, errMalformedPart
		}
		r.Data, b = b[:size:size], b[size:]
		p.Keys, p.Records = append(p.Keys, key), append(p.Records, r)
	}
	return p, nil
}
