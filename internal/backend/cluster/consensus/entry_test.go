package consensus

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEntry(t *testing.T) {
	changes := []Change{
		{Key: Key{1}, Timestamp: 5, Flags: 7, Data: []byte("abc"), IfNotNewer: true},
		{Key: Key{2}, Append: true, Data: []byte{}},
		{Key: Key{3}, Data: []byte("x"), IfSum: &[64]byte{9}},
		{Key: Key{4}, Remove: true, Data: []byte{}},
	}
	b, err := encode(42, changes)
	require.NoError(t, err)
	id, got, err := decode(b)
	require.NoError(t, err)
	require.Equal(t, uint64(42), id)
	require.Equal(t, changes, got)

	_, err = encode(1, []Change{{Key: Key{1}}, {Key: Key{1}, Append: true}})
	require.ErrorIs(t, err, errDuplicateKey)
}

func FuzzDecode(f *testing.F) {
	b, err := encode(1, []Change{{Key: Key{1}, Data: []byte("abc")}, {Key: Key{2}, IfSum: &[64]byte{}}})
	require.NoError(f, err)
	f.Add(b)
	f.Add(b[:100])
	f.Fuzz(func(t *testing.T, b []byte) {
		id, changes, err := decode(b)
		if err != nil {
			return
		}
		again, err := encode(id, changes)
		if err != nil {
			require.ErrorIs(t, err, errDuplicateKey)
			return
		}
		_, same, err := decode(again)
		require.NoError(t, err)
		require.Equal(t, changes, same)
	})
}

func TestEntryTooLarge(t *testing.T) {
	data, changes := make([]byte, 1<<20), make([]Change, MaxEntrySize>>20)
	for i := range changes {
		changes[i] = Change{Key: numbered(i), Data: data}
	}
	_, err := encode(1, changes)
	require.ErrorIs(t, err, ErrTooLarge)
}
