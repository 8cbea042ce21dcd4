package sendfile

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

const (
	testBlock = 4 << 10
	// testStart is not aligned, like the data of a chunk.
	testStart = 1234
	// pieceSize fits into the buffer of a socket.
	pieceSize = 8 * testBlock
	// maxTries is how often a test repeats a step that unrelated reads or evictions can spoil.
	maxTries = 200
)

// stored is content in a file, and a connection to send it through.
type stored struct {
	Content
	t      *testing.T
	file   *os.File
	data   []byte
	checks int // the number of blocks that were verified

	server, client *net.UnixConn
}

func store(t *testing.T, size int) *stored {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "segment"))
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, file.Close()) })
	if !Supports(file.Fd()) {
		t.Skip("the test needs Linux 6.5, and a temporary directory on ext4 or XFS")
	}
	s := &stored{t: t, file: file, data: make([]byte, size)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(s.data)
	s.Content = Content{File: s, Start: testStart, Size: size, BlockSize: testBlock, Check: s.check}
	_, err = file.WriteAt(s.data, testStart)
	require.NoError(t, err)
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	require.NoError(t, err)
	s.server, s.client = connect(t, ends[0]), connect(t, ends[1])
	return s
}

func connect(t *testing.T, fd int) *net.UnixConn {
	file := os.NewFile(uintptr(fd), "socket")
	conn, err := net.FileConn(file)
	require.NoError(t, errors.Join(err, file.Close()))
	t.Cleanup(func() { _ = conn.Close() })
	return conn.(*net.UnixConn)
}

func (s *stored) WithFile(f func(uintptr, int64)) { f(s.file.Fd(), 0) }

func (s *stored) check(first int, blocks []byte) error {
	s.checks += (len(blocks) + testBlock - 1) / testBlock
	if !bytes.HasPrefix(s.data[first*testBlock:], blocks) {
		return errors.New("damaged")
	}
	return nil
}

func (s *stored) verify(offset, n int) (*Piece, error) {
	return s.Verify(offset, n, make([]byte, 3*testBlock))
}

func (s *stored) sendTo(p *Piece) (int64, error) {
	socket, err := s.server.SyscallConn()
	require.NoError(s.t, err)
	return p.SendTo(socket)
}

// send sends a piece from the start of the content, and requires that no wrong byte arrives.
func (s *stored) send(p *Piece) error {
	s.t.Helper()
	n, failure := s.sendTo(p)
	got := make([]byte, n)
	_, err := io.ReadFull(s.client, got)
	require.NoError(s.t, err)
	require.True(s.t, bytes.HasPrefix(s.data, got), "wrong bytes were sent")
	return failure
}

// pull verifies and sends the first piece.
func (s *stored) pull() error {
	s.t.Helper()
	p, err := s.verify(0, pieceSize)
	if err != nil {
		return err
	}
	return s.send(p)
}

// read brings the file into the page cache.
func (s *stored) read() {
	_, err := s.file.ReadAt(make([]byte, s.Size), testStart)
	require.NoError(s.t, err)
}

// underVerdict pulls until the first piece is sent without a verification. It returns another such
// piece, which stands for a download that has paused.
func (s *stored) underVerdict() *Piece {
	s.t.Helper()
	for range maxTries {
		s.read()
		checks, sent := s.checks, BytesSent()
		failure := s.pull()
		p, err := s.verify(0, pieceSize)
		if failure == nil && err == nil && s.checks == checks {
			require.EqualValues(s.t, pieceSize, BytesSent()-sent)
			return p
		}
	}
	require.FailNow(s.t, "no verdict lasted until the next pull")
	return nil
}

// evict takes the file out of the page cache without opening it, as memory pressure does.
func (s *stored) evict() {
	require.NoError(s.t, s.file.Sync())
	for range maxTries {
		require.NoError(s.t, unix.Fadvise(int(s.file.Fd()), 0, 0, unix.FADV_DONTNEED))
		if !s.hasFirstPage() {
			return
		}
		time.Sleep(time.Millisecond)
	}
	s.t.Skip("the kernel has kept a busy page")
}

