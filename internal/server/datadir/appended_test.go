package datadir

import (
	"bytes"
	"io"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// badBlock fails to read its second block.
type badBlock struct{ *bytes.Reader }

func (b badBlock) ReadAt(p []byte, offset int64) (int, error) {
	if offset < 8192 && offset+int64(len(p)) > 4096 {
		return 0, syscall.EIO
	}
	return b.Reader.ReadAt(p, offset)
}

func TestSalvageSkipsOnlyAnUnreadableBlock(t *testing.T) {
	content := bytes.Repeat([]byte("x"), 10_000)
	got, err := io.ReadAll(&salvager{ReaderAt: badBlock{bytes.NewReader(content)}, size: int64(len(content))})
	require.NoError(t, err)
	require.Equal(t, slices.Concat(content[:4096], make([]byte, 4096), content[8192:]), got)
}

func TestAppendFailsInADirectoryOfAnotherProcess(t *testing.T) {
	d := Dir{Path: t.TempDir(), IsOwned: func() bool { return false }}
	require.ErrorIs(t, d.Append(WebhookQueue, []byte("x")), errNotOwned)
	require.ErrorIs(t, d.Rename(NextWebhookQueue, WebhookQueue), errNotOwned)
}
