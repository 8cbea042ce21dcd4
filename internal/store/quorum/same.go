package quorum

import (
	"bytes"
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ReadSame reads the given keys from all groups, with one batch for each group. It returns the
// value of a key only if every group has returned the same value, and that value has at most size
// bytes. Otherwise the result for that key is nil.
func (gs *Groups) ReadSame(ctx context.Context, size uint64, keys ...string) ([][]byte, error) {
	answers, err := AskN(ctx, gs, len(gs.IDs), func(ctx context.Context, group uint32) ([][]byte, error) {
		parts := make([]kv.Part, len(keys))
		for i, key := range keys {
			parts[i] = kv.Part{Key: key, Size: size}
		}
		gs.Send(ctx, group, parts)
		values := make([][]byte, len(keys))
		for i, p := range parts {
			if p.Err == nil && p.Value.Size == uint64(len(p.Value.Data)) {
				values[i] = bytes.Clone(p.Value.Data)
			}
			p.Value.Release()
		}
		return values, nil
	}, nil)
	if err == nil && len(answers) < len(gs.IDs) {
		err = ErrGroupUnavailable
	}
	if err != nil {
		return nil, err
	}
	same := answers[0].Value
	for _, a := range answers[1:] {
		for i := range same {
			if !bytes.Equal(same[i], a.Value[i]) {
				same[i] = nil
			}
		}
	}
	return same, nil
}