func (s *stored) hasFirstPage() bool {
	var stat unix.Cachestat_t
	require.NoError(s.t, unix.Cachestat(uint(s.file.Fd()), &unix.CachestatRange{Len: 1}, &stat, 0))
	return stat.Cache > 0
}

func (s *stored) open() *os.File {
	file, err := os.OpenFile(s.file.Name(), os.O_RDWR, 0)
	require.NoError(s.t, err)
	return file
}

func (s *stored) damage(through *os.File) {
	_, err := through.WriteAt([]byte("damage"), testStart+testBlock)
	require.NoError(s.t, err)
}

// requireDeclined checks both a paused download and a new one.
func (s *stored) requireDeclined(paused *Piece) {
	s.t.Helper()
	require.ErrorIs(s.t, s.send(paused), ErrDeclined)
	require.ErrorIs(s.t, s.pull(), ErrDeclined)
}

func TestEvictedPagesAreNotRead(t *testing.T) {
	s := store(t, pieceSize)
	paused := s.underVerdict()
	s.evict()
	s.requireDeclined(paused)
	require.False(t, s.hasFirstPage(), "the download has waited for the disk")
}

func TestPagesFromTheDiskAreVerifiedAgain(t *testing.T) {
	s := store(t, pieceSize)
	paused := s.underVerdict()
	s.evict()
	s.read()
	require.ErrorIs(t, s.send(paused), ErrDeclined)
	checks := s.checks
	s.underVerdict()
	require.Greater(t, s.checks, checks)
}

// sendfile itself reads the pages that were evicted just before it.
func TestEvictionAfterTheCheckIsNoticed(t *testing.T) {
	s := store(t, pieceSize)
	paused := s.underVerdict()
	afterCacheCheck = s.evict
	defer func() { afterCacheCheck = func() {} }()
	require.ErrorIs(t, s.send(paused), ErrDeclined)
	require.True(t, s.hasFirstPage())
}

func TestWriteOfAnotherProgramIsNoticed(t *testing.T) {
	s := store(t, pieceSize)
	paused := s.underVerdict()
	other := s.open()
	s.damage(other)
	require.NoError(t, other.Close())
	s.requireDeclined(paused)
}

func TestWriteThroughAnOpenDescriptorIsNoticed(t *testing.T) {
	s := store(t, pieceSize)
	paused := s.underVerdict()
	other := s.open()
	defer other.Close()
	s.requireDeclined(paused)
	s.damage(other)
	s.requireDeclined(paused)
}

func TestWriteThroughAMappingIsNoticed(t *testing.T) {
	s := store(t, pieceSize)
	paused := s.underVerdict()
	other := s.open()
	mapped, err := unix.Mmap(int(other.Fd()), 0, pieceSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	require.NoError(t, errors.Join(err, other.Close()))
	s.requireDeclined(paused)
	mapped[testStart] ^= 1
	s.requireDeclined(paused)

	mapped[testStart] ^= 1
	require.NoError(t, unix.Munmap(mapped))
	require.NoError(t, s.open().Close()) // This ends the pause after the failed probe.
	s.underVerdict()
}

// The owner's descriptor changes a page as a fault in memory does, without any trace.
func TestVerdictExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store(t, pieceSize)
		paused := s.underVerdict()
		s.damage(s.file)
		time.Sleep(5 * time.Second)
		s.requireDeclined(paused)
	})
}

func TestTruncationIsNoticed(t *testing.T) {
	s := store(t, pieceSize)
	paused := s.underVerdict()
	require.NoError(t, os.Truncate(s.file.Name(), testStart+pieceSize/2))
	_, err := s.file.WriteAt([]byte("the next frame"), testStart+pieceSize)
	require.NoError(t, err)
	s.read()
	s.requireDeclined(paused)
}

