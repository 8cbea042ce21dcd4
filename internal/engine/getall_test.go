package engine

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

func TestGetAllAgreesWithGet(t *testing.T) {
	for _, mode := range []SyncMode{SyncAlways, SyncInterval, SyncNone} {
		s := newStore(t, Options{FS: vfs.NewMem(), Sync: mode, SyncInterval: time.Hour})
		random := rand.New(rand.NewPCG(1, uint64(mode)))
		for round := range 10 {
			keys := make([]Key, 50)
			for i := range keys {
				keys[i] = Key{byte(random.IntN(200))}
			}
			for _, k := range keys[:20] {
				require.NoError(t, set(s, k, make([]byte, 1+random.IntN(1000))))
			}
			if round%3 == 0 {
				require.NoError(t, s.index.flush(t.Context()))
			}
			calls := 0
			s.GetAll(t.Context(), keys, func(i int, got *Snapshot, err error) bool {
				calls++
				want, wantErr := s.Get(t.Context(), keys[i])
				require.Equal(t, wantErr, err)
				if err == nil {
					require.Equal(t, want.Version(), got.Version())
					want.Close()
					got.Close()
				}
				return true
			})
			require.Len(t, keys, calls)
		}
	}
}
