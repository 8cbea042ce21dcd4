package observe

import (
	"io"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/stall"
)

// The test is not parallel, because it replaces standard output.
func TestUnwritableAccessLogIsAFailure(t *testing.T) {
	failures := failure.NewTable(failure.DefaultLimits)
	writeWith := func(flag int) {
		file, err := os.OpenFile(os.DevNull, flag, 0)
		require.NoError(t, err)
		defer file.Close()
		original := os.Stdout
		defer func() { os.Stdout = original }()
		os.Stdout = file
		_, _ = stdout{failures}.Write([]byte("line\n"))
	}
	writeWith(os.O_RDONLY)
	require.Len(t, failures.Entries(), 1)
	writeWith(os.O_WRONLY)
	require.Empty(t, failures.Entries())
}

func TestLostAuditRecordsAreAProblem(t *testing.T) {
	t.Parallel()
	shipper, out := io.Pipe()
	defer shipper.Close()
	s := &LogOutputs{auditGuard: stall.NewWriter(out)}
	written := make(chan struct{})
	go func() {
		defer close(written)
		_, _ = s.auditGuard.Write(make([]byte, 4<<20)) // This fills the queue.
	}()
	_, err := shipper.Read(make([]byte, 1))
	require.NoError(t, err)
	_, _ = s.auditGuard.Write([]byte("a record\n"))
	_, err = io.CopyN(io.Discard, shipper, 4<<20-1)
	require.NoError(t, err)
	<-written
	require.Eventually(t, func() bool { return s.auditGuard.State().Queued == 0 }, time.Minute, time.Millisecond)

	list, err := s.Problems(t.Context())
	require.NoError(t, err)
	problems, _ := problem.SplitNotices(list)
	require.Len(t, problems, 1)
	require.Regexp(t, `^The audit log has a gap.*: 1\.$`, problems[0].Cause)
	require.NotEmpty(t, problems[0].ID)
}