func TestVerdictCoversOnlyItsBlocks(t *testing.T) {
	s := store(t, 2*verdictBlocks*testBlock)
	for _, block := range []int{pieceSize / testBlock, verdictBlocks} {
		_, err := s.file.WriteAt([]byte("damage"), int64(testStart+block*testBlock+100))
		require.NoError(t, err)
		s.underVerdict()
		_, err = s.verify(block*testBlock, 1)
		require.ErrorIs(t, err, ErrDeclined)
	}
}

// The socket takes only a part of most pieces, and the rest must not reach the next one.
func TestAnyRangeArrivesIntact(t *testing.T) {
	s := store(t, 3*verdictBlocks*testBlock+77)
	random := rand.New(rand.NewPCG(1, 2))
	for range 40 {
		from := random.IntN(s.Size)
		want := s.data[from : from+1+random.IntN(s.Size-from)]
		require.NoError(t, s.server.SetWriteBuffer(1<<(12+random.IntN(8))))
		received := make(chan []byte, 1)
		go func() {
			got := make([]byte, len(want))
			n, _ := io.ReadFull(s.client, got)
			received <- got[:n]
		}()
		for sent, declined := 0, 0; sent < len(want); {
			p, err := s.verify(from+sent, len(want)-sent)
			if err == nil {
				var n int64
				n, err = s.sendTo(p)
				sent += int(n)
			}
			if err != nil {
				require.ErrorIs(t, err, ErrDeclined)
				declined++
				require.Less(t, declined, maxTries)
				s.read()
			}
		}
		require.True(t, bytes.Equal(want, <-received), "from %d, %d bytes", from, len(want))
	}
}

func TestStalledAndClosedClientsAreErrors(t *testing.T) {
	s := store(t, pieceSize)
	firstError := func() error {
		for range maxTries {
			s.read()
			p, err := s.verify(0, pieceSize)
			if err == nil {
				_, err = s.sendTo(p)
			}
			if err != nil && !errors.Is(err, ErrDeclined) {
				return err
			}
		}
		return nil
	}
	require.NoError(t, s.server.SetWriteBuffer(testBlock))
	require.NoError(t, s.server.SetWriteDeadline(time.Now().Add(20*time.Millisecond)))
	require.ErrorIs(t, firstError(), os.ErrDeadlineExceeded)

	require.NoError(t, errors.Join(s.server.SetWriteDeadline(time.Time{}), s.client.Close()))
	require.ErrorIs(t, firstError(), unix.EPIPE)
}

func TestDeniedSpliceIsDeclined(t *testing.T) {
	s := store(t, pieceSize)
	t.Cleanup(func() { splice = unix.Splice })
	for _, denial := range []error{unix.EPERM, unix.EACCES, unix.ENOSYS, unix.EINVAL, unix.ENOMEM} {
		calls := 0
		splice = func(int, *int64, int, *int64, int, int) (int64, error) {
			calls++
			return -1, denial
		}
		for try := 0; calls == 0; try++ {
			require.Less(t, try, maxTries)
			s.read()
			require.ErrorIs(t, s.pull(), ErrDeclined)
		}
	}
	splice = unix.Splice
	s.underVerdict() // No denied byte is left in a pipe.
}

func TestLackOfDescriptorsPasses(t *testing.T) {
	s := store(t, pieceSize)
	previous := watcher
	watcher = &openWatcher{inotify: -1, opens: previous.count() + 1, probes: make(map[fileID]time.Time)}
	t.Cleanup(func() {
		assert.NoError(t, unix.Close(watcher.inotify))
		previous.opens = watcher.opens + 1
		watcher = previous
	})
	var limit unix.Rlimit
	require.NoError(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	require.NoError(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: limit.Max}))
	_, err := s.verify(0, pieceSize)
	require.NoError(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &limit))
	require.ErrorIs(t, err, ErrDeclined)
	s.underVerdict()
}
