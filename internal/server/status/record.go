package status

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// record is a small value in the store. It implements certs.Memory and alerting.Memory.
type record struct {
	records  *store.Records
	key      string
	readOnly bool
}

func (m *Monitor) record(key string) record {
	return record{m.registry.Records, key, options.ReadOnly(m.config)}
}

func (r record) Load(ctx context.Context) ([]byte, error) { return r.records.Load(ctx, r.key) }

func (r record) Save(ctx context.Context, value []byte) error {
	if r.readOnly {
		return nil
	}
	return r.records.Save(ctx, r.key, value)
}
