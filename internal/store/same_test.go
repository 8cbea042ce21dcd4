package store

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// ReadSame returns only values that are the same in all groups.
func TestReadSame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
			mem := kvtest.NewMem(groups...)
			s := newTestStore(t, mem, Options{})
			for _, name := range []string{"blob:same", "blob:damaged", "blob:other"} {
				write(t, s, name, []byte(name))
			}
			for _, list := range []string{"same", "damaged", "long"} {
				require.NoError(t, s.Append(t.Context(), list, format.Add("a", s.Now()), format.Add("b", s.Now())))
			}
			for range 100 {
				require.NoError(t, s.Append(t.Context(), "long", format.Add(strings.Repeat("x", 2000), s.Now())))
			}
			last := groups[len(groups)-1]
			mem.Damage(last, format.RecordKey("blob:damaged"))
			mem.Damage(last, "damaged")
			records := []string{"blob:same", "blob:damaged", "blob:missing", "blob:same"}
			if len(groups) > 1 {
				mem.RemovePrefix(last, format.RecordKey("blob:other"))
				records = append(records, "blob:other")
			}
			found, err := s.ReadSame(t.Context(), records, []string{"same", "damaged", "long", "missing"})
			require.NoError(t, err)
			for _, name := range records {
				require.Equal(t, name == "blob:same", found.Records[name] != nil, name)
			}
			require.Equal(t, "blob:same", string(found.Records["blob:same"].Inline))
			require.Equal(t, 2, found.Lists["same"].Len())
			for _, list := range []string{"damaged", "long", "missing"} {
				require.Zero(t, found.Lists[list].Len(), list)
			}
			if len(groups) > 1 {
				mem.SetDown(last, true)
				found, err = s.ReadSame(t.Context(), records, nil)
				require.NoError(t, err)
				require.Nil(t, found.Records["blob:same"])
			}
		}
	})
}
